"""Parses the hosts, groups and variables of an INI inventory as Ansible does, without running it. Pure."""

from __future__ import annotations

import ast
import contextlib
import re
import shlex
import string
import warnings
from collections import defaultdict
from collections.abc import Iterable, Mapping
from typing import NamedTuple

from swarm_agent.cli.client import Failed

_MAX_HOSTS = 100_000  # a short range can name any number
_SECTION = re.compile(r"\[([^:\]\s]+)(?::(\w+))?\]\s*(?:#.*)?")
_RANGE = re.compile(r"\[(\w{0,9}):(\w{1,9})(?::(\d{1,9}))?\]", re.ASCII)
# An IPv6 address needs brackets before a port, and other colons belong to ranges.
_WITH_PORT = re.compile(r"(?:\[(.+)\]|((?:[^:\[\]]|\[[^\]]*\])+)):(\d+)")


class InventoryValue(NamedTuple):
    """``place``: the file and the line, for errors."""

    text: str
    place: str


Variables = dict[str, InventoryValue]


class IniInventory:
    """Raises Failed with the line, but without its text, which may contain a password."""

    def __init__(self, text: str, name: str) -> None:
        self.host_variables: dict[str, Variables] = {}
        self.host_places: dict[str, str] = {}
        self.group_variables: dict[str, Variables] = defaultdict(dict)
        self._hosts: dict[str, list[str]] = defaultdict(list)  # this and the next two are by group
        self._children: dict[str, list[str]] = defaultdict(list)
        self._parents: dict[str, list[str]] = defaultdict(list)
        self._groups: dict[str, list[str]] = defaultdict(list)  # by host
        self._room = _MAX_HOSTS
        group, kind = "ungrouped", "hosts"
        for number, line in enumerate(map(str.strip, text.splitlines()), 1):
            if found := _SECTION.fullmatch(line):
                group, kind = found[1], found[2] or "hosts"
            elif line and not line.startswith(("#", ";")):
                try:
                    self._add_line(group, kind, line, f"{name}:{number}")
                except ValueError as err:
                    raise Failed(f"{name}:{number}: {err}, so this is not an INI inventory") from None

    def list_descendants(self, group: str) -> list[str]:
        """Return a group, and then its child groups at any depth."""
        return _list_reachable([group], self._children)

    def list_hosts(self, group: str) -> list[str]:
        """Return a group's own hosts, and then those of its descendants."""
        if group == "all":
            return list(self.host_variables)
        groups = self.list_descendants(group)
        return list(dict.fromkeys(host for one in groups for host in self._hosts.get(one, ())))

    def list_groups(self, host: str) -> list[str]:
        """Return a host's groups in the order in which their variables override each other."""

        def rank(group: str) -> tuple[int, int, str]:
            priority = self.group_variables[group].get("ansible_group_priority", InventoryValue("", "")).text
            return self._measure_depth(group), int(priority) if priority.isdecimal() else 1, group

        return ["all", *sorted({*_list_reachable(self._groups[host], self._parents)} - {"all"}, key=rank)]

    def _measure_depth(self, group: str) -> int:
        depth, level = 0, {group}
        while level and depth <= len(self._parents):  # the groups may form a cycle
            depth, level = depth + 1, {up for one in level for up in self._parents.get(one, ())} - {"all"}
        return depth

    def _add_line(self, group: str, kind: str, line: str, place: str) -> None:
        if kind == "vars":
            self.group_variables[group] |= _parse_variables([line], place)
        elif kind == "children":
            child = line.split(maxsplit=1)[0]
            self._children[group].append(child)
            self._parents[child].append(group)
        elif kind == "hosts":
            pattern, *words = shlex.split(line, comments=True)
            if found := _WITH_PORT.fullmatch(pattern):
                pattern, words = found[1] or found[2], [f"ansible_port={int(found[3])}", *words]
            hosts, variables = _expand(pattern, self._room), _parse_variables(words, place)
            self._room -= len(hosts)
            self._hosts[group] += hosts
            for host in hosts:
                self.host_variables.setdefault(host, {}).update(variables)
                self.host_places.setdefault(host, place)
                self._groups[host].append(group)


def _list_reachable(groups: Iterable[str], edges: Mapping[str, list[str]]) -> list[str]:
    found = list(dict.fromkeys(groups))
    for group in found:
        found.extend(other for other in edges.get(group, ()) if other not in found)
    return found


def _parse_variables(words: Iterable[str], place: str) -> Variables:
    pairs = (word.partition("=") for word in words)
    return {
        key.strip().replace("ansible_ssh_", "ansible_"): InventoryValue(_parse_value(value.strip()), place)
        for key, _, value in pairs
    }


def _parse_value(text: str) -> str:
    """A value that is a Python literal loses its quotes, and a comment after it."""
    with contextlib.suppress(ValueError, SyntaxError, TypeError, RecursionError, MemoryError):
        with warnings.catch_warnings(action="ignore"):
            value = ast.literal_eval(text)
        if isinstance(value, str | int):
            return str(value)
    return text.strip("\"'")


def _expand(pattern: str, room: int) -> list[str]:
    """Return the hosts of a pattern like ``rack[a:c]-[01:09:2]``. Raises ValueError."""
    hosts, rest = [""], pattern
    while found := _RANGE.search(rest):
        first, last, step = found[1] or "0", found[2], int(found[3] or 1)
        is_numeric, letters = (first + last).isdecimal(), string.ascii_letters
        if not step or not (is_numeric or {first, last} <= set(letters)):
            raise ValueError("a range must have the form [1:9], [a:f] or [1:9:2]")
        start, end = (int(one) if is_numeric else letters.index(one) for one in (first, last))
        numbers = range(start, end + 1, step)
        if len(hosts) * len(numbers) > room:
            raise ValueError(f"there are more than {_MAX_HOSTS} hosts")
        items = [f"{number:0{len(first)}}" if is_numeric else letters[number] for number in numbers]
        hosts = [host + rest[: found.start()] + item for host in hosts for item in items]
        rest = rest[found.end() :]
    return [host + rest for host in hosts]
