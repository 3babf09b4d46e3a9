"""``swarmctl policy``: what restricted stacks may use."""

from __future__ import annotations

import argparse
import json
import sys
from typing import Any

from swarm_agent.cli.client import Failed, add_command, call
from swarm_agent.cli.input_files import read_text
from swarm_agent.cli.terminal import plain, print_table
from swarm_agent.core.objects.units import format_bytes

_TARGET = "/swarm-agent/policies"
_COUNTS = ("pids", "networks", "addresses", "routes", "certificates")


def set_(path: str, arguments: argparse.Namespace) -> None:
    prefix = "/swarm-agent/dry-run" if arguments.check else ""
    _change(path, prefix + _TARGET, {arguments.stack: _read_document(arguments.file)})


def remove(path: str, arguments: argparse.Namespace) -> None:
    _change(path, _TARGET, {arguments.stack: None})


def list_(path: str, arguments: argparse.Namespace) -> None:
    found = call(path, "GET", _TARGET)
    if arguments.json:
        print(json.dumps(found, indent=2))
        return
    rows = []
    for one in found:
        limits = one["Policy"]
        figures = (
            (one["Tasks"], limits.get("max_tasks")),
            (format_bytes(one["MemoryBytes"]), limits.get("max_memory")),
            (f"{one['NanoCPUs'] / 1e9:g}", limits.get("max_cpus")),
            *((one.get(key.title(), "-"), limits.get(f"max_{key}")) for key in _COUNTS),
        )
        rows.append((one["Stack"], *(f"{used} of {limit}" if limit else used for used, limit in figures)))
    print_table(("STACK", "TASKS", "MEMORY", "CPUS", *map(str.upper, _COUNTS)), rows)


def show(path: str, arguments: argparse.Namespace) -> None:
    import yaml  # noqa: PLC0415 - most commands do not need it

    for one in call(path, "GET", _TARGET):
        if one["Stack"] == arguments.stack:
            print(yaml.safe_dump(one["Policy"], sort_keys=False), end="")
            return
    raise Failed(f"stack {arguments.stack} has no policy")


def _change(path: str, target: str, policies: dict[str, Any]) -> None:
    response = call(path, "POST", target, {"Policies": policies})
    for warning in response["Warnings"]:
        print(f"warning: {plain(warning)}", file=sys.stderr)
    changes = "\n".join(response["Changes"]) or "the policy is unchanged"
    print(changes if target == _TARGET else f"{changes} (only checked)")


def _read_document(name: str) -> dict[str, Any]:
    import yaml  # noqa: PLC0415 - most commands do not need it

    from swarm_agent.stacks.compose.nodes import YAML_ERRORS  # noqa: PLC0415

    class Loader(yaml.BaseLoader):
        def construct_mapping(self, node: yaml.MappingNode, deep: bool = False) -> Any:
            mapping, seen = super().construct_mapping(node, deep), set()
            for key, _ in node.value:
                if key.value in seen:
                    raise Failed(f"{name}, line {key.start_mark.line + 1}: the key {key.value} is repeated")
                seen.add(key.value)
            return mapping

    try:
        document = yaml.load(read_text(name), Loader)  # noqa: S506 - it builds only text
    except YAML_ERRORS as error:
        raise Failed(f"{name} is not YAML: {error}") from error
    if not isinstance(document, dict):
        raise Failed(f"{name} must have keys such as images and ports; write {{}} for an empty policy")
    return {key: value or None for key, value in document.items()}


def register(commands: Any) -> None:
    command = add_command(commands, "policy", "restrict what a stack may use")
    verbs = command.add_subparsers(dest="verb", required=True, metavar="COMMAND", title="commands")
    verb = add_command(verbs, "set", "create or replace the policy of a stack", set_)
    verb.add_argument("stack", help="name of the stack")
    verb.add_argument("file", help="the policy as YAML, or - for standard input")
    verb.add_argument("--check", action="store_true", help="only check it against the existing objects")
    verb = add_command(verbs, "ls", "list restricted stacks and their use of quotas", list_)
    verb.add_argument("--json", action="store_true", help="print JSON")
    verb = add_command(verbs, "show", "print the policy of a stack as YAML", show)
    verb.add_argument("stack", help="name of the stack")
    verb = add_command(verbs, "rm", "remove a policy; only admins can change the stack then", remove)
    verb.add_argument("stack", help="name of the stack")
