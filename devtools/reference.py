"""``python -m devtools.reference`` writes ``docs/reference``: the inventory's variables, the playbooks' options, the modules and ``swarmctl``, from
what the programs themselves check. A test compares the pages with the code."""

from __future__ import annotations

import argparse
import contextlib
import importlib
import re
import sys
import tomllib
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, ClassVar
from unittest import mock

import yaml

from devtools.code_reference import render_codes
from devtools.daemon_reference import GENERATED, render_configuration, render_metrics, render_routes
from devtools.label_reference import render_labels
from swarm_agent import cli
from swarm_agent.cli.help import list_examples, list_notes, walk_commands
from swarm_agent.stacks.compose.fields import ComposeFields
from swarm_agent.stacks.compose.sources import Sources
from swarm_agent.stacks.compose.stack import read_stack
from swarm_agent.takeover.report import FIRST_PORTS

ROOT = Path(__file__).resolve().parents[1]
COLLECTION = ROOT / "collections/ansible_collections/swarm/cluster"
PAGES = ROOT / "docs" / "reference"
FRAGMENTS = COLLECTION / "plugins" / "doc_fragments"
Options = Mapping[str, Mapping[str, Any]]


def markdown(text: object) -> str:
    """Ansible's markup, on one line of a table."""
    if isinstance(text, list):
        text = " ".join(map(str, text))
    text = re.sub(r"[CVOPEM]\(([^)]*)\)|RV\(([^)]*)\)", lambda m: f"`{m[1] or m[2]}`", str(text or ""))
    text = re.sub(r"U\(([^)]*)\)", r"\1", re.sub(r"[BI]\(([^)]*)\)", r"*\1*", text))
    return " ".join(text.split()).replace("|", "\\|")


def rows(options: Options, prefix: str = "") -> Iterator[str]:
    """One for each option; those of its own dictionaries follow it as ``outer.inner``."""
    for name, option in options.items():
        kind = option.get("type", "str")
        if kind == "list" and "elements" in option:
            kind = f"list of {option['elements']}"
        if option.get("required"):
            value = "required"
        elif option.get("default") in (None, "", [], {}):
            value = ""
        else:
            value = (
                f"`{yaml.safe_dump(option['default'], default_flow_style=True, width=1000).splitlines()[0]}`"
            )
        text = markdown(option.get("description"))
        if option.get("choices"):
            text += f" One of {', '.join(f'`{choice}`' for choice in option['choices'])}."
        yield f"| `{prefix}{name}` | {kind} | {value} | {text} |"
        yield from rows(option.get("suboptions") or option.get("options") or {}, f"{prefix}{name}.")


def table(options: Options) -> str:
    return "| name | type | default | |\n|---|---|---|---|\n" + "\n".join(rows(options)) + "\n"


# --- the inventory and the playbooks ---------------------------------------------------------------------------------
def variables() -> str:
    out = [
        "# Inventory variables and playbook options\n",
        GENERATED,
        "Set these in the inventory, per group or per host. A name that begins with `swarm_` and is not listed here is an error.\n",
    ]
    for path in sorted(COLLECTION.glob("roles/*/meta/argument_specs.yml")):
        spec = yaml.safe_load(path.read_text())["argument_specs"]["main"]
        out += [f"## {path.parts[-3]}\n", markdown(spec["description"]) + "\n", table(spec["options"])]
    out += ["## Playbooks\n", "Options of a playbook are given with `--extra-vars NAME=VALUE`.\n"]
    for name, options in yaml.safe_load((COLLECTION / "meta/options.yml").read_text()).items():
        if options:
            out += [f"### {name}.yml\n", table(options)]
    return "\n".join(out)


def render_ports() -> str:
    ports = yaml.safe_load((COLLECTION / "roles/swarm_agent/vars/main.yml").read_text())["swarm_agent_ports"]
    ends = {"nodes": "All hosts", "managers": "Managers"}
    out = [
        "# Ports\n",
        GENERATED,
        "The ports between hosts must be the same on all of them. [Firewalls](../networking.md#firewalls) explains how they",
        "are probed and opened.\n",
        "| Port | Protocol | From | To | Purpose | Variable |\n|---|---|---|---|---|---|",
    ]
    for port in ports:
        source, target = port.get("clients") or ends[port["from"]], ends[port.get("to", "nodes")]
        purpose = port["purpose"] + (f", with `{port['only_with']}`" if "only_with" in port else "")
        cells = (port["default"], port["protocol"].upper(), source, target, purpose, f"`{port['variable']}`")
        out.append(f"| {' | '.join(map(str, cells))} |")
    data_path = ", ".join(str(port["default"]) for port in ports if port.get("data_path"))
    out += [
        f"\nThe ports {data_path} are reached at a host's `swarm_data_path_addr` if that is set, and the other",
        "ports between hosts at its `swarm_advertise_addr`. The controller also needs SSH to every host, and",
        "clients need the [ports that services publish](../networking.md#published-ports). Proxy hosts",
        "serve [HTTPS](../https.md) on ports 80 and 443.\n",
        "## After a migration\n",
        "During a [migration](../migrating.md), Docker Swarm still uses its own ports. The generated inventory",
        "therefore sets the ports below, or the next free ones if Docker Swarm uses these too. The swarm keeps",
        "them after the step `finish`. All other ports are the same as above.\n",
        "| Port | Protocol | Instead of | Variable |\n|---|---|---|---|",
    ]
    for port in ports:
        if (first := FIRST_PORTS.get(port["variable"], port["default"])) != port["default"]:
            out.append(f"| {first} | {port['protocol'].upper()} | {port['default']} | `{port['variable']}` |")
    return "\n".join(out) + "\n"


def render_programs() -> str:
    with mock.patch.object(sys, "path", [*sys.path, str(ROOT / "collections")]):
        programs = importlib.import_module("ansible_collections.swarm.cluster.plugins.module_utils._programs")
    out = [
        "# Programs on hosts\n",
        GENERATED,
        "The roles check these versions on each host that needs the program.\n",
        "| Program | Oldest version | Needed for | An older version |\n|---|---|---|---|",
    ]
    for one in programs.REQUIREMENTS.values():
        effect = "causes a warning" if one.is_advisory else "is refused"
        out.append(f"| {one.title} | {one.oldest} | {one.purpose} | {effect} |")
    return "\n".join(out) + "\n"


# --- the modules -----------------------------------------------------------------------------------------------------
def _constants(path: Path) -> dict[str, str]:
    """The texts of a plugin, by the names of their constants."""
    return dict(re.findall(r'^ *([A-Z_]+) = r"""\n(.*?)^ *"""', path.read_text(), re.MULTILINE | re.DOTALL))


def documentation(path: Path) -> dict[str, Any]:
    """A module's documentation with the options of the fragments that it extends."""
    found: dict[str, Any] = yaml.safe_load(_constants(path)["DOCUMENTATION"])
    options = dict(found.get("options") or {})
    for name in found.get("extends_documentation_fragment") or ():
        _, _, fragment, *part = name.split(".")
        text = _constants(FRAGMENTS / f"{fragment}.py")[part[0].upper() if part else "DOCUMENTATION"]
        options |= yaml.safe_load(text).get("options") or {}
    return {**found, "options": options}


def list_modules() -> list[Path]:
    return sorted((COLLECTION / "plugins/modules").glob("*.py"))


def read_examples(path: Path) -> str:
    return _constants(path)["EXAMPLES"]


def _render_module(path: Path, found: Mapping[str, Any], connection: Options) -> Iterator[str]:
    """Yield the paragraphs of a module's section, without its internal options and the shared ones."""
    yield f"## {path.stem}\n"
    yield markdown(found["description"]) + "\n"
    yield f"```yaml\n{read_examples(path)}```\n"
    own = {
        name: option
        for name, option in found["options"].items()
        if option != connection.get(name) and not markdown(option["description"]).startswith("Internal.")
    }
    if own:
        yield table(own)
    if "swarm.cluster.connection" in found.get("extends_documentation_fragment", ()):
        yield "This module takes the [connection options](#connection-options).\n"


def modules() -> str:
    public = {
        path: found
        for path in list_modules()
        if not (found := documentation(path))["short_description"].startswith("(Internal)")
    }
    connection = documentation(FRAGMENTS / "connection.py")["options"]
    out = [
        "# Modules\n",
        GENERATED,
        "`ansible-doc swarm.cluster.MODULE` also shows what a module returns.",
        "Modules and options that only the collection itself uses are not listed here.\n",
        "| module | purpose |\n|---|---|",
        *(f"| [`{path.stem}`](#{path.stem}) | {one['short_description']} |" for path, one in public.items()),
        "\n## Connection options\n",
        "The modules that call the swarm's API share these options.\n",
        table(connection),
    ]
    for path, found in public.items():
        out += _render_module(path, found, connection)
    return "\n".join(out)


# --- swarmctl --------------------------------------------------------------------------------------------------------
def _commands(parser: argparse.ArgumentParser) -> Iterator[tuple[str, argparse.ArgumentParser]]:
    """Every command that can be typed, with its parser."""
    return ((command.prog, command) for command in walk_commands(parser) if command.get_default("run"))


def _arguments(parser: argparse.ArgumentParser) -> Iterator[str]:
    for action in parser._actions:
        if isinstance(action, argparse._HelpAction | argparse._SubParsersAction):
            continue
        name = ", ".join(action.option_strings) or str(action.metavar or action.dest)
        if action.option_strings and action.nargs != 0:
            name += f" {action.metavar or '{' + ','.join(map(str, action.choices or ())) + '}'}"
        text = (action.help or "") % {**vars(action), "prog": parser.prog}
        yield f"| `{name}` | {markdown(text)} |"


def swarmctl() -> str:
    parser = cli.arguments_parser()
    out = [
        "# swarmctl\n",
        GENERATED,
        "`recover` is an alias of `restore`. Global options go before the command:\n",
        "| option | |\n|---|---|\n" + "\n".join(_arguments(parser)) + "\n",
    ]
    for name, command in _commands(parser):
        # Pythons differ in how they print a group of alternatives that has a positional argument.
        groups = command._mutually_exclusive_groups
        groups[:] = [group for group in groups if all(one.option_strings for one in group._group_actions)]
        usage = " ".join(command.format_usage().removeprefix("usage: ").replace("[-h]", "").split())
        out += [f"## {name}\n", f"{markdown(command.description)}\n", f"```\n{usage}\n```\n"]
        found = list(_arguments(command))
        if found:
            out.append("| argument | |\n|---|---|\n" + "\n".join(found) + "\n")
        out += [f"{note}\n" for note in list_notes(command)]
        if examples := list_examples(command):
            out.append("```sh\n" + "\n".join(examples) + "\n```\n")
    return "\n".join(out)


# --- Compose files ---------------------------------------------------------------------------------------------------
SAMPLE = """
name: sample
services:
  web:
    image: web
    build: {provenance: true, sbom: true}
    healthcheck: {}
    logging: {}
    networks: {front: {}}
    secrets: [{source: key}]
    ports: [{target: 80}]
    volumes: [{type: volume, target: /data, volume: {}}, {type: bind, source: /x, target: /y, bind: {}}, {type: tmpfs, target: /z, tmpfs: {}}]
    deploy:
      placement: {}
      resources: {limits: {cpus: 1}, reservations: {cpus: 1}}
      restart_policy: {}
      rollback_config: {}
      update_config: {}
networks: {front: {ipam: {}}}
volumes: {data: {}}
secrets: {key: {external: true}}
configs: {settings: {external: true}}
"""
SECTIONS = {
    "services.web": "services.NAME",
    "services.web.build": "services.NAME.build",
    "services.web.deploy": "services.NAME.deploy",
    "services.web.deploy.placement": "services.NAME.deploy.placement",
    "services.web.deploy.resources.limits": "services.NAME.deploy.resources.limits",
    "services.web.deploy.resources.reservations": "services.NAME.deploy.resources.reservations",
    "services.web.deploy.restart_policy": "services.NAME.deploy.restart_policy",
    "services.web.deploy.update_config": "services.NAME.deploy.update_config and rollback_config",
    "services.web.healthcheck": "services.NAME.healthcheck",
    "services.web.logging": "services.NAME.logging",
    "services.web.networks.front": "services.NAME.networks.NAME",
    "services.web.ports.0.0.0.0::80:tcp": "services.NAME.ports, long form",
    "services.web.volumes./data": "services.NAME.volumes, long form",
    "services.web.secrets./run/secrets/key": "services.NAME.secrets and configs, long form",
    "networks.front": "networks.NAME",
    "volumes.data": "volumes.NAME",
    "secrets.key": "secrets.NAME",
    "configs.settings": "configs.NAME",
}


EXTENSIONS = {
    "x-swarm-backup": "[Backs up the stack's data](../backups.md) to the named target.",
    "x-swarm-data": "[Sends the files of these mounts only once](../stacks.md#declare-a-mount-as-data).",
    "x-swarm-data-placement": "Starts the stack's new data on one node (`together`), or on several (`spread`).",
    "x-swarm-defaults": "Chooses the file's [meaning](../stacks.md#the-meaning-of-a-compose-file): Compose's (`recommended`) or Swarm's (`docker`).",
    "x-swarm-standbys": "Gives the stack's data 1 to 4 [standbys](../failover.md), or none with `0`. "
    "The long form has `count` and `volumes`.",
}


WITHOUT = {
    "services.web": {
        "attach": "it is for `docker compose` alone",
        "develop": "it is for `docker compose` alone",
        "expose": "tasks on one network reach all ports of each other",
    },
    "secrets.key": {"driver": "secret drivers are refused", "driver_opts": "secret drivers are refused"},
}
"""What is read and has no effect, beside what the reader itself says."""


class _Recorder(ComposeFields):
    """Remembers which fields are read, and which are known to have no effect."""

    read: ClassVar[dict[str, dict[str, str]]] = {}

    def _node(self, key: str) -> Any:
        self.read.setdefault(self.path, {}).setdefault(key, "")
        return super()._node(key)

    def ignore(self, **reasons: str) -> None:
        super().ignore(**reasons)
        self.read[self.path] |= reasons


def compose() -> str:
    _Recorder.read.clear()
    modules = [
        m
        for n, m in sys.modules.items()
        if n.startswith("swarm_agent.stacks.compose") and hasattr(m, "ComposeFields")
    ]
    with contextlib.ExitStack() as patches:
        for module in modules:
            patches.enter_context(mock.patch.object(module, "ComposeFields", _Recorder))
        read_stack(
            Sources(files=("/compose.yaml",), contents={"/compose.yaml": SAMPLE.encode()}, build="all")
        )
    out = [
        "# Fields of Compose files\n",
        GENERATED,
        "`swarmctl` reads these fields when it deploys a [stack](../stacks.md).",
        "A field that has no effect causes a warning, and a field that is not listed causes an error.",
        "`volumes_from`, and some values of other fields, are [refused](../stacks.md#refused-settings).",
        "`pull_policy` is listed under *no effect*, but [some of its values](../stacks.md#images) apply.\n",
        "## Keys of swarm-agent\n",
        "These are written at the top level of a file. `docker compose` ignores them.\n",
        "| key | effect |\n|---|---|\n"
        + "\n".join(
            f"| `{key}` | {EXTENSIONS[key]} |" for key in sorted(_Recorder.read[""]) if key[:2] == "x-"
        )
        + "\n",
    ]
    for path, title in SECTIONS.items():
        fields = _Recorder.read[path] | WITHOUT.get(path, {})
        out += [
            f"## {title}\n",
            ", ".join(f"`{name}`" for name, why in sorted(fields.items()) if not why and name[:2] != "x-")
            + "\n",
        ]
        if without := sorted((name, why) for name, why in fields.items() if why):
            out.append(
                "| no effect | instead, or why |\n|---|---|\n"
                + "\n".join(f"| `{n}` | {why} |" for n, why in without)
                + "\n"
            )
    return "\n".join(out)


def render_differences() -> str:
    accepted = tomllib.loads((ROOT / "tests/parity/accepted.toml").read_text())
    entries = accepted["difference"]
    out = [
        "# Differences from Docker Swarm\n",
        GENERATED,
        "A few features of Docker Swarm are [not supported](../limits.md#unsupported-features) at all.",
        "\n## Overview\n\n| Area | In swarm-agent |\n|---|---|",
        *(f"| {area} | {text} |" for area, text in accepted["overview"].items()),
        "\nThe remaining tables come from the comparison tests.",
        "These run the same steps on Docker Swarm and on swarm-agent, each on two hosts with Engine 28.",
        "They compare API responses, filters, events, exit codes and what containers see, and fail on any",
        "difference that is not listed here. Traffic through virtual IPs and the routing mesh, IPv6 and",
        "encrypted networks are not compared.",
    ]
    for area in dict.fromkeys(entry["area"] for entry in entries):
        out.append(f"\n## {area}\n\n| in swarm-agent | reason |\n|---|---|")
        out += [f"| {entry['what']} | {entry['why']} |" for entry in entries if entry["area"] == area]
    return "\n".join(out) + "\n"


PAGES_BY_NAME = {
    "configuration.md": render_configuration,
    "codes.md": render_codes,
    "labels.md": render_labels,
    "metrics.md": render_metrics,
    "ports.md": render_ports,
    "programs.md": render_programs,
    "routes.md": render_routes,
    "docker-differences.md": render_differences,
    "compose.md": compose,
    "variables.md": variables,
    "modules.md": modules,
    "swarmctl.md": swarmctl,
}


if __name__ == "__main__":
    PAGES.mkdir(exist_ok=True)
    for page, text in PAGES_BY_NAME.items():
        (PAGES / page).write_text(text())
