"""Catches ``swarmctl deploy web``, with which a user of Compose means a service and not a new stack."""

from __future__ import annotations

import argparse
import base64
import contextlib
import re
import shlex
import sys
from collections.abc import Iterator, Mapping

import yaml

from swarm_agent.cli.client import Failed, call
from swarm_agent.cli.projects.short_names import find_stack
from swarm_agent.cli.terminal import confirm, print_warning
from swarm_agent.core.objects.json_types import Json
from swarm_agent.core.objects.spec.specs import STACK_LABEL
from swarm_agent.stacks.compose.nodes import YAML_ERRORS


def confirm_second_stack(
    path: str, arguments: argparse.Namespace, project: Json, contents: Mapping[str, str | None]
) -> None:
    """Require consent for a new stack that is named like a service or a profile. Raises Failed.

    ``contents``: the project's files in base64. Beside ``--only``, the name is refused even with
    ``--yes``, which a pipeline may always pass.
    """
    name = arguments.stack
    if not name:
        return
    files = [base64.b64decode(one) for one in contents.values() if one]
    service = _find_service(name, project, files)
    is_profile = arguments.profile and name not in arguments.profile and name in _list_profiles(files)
    if not (service or is_profile) or not (first := _find_first_stack(path, name, service)):
        return
    if service:
        options = " ".join(f"--only {shlex.quote(one)}" for one in dict.fromkeys((*arguments.only, service)))
        kind, advice = (
            "service",
            f"To update the service in stack {first}, run swarmctl deploy {first} {options}",
        )
    else:
        kind, advice = "profile", f"To include it in stack {first}, write --profile {shlex.quote(name)}"
    mistake = f"{name} is a {kind}, but the argument names a stack"
    if arguments.only and arguments.verb == "deploy":
        raise Failed(f"nothing was changed: {mistake}, because --only takes one service. {advice}")
    print_warning(f"{mistake}. This makes a second stack, {name}, with new volumes. {advice}")
    if arguments.verb != "deploy":
        return
    asks = sys.stdin.isatty() and sys.stderr.isatty()
    if not (arguments.yes or (asks and confirm(f"create the stack {name}? [y/N] "))):
        raise Failed(f"nothing was changed. To create the stack {name}, pass --yes")


def _find_service(name: str, project: Json, files: list[bytes]) -> str:
    """Return the service that has this short or full name, even in an inactive profile; "" without one."""
    known = {one["Name"].removeprefix(f"{name}_") for one in project["Spec"].get("Services") or ()}
    key = re.compile(re.escape(name.encode(errors="replace")) + rb"[\"']? *:")
    known |= {short for file in files if key.search(file) for short, _ in _list_services(file)}
    if name in known:
        return name
    return next((one for one in known if name.endswith(f"_{one}") and name == f"{find_stack()}_{one}"), "")


def _list_profiles(files: list[bytes]) -> Iterator[object]:
    for _, service in (entry for file in files for entry in _list_services(file)):
        if isinstance(profiles := _read_mapping(service).get("profiles"), yaml.SequenceNode):
            yield from (one.value for one in profiles.value)


def _list_services(file: bytes) -> Iterator[tuple[str, yaml.Node]]:
    with contextlib.suppress(*YAML_ERRORS):  # as for a file of variables
        for document in yaml.compose_all(file, Loader=yaml.SafeLoader):
            for section in ("services", "jobs"):
                yield from _read_mapping(_read_mapping(document).get(section)).items()


def _read_mapping(node: yaml.Node | None) -> dict[str, yaml.Node]:
    entries = node.value if isinstance(node, yaml.MappingNode) else ()
    return {key.value: value for key, value in entries if isinstance(key, yaml.ScalarNode)}


def _find_first_stack(path: str, name: str, service: str) -> str:
    """Return the stack that the user has probably meant; "" if there is none, or stack ``name`` exists."""
    stacks = [one["Name"] for one in call(path, "GET", "/swarm-agent/stacks")]
    if name in stacks:
        return ""
    if own := find_stack():
        return "" if own == name else own
    specs = (one["Spec"] for one in (call(path, "GET", "/services") if stacks else ()))
    owners = ((spec["Name"], (spec.get("Labels") or {}).get(STACK_LABEL, "")) for spec in specs)
    return min((stack for full, stack in owners if full == f"{stack}_{service}"), default="")
