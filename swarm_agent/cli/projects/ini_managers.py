"""Finds the managers' addresses in an INI inventory.

Ansible would take a second to start, and would run the plugins and templates of a cloned repository. Only the
host, the user and the port are read here, so the inventory's options for ssh have no effect.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator

from swarm_agent.cli.client import Failed
from swarm_agent.cli.projects.project_file import FILE, parse_address, read_small_file

_SECTION = re.compile(r"\[([^\]\s]+)\]\s*(?:#.*)?")
_RANGE = re.compile(r"(.*)\[(\d{1,3}):(\d{1,3})\](.*)", re.ASCII)
_PORT = re.compile(r"([^:]+):(\d+)")
_ADVICE = f"correct it, or list the managers in {FILE} with swarmctl use --force USER@HOST"

Variables = dict[str, str]


def list_managers(name: str) -> tuple[str, ...]:
    """Return the URLs of the hosts under ``[managers]``, in their order. Raises Failed."""
    try:
        hosts, managers, shared = _parse(read_small_file(name))
        urls = tuple(_build_url(host, shared | hosts[host], name) for host in dict.fromkeys(managers))
    except Failed as err:
        raise Failed(f"{err}: {_ADVICE}") from err
    except ValueError:
        raise Failed(f"{name} is not an INI inventory: {_ADVICE}") from None
    if not urls:
        raise Failed(f"{name} has no host under [managers]: {_ADVICE}")
    return urls


def _parse(text: str) -> tuple[dict[str, Variables], list[str], Variables]:
    """Return each host's variables, the managers, and the variables that they share. Raises ValueError."""
    hosts: dict[str, Variables] = {}
    groups: dict[str, Variables] = {"all:vars": {}, "managers:vars": {}}
    managers = []
    for section, line in _list_lines(text):
        key, _, value = (part.strip() for part in line.partition("="))
        if section in groups and key.startswith("ansible_"):
            groups[section] |= _read_variables([f"{key}={value.strip(chr(34) + chr(39))}"])
        elif ":" not in section:
            pattern, *words = shlex.split(line, comments=True)
            for host, port in _expand(pattern):
                hosts.setdefault(host, {}).update(port | _read_variables(words))
                managers += [host] if section == "managers" else []
    return hosts, managers, groups["all:vars"] | groups["managers:vars"]


def _list_lines(text: str) -> Iterator[tuple[str, str]]:
    section = ""
    for line in map(str.strip, text.splitlines()):
        if found := _SECTION.fullmatch(line):
            section = found[1]
        elif line and not line.startswith(("#", ";")):
            yield section, line


def _read_variables(words: list[str]) -> Variables:
    pairs = (word.partition("=") for word in words)
    return {key.replace("ansible_ssh_", "ansible_"): value for key, _, value in pairs}


def _expand(pattern: str) -> Iterator[tuple[str, Variables]]:
    """Yield the hosts of a pattern like ``server-[1:3]:2222``, each with its port if there is one."""
    names = [pattern]
    if found := _RANGE.fullmatch(pattern):
        start, first, last, end = found.groups()
        names = [f"{start}{number:0{len(first)}}{end}" for number in range(int(first), int(last) + 1)]
    for name in names:
        with_port = _PORT.fullmatch(name)
        yield (with_port[1], {"ansible_port": with_port[2]}) if with_port else (name, {})


def _build_url(name: str, variables: Variables, inventory: str) -> str:
    user, port = variables.get("ansible_user"), variables.get("ansible_port")
    host = variables.get("ansible_host", name)
    address = (f"{user}@" if user else "") + (f"[{host}]" if ":" in host else host)
    return parse_address(f"{address}:{port}" if port else address, f"{inventory}: the login of a manager")
