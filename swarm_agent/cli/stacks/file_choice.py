"""Chooses the Compose files of a project if the command names none.

With Compose's meaning, they are those that ``docker compose`` reads. Other stacks ignore
``COMPOSE_FILE``, and read an override file only in the spelling of the main file: anything else would change
stacks that already run.
"""

from __future__ import annotations

import shlex
from collections.abc import Mapping
from pathlib import Path

DEFAULT_FILES = ("compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml")
_OVERRIDES = (  # in Compose's order
    "compose.override.yml",
    "compose.override.yaml",
    "docker-compose.override.yml",
    "docker-compose.override.yaml",
)


def list_compose_files(variables: Mapping[str, str]) -> list[str]:
    """Return the files that ``docker compose`` reads in this directory."""
    if named := variables.get("COMPOSE_FILE"):
        return named.split(variables.get("COMPOSE_PATH_SEPARATOR") or ":")
    main = _find_first(DEFAULT_FILES)
    return main and main + _find_first(_OVERRIDES)


def list_plain_files() -> list[str]:
    """Return the files of a stack with Swarm's meaning."""
    main = _find_first(DEFAULT_FILES)
    return main and main + _find_first((_name_override(main[0]),))


def describe_unread(variables: Mapping[str, str]) -> str:
    """Explain why a stack with Swarm's meaning has other files than under ``docker compose``."""
    files = list_compose_files(variables)
    if variables.get("COMPOSE_FILE"):
        options = " ".join(f"-c {shlex.quote(name)}" for name in files)
        return f"COMPOSE_FILE is read only with x-swarm-defaults: recommended. Pass {options}"
    advice = f"rename it to {_name_override(files[0])}, or pass -c {shlex.quote(files[0])} to leave it out"
    return f"{files[-1]} is not read, although docker compose would read it: {advice}"


def _name_override(main: str) -> str:
    return main.replace(".", ".override.")


def _find_first(names: tuple[str, ...]) -> list[str]:
    return [name for name in names if Path(name).exists()][:1]
