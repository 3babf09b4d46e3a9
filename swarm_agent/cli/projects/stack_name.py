"""Finds the name that a directory's Compose project has."""

from __future__ import annotations

import contextlib
import os
import re
from collections.abc import Iterable
from pathlib import Path

from swarm_agent.cli.client import Failed
from swarm_agent.cli.projects.project_file import VARIABLE, read_small_file
from swarm_agent.stacks.compose.budget import ExpansionBudget, ProjectTooLarge
from swarm_agent.stacks.compose.env_file import parse_env_file
from swarm_agent.stacks.compose.interpolation import VariableScope, substitute
from swarm_agent.stacks.compose.nodes import YAML_ERRORS, ComposeError, Place, list_top_level_texts


def find_declared_name(files: Iterable[bytes | str]) -> str:
    """Return the last top-level ``name:``, without interpolation. The agent reports invalid files."""
    name = ""
    for content in files:
        with contextlib.suppress(*YAML_ERRORS):
            for text in list_top_level_texts(content, "name"):
                name = text
    return name


def _substitute(text: str, variables: dict[str, str]) -> str:
    scope = VariableScope(variables, lambda *_: None, ExpansionBudget(), Place("", 0))
    try:
        return substitute(text, scope)
    except (ValueError, ComposeError, ProjectTooLarge):  # a deployment reports it
        return ""


def suggest_name() -> str:
    """Return the name that a deployment would take from the files, or else the directory's."""
    folder = re.sub(r"[^a-z0-9_-]", "", Path.cwd().name.lower()).lstrip("_-")  # as Compose does
    return find_project_name() or folder or "app"


def read_env_file() -> dict[str, str | None]:
    """Return the variables of .env; none if it is missing or invalid, which a deployment reports."""
    try:
        text = read_small_file(".env")
        return parse_env_file(text, ".env", dict(os.environ), lambda *_: None, ExpansionBudget())
    except (Failed, ComposeError, ProjectTooLarge):
        return {}


def find_project_name() -> str:
    """Return the name that a deployment would take from the files or the variables; "" if there is none."""
    from swarm_agent.cli.stacks.file_choice import list_compose_files  # noqa: PLC0415 - it imports this

    variables = {key: value for key, value in read_env_file().items() if value} | dict(os.environ)
    files = []
    for file in list_compose_files(variables):
        with contextlib.suppress(Failed):
            files.append(read_small_file(file))
    for name in (_substitute(find_declared_name(files), variables), variables.get(VARIABLE, "")):
        if re.fullmatch(r"[a-zA-Z0-9][\w-]*", name, re.ASCII):
            return name
    return ""
