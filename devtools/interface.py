"""Lists the public interface. ``python -m devtools.interface`` writes it to the record."""

from __future__ import annotations

import argparse
import ast
import contextlib
import re
import tomllib
from collections import defaultdict
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any
from unittest import mock

import msgspec
import yaml

import swarm_agent
from swarm_agent import cli, daemon
from swarm_agent.core import config
from swarm_agent.core.api import openapi
from swarm_agent.core.migrations.files import RENAMED_KEYS
from swarm_agent.core.objects.labels import options
from swarm_agent.wiring import api

RECORD = Path(__file__).resolve().parents[1] / "tests/public_interface.txt"
PACKAGE = Path(swarm_agent.__file__).parent
COLLECTION = PACKAGE.parent / "collections/ansible_collections/swarm/cluster"
Entries = Iterator[tuple[str, str]]  # group and name
Interface = Mapping[str, set[str]]


def _parse_yaml(text: str) -> Any:
    return yaml.load(text, yaml.CSafeLoader) or {}


def _walk_options(declared: Mapping[str, Any] | None, prefix: str = "") -> Iterator[str]:
    for key, option in (declared or {}).items():
        for name in (key, *option.get("aliases", ())):
            yield prefix + name
            yield from (f"{prefix}{name}={choice}" for choice in option.get("choices", ()))
            if "raw" in (option.get("type"), option.get("elements")):  # only the text has its values and keys
                for markup, word in re.findall(r"([VC])\((\w+)\)", str(option.get("description"))):
                    yield f"{prefix}{name}{'=' if markup == 'V' else '.'}{word}"
            inner = option.get("suboptions") or option.get("options") or option.get("contains")
            yield from _walk_options(inner, f"{prefix}{name}.")


def _read_constant(path: Path, name: str) -> Any:
    found = re.search(rf'^ *{name} = r"""\n(.*?)^ *"""', path.read_text(), re.MULTILINE | re.DOTALL)
    return _parse_yaml(found[1] if found else "")


def _list_collection() -> Entries:
    yield from (("playbooks", path.stem) for path in COLLECTION.glob("playbooks/[!_]*.yml"))
    for path in COLLECTION.glob("roles/*/meta/argument_specs.yml"):
        yield "roles", path.parts[-3]
        for spec in _parse_yaml(path.read_text())["argument_specs"].values():
            yield from (("variables", name) for name in _walk_options(spec.get("options")))
    for path in COLLECTION.glob("meta/options.yml"):
        for playbook, declared in _parse_yaml(path.read_text()).items():
            yield from ((f"playbook {playbook}", name) for name in _walk_options(declared))
    for path in (*COLLECTION.glob("plugins/modules/*.py"), *COLLECTION.glob("plugins/inventory/*.py")):
        yield "plugins", path.stem
        parts = [_read_constant(path, "DOCUMENTATION")]
        for fragment in parts[0].get("extends_documentation_fragment", ()):
            if fragment.startswith("swarm.cluster."):
                file, _, part = fragment.removeprefix("swarm.cluster.").partition(".")
                source = COLLECTION / f"plugins/doc_fragments/{file}.py"
                parts.append(_read_constant(source, part.upper() or "DOCUMENTATION"))
        for documented in parts:
            yield from ((f"options {path.stem}", name) for name in _walk_options(documented.get("options")))
        yield from ((f"returns {path.stem}", name) for name in _walk_options(_read_constant(path, "RETURN")))


def _walk_parser(command: str, parser: argparse.ArgumentParser) -> Entries:
    for action in parser._actions:
        yield from ((f"command {command}", str(w)) for w in (*action.option_strings, *(action.choices or ())))
        if isinstance(action, argparse._SubParsersAction):
            for name, below in action.choices.items():
                yield from _walk_parser(f"{command} {name}", below)


def _list_commands() -> Entries:
    project = tomllib.loads((PACKAGE.parent / "pyproject.toml").read_text())
    yield from (("programs", name) for name in project["project"]["scripts"])
    for name, main in (("swarmctl", cli.main), ("swarm-agent", daemon.main)):
        # Stop each program where it parses its arguments.
        stop = mock.patch.object(argparse.ArgumentParser, "parse_args", autospec=True, side_effect=SystemExit)
        with stop as parse, contextlib.suppress(SystemExit):
            main()
        yield from _walk_parser(name, parse.call_args.args[0])


def _list_api() -> Entries:
    for route in api.ROUTES:
        yield f"routes {route.method}", re.sub(r"\(\?P<\w+>[^)]*\)", "ID", route.pattern.pattern)
    for name, schema in openapi.document(api.API.routes)["components"]["schemas"].items():
        for key in schema.get("properties", ()):
            yield f"json {name}", key
            yield "json keys", key
    # Responses that have no schema are built from literals. Those about attaching are requests to the engine.
    patterns = ("**/api/**/*.py", "authorization/*.py", "status/log_tail.py")
    handlers = {path for pattern in patterns for path in PACKAGE.glob(pattern)}
    for path in handlers - {*PACKAGE.glob("**/api/**/attach*.py")}:
        for node in ast.walk(ast.parse(path.read_text())):
            for key in node.keys if isinstance(node, ast.Dict) else ():
                if isinstance(key, ast.Constant) and re.fullmatch(r"[A-Z]\w*[a-z]\w*", str(key.value)):
                    yield "json keys", str(key.value)


def _list_names() -> Entries:
    yield from (("agent.toml", field.encode_name) for field in msgspec.structs.fields(config.AgentConfig))
    yield from (("agent.toml", key) for key in RENAMED_KEYS)
    yield from (("labels", label) for label in (*options.SERVICE_LABELS, *options.SWARM_LABELS))
    patterns = {
        "labels": ("**/*.py", r'"(com\.docker\.(?:swarm|stack)\.[\w.]*\w|swarm-agent-socket)"'),
        "metrics": ("diagnostics/metrics/*.py", r'"(swarm_(?!agent")\w+)"'),
        "finding codes": ("**/*.py", r'"([A-Z_0-9]+)": Code\('),
    }
    for group, (files, pattern) in patterns.items():
        for path in PACKAGE.glob(files):
            yield from ((group, name) for name in re.findall(pattern, path.read_text()))


def collect() -> Interface:
    found = defaultdict(set)
    for group, name in (*_list_collection(), *_list_commands(), *_list_api(), *_list_names()):
        found[group].add(name)
    return found


def parse_record(text: str) -> Interface:
    return {group: set(names) for group, names in _parse_yaml(text).items()}


def subtract(one: Interface, other: Interface) -> list[str]:
    return sorted(f"{group}: {name}" for group in one for name in one[group] - other.get(group, set()))


def find_unannounced(released: Interface, current: Interface, notes: str) -> list[str]:
    """Return the released names that are gone, and that no code span of the release notes has.

    An option covers its keys and choices, and a command, module or schema that is gone covers its members.
    """
    words = set(re.findall(r"[\w-]+", " ".join(re.findall(r"`([^`\n]+)`", notes))))

    def is_named(name: str) -> bool:
        return (
            set(re.findall(r"[\w-]+", name.partition("=")[0])) - {"ID"} <= words
            or name.split(".", maxsplit=1)[0] in words
        )

    unnamed = {
        group: {name for name in released[group] if not is_named(name)}
        for group in released
        if group in current
    }
    return subtract(unnamed, current)


def write_record() -> None:
    names = {group: sorted(found) for group, found in collect().items()}
    head = (
        "# Generated by `python -m devtools.interface`. A released name leaves only with an upgrade step.\n"
    )
    RECORD.write_text(head + yaml.safe_dump(names, default_flow_style=None, width=80))


if __name__ == "__main__":
    write_record()
