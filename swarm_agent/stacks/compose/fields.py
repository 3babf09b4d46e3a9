"""Typed access to the fields of a mapping. What is wrong is noted with its place, and reading goes on, so that a user sees all faults at once."""

from __future__ import annotations

import difflib
import re
from collections.abc import Callable, Iterable, Sequence
from typing import TypeVar

from swarm_agent.core.objects.command_words import split_command
from swarm_agent.core.objects.errors import Conflict
from swarm_agent.shared.durations import parse_duration
from swarm_agent.shared.sizes import parse_size
from swarm_agent.stacks.compose.budget import count_bytes
from swarm_agent.stacks.compose.nodes import Place, Scalar, YamlNode, scalar_text
from swarm_agent.stacks.compose.sources import Reading, Remark

T = TypeVar("T")
_TRUE = ("y", "yes", "true", "on", "1")
_FALSE = ("n", "no", "false", "off", "0")


class ComposeFields:
    """Methods return None for a field that is absent, ``null`` or wrong. Every field has to be read or refused before :meth:`finish`."""

    def __init__(self, reading: Reading, node: YamlNode, path: str) -> None:
        self.reading = reading
        reading.output.charge(node.place, 1, len(path))
        self.path = path
        self.place = node.place
        self._known: dict[str, None] = {}
        if not isinstance(node.value, dict) and node.value is not None:
            self.reading.error(node.place, path, "must be a mapping")
        self._nodes = node.mapping

    def __contains__(self, key: str) -> bool:
        return self._node(key) is not None

    def _node(self, key: str) -> YamlNode | None:
        self._known[key] = None
        node = self._nodes.get(key)
        return None if node is None or node.value is None else node

    def is_mapping(self, key: str) -> bool:
        node = self._node(key)
        return node is not None and isinstance(node.value, dict)

    def place_of(self, key: str) -> Place:
        node = self._nodes.get(key)
        return node.place if node is not None else self.place

    def locate(self, candidates: Iterable[Sequence[str]]) -> tuple[Place, str]:
        """Return the place and path of the first of these nested fields that exists, or else its own."""
        for keys in candidates:
            node: YamlNode | None = YamlNode(self._nodes, self.place)
            for key in keys:
                node = None if node is None else node.mapping.get(key)
            if node is not None:
                return node.place, self._path(".".join(keys))
        return self.place, self.path

    def error(self, key: str, text: str, *conflicts: Conflict) -> None:
        self.reading.error(self.place_of(key), self._path(key), text, *conflicts)

    def warn(self, key: str, text: str) -> None:
        self.reading.warn(self.place_of(key), self._path(key), text)

    def note(self, key: str, text: str, mounts: tuple[str, ...] = ()) -> None:
        """Add advice, which unlike a warning does not fail ``--strict``."""
        self.reading.notes[Remark(*self.place_of(key), self._path(key), text, mounts=mounts)] = None

    def _path(self, key: str) -> str:
        return ".".join(filter(None, (self.path, key)))

    def ignore(self, **reasons: str) -> None:
        """Fields that have no effect on a swarm, and why, or what to write instead."""
        for key, why in reasons.items():
            if key in self:
                text = f"has no effect on a swarm: {why}"
                self.reading.warnings[Remark(*self.place_of(key), self._path(key), text, is_ignored=True)] = (
                    None
                )

    def others(self) -> list[str]:
        """The fields that nobody has asked for, but for those that are meant for other tools."""
        return [key for key in self._nodes if key not in self._known and not key.startswith("x-")]

    def finish(self) -> None:
        """Report each unread field as an error, except ``x-`` fields, which are recorded as ignored."""
        for key, node in self._nodes.items():
            if key.startswith("x-") and key not in self._known:
                self.reading.ignored_extensions.setdefault((node.place, key), self.path)
        for key in self.others():
            close = difflib.get_close_matches(key[:100], self._known, n=1)
            self.error(key, f"there is no such field{f'; did you mean {close[0]}' if close else ''}")

    # --- values --------------------------------------------------------------------------------------------------------------
    def _read(self, key: str, parse: Callable[[Scalar], T]) -> T | None:
        node = self._node(key)
        if node is None:
            return None
        return self._parsed(node, self._path(key), parse)

    def _parsed(self, node: YamlNode, path: str, parse: Callable[[Scalar], T]) -> T | None:
        if isinstance(node.value, dict | list):
            self.reading.error(node.place, path, "must be a single value")
            return None
        self.reading.output.charge(node.place, 0, len(path) + count_bytes(str(node.value)))
        try:
            return parse(node.value)
        except ValueError as err:
            self.reading.error(node.place, path, str(err))
            return None

    def text(self, key: str) -> str | None:
        return self._read(key, scalar_text)

    def truth(self, key: str) -> bool | None:
        return self._read(key, _truth)

    def whole(self, key: str) -> int | None:
        return self._read(key, _whole)

    def number(self, key: str) -> float | None:
        return self._read(key, _number)

    def mode(self, key: str) -> int | None:
        """The mode of a file: octal, with or without quotes."""
        return self._read(key, lambda value: parse_mode(value) if isinstance(value, str) else _whole(value))

    def duration(self, key: str) -> int | None:
        """Nanoseconds."""
        return self._read(key, lambda value: parse_duration(scalar_text(value)))

    def size(self, key: str) -> int | None:
        """Bytes."""
        return self._read(key, lambda value: parse_size(scalar_text(value)))

    def nano_cpus(self, key: str) -> int | None:
        cpus = self.number(key)
        return None if cpus is None else round(cpus * 1e9)

    def texts(self, key: str) -> tuple[str, ...] | None:
        """A list of texts, or a single one."""
        node = self._node(key)
        if node is None:
            return None
        if isinstance(node.value, dict):
            self.error(key, "must be a list")
            return None
        items = node.value if isinstance(node.value, list) else [node]
        found = [self._parsed(item, f"{self._path(key)}[{i}]", scalar_text) for i, item in enumerate(items)]
        return tuple(text for text in found if text is not None)

    def words(self, key: str) -> tuple[str, ...] | None:
        """A command: a list of words, or a line that is split like a shell does (but no shell runs it)."""
        node = self._node(key)
        if node is None or isinstance(node.value, list):
            return self.texts(key)
        if isinstance(node.value, str):
            self.reading.output.charge(node.place, sum(map(node.value.count, " \t\r\n'\"\\")))
        return self._read(key, lambda value: split_command(scalar_text(value)))

    def pairs(self, key: str) -> dict[str, str | None] | None:
        """Texts by name; None for a name without a value."""
        node = self._node(key)
        if node is None:
            return None
        if not isinstance(node.value, dict):
            self.error(key, "must be a mapping")
            return None
        self.reading.output.charge(node.place, len(node.value), sum(map(len, node.value)))
        out: dict[str, str | None] = {}
        for name, part in node.value.items():
            path = f"{self._path(key)}.{name}"
            out[name] = None if part.value is None else self._parsed(part, path, scalar_text)
            if part.value is not None and part.written and out[name] != part.written:
                self.reading.warn(
                    part.place,
                    path,
                    "YAML reads this value as a number or boolean and changes its spelling: put it in quotes",
                )
        return out

    def lists(self, key: str) -> dict[str, tuple[str, ...]]:
        """Lists of texts by name."""
        entry = self.fields(key)
        return {} if entry is None else {name: entry.texts(name) or () for name in entry._nodes}

    def labels(self, key: str) -> dict[str, str] | None:
        found = self.pairs(key)
        return None if found is None else {name: value or "" for name, value in found.items()}

    # --- mappings ------------------------------------------------------------------------------------------------------------
    def fields(self, key: str) -> ComposeFields | None:
        node = self._node(key)
        return None if node is None else ComposeFields(self.reading, node, self._path(key))

    def nothing(self, key: str) -> ComposeFields:
        """A mapping without fields, where ``key`` is absent."""
        return ComposeFields(self.reading, YamlNode(None, self.place_of(key)), self._path(key))

    def entries(self, key: str) -> dict[str, ComposeFields]:
        """The mappings in a mapping, by name. One without any field is empty."""
        node = self._node(key)
        if node is None:
            return {}
        if not isinstance(node.value, dict):
            self.error(key, "must be a mapping")
            return {}
        return {
            name: ComposeFields(self.reading, part, f"{self._path(key)}.{name}")
            for name, part in node.value.items()
        }

    def list_mixed(self, key: str) -> list[ComposeFields | str]:
        """The mappings and texts in a list, or a single one."""
        node, path = self._node(key), self._path(key)
        if node is None:
            return []
        return [
            ComposeFields(self.reading, part, f"{path}[{i}]")
            if isinstance(part.value, dict)
            else self._parsed(part, f"{path}[{i}]", str) or ""
            for i, part in enumerate(node.value if isinstance(node.value, list) else [node])
        ]

    def items(self, key: str) -> list[ComposeFields]:
        """The mappings in a list."""
        node = self._node(key)
        if node is None:
            return []
        if not isinstance(node.value, list):
            self.error(key, "must be a list")
            return []
        return [
            ComposeFields(self.reading, part, f"{self._path(key)}[{i}]") for i, part in enumerate(node.value)
        ]


def _truth(value: Scalar) -> bool:
    text = scalar_text(value).lower()
    if text not in (*_TRUE, *_FALSE):
        raise ValueError(f"{text!r} is neither true nor false")
    return text in _TRUE


def _whole(value: Scalar) -> int:
    text = scalar_text(value)
    if not re.fullmatch(r"[-+]?\d{1,18}", text):
        raise ValueError(f"{text!r} is not a whole number")
    return int(text)


def _number(value: Scalar) -> float:
    text = scalar_text(value)
    if not re.fullmatch(r"[-+]?(\d{1,18}(\.\d*)?|\.\d+)", text):
        raise ValueError(f"{text!r} is not a number")
    return float(text)


def parse_mode(text: str) -> int:
    """The mode of a file. Raises ValueError."""
    if not re.fullmatch(r"(0o)?[0-7]{1,6}", text):
        raise ValueError(f"{text!r} is not a mode: write it in octal digits, like 1777")
    return int(text, 8)
