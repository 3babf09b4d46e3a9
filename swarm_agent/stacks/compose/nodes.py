"""YAML as a tree in which every value knows where it was written."""

from __future__ import annotations

import math
import re
from collections.abc import Iterator
from decimal import Decimal
from typing import Any, NamedTuple

import yaml

from swarm_agent.stacks.compose.budget import MAX_BYTES, MAX_DEPTH, ExpansionBudget, count_bytes

Scalar = str | int | float | bool | None
MAX_DIGITS = 3500  # also in hex, within the 4300 decimal digits that Python converts
MAX_TAG_DIRECTIVES = 100  # libyaml compares each with all others, and blocks every thread meanwhile
_TAG_DIRECTIVE = re.compile(r"%(?<=[\n\r\x85\u2028\u2029]%)TAG[ \t]")
_DIGITS_PER_VALUE = 32  # printing a long integer is slow
_DOCUMENT_VALUES = 16  # each document is merged on its own

# libyaml's parser delivers events without recursion, so that no document can exhaust the stack
_LOADER: Any = getattr(yaml, "CSafeLoader", yaml.SafeLoader)
# PyYAML's own scanner passes an escape beyond Unicode to chr().
YAML_ERRORS = (yaml.YAMLError, RecursionError, ValueError, OverflowError)
_WORDS: dict[str, Scalar] = {
    **dict.fromkeys(("", "~", "null", "Null", "NULL")),
    **dict.fromkeys(("true", "True", "TRUE"), True),
    **dict.fromkeys(("false", "False", "FALSE"), False),
}
_INTEGER = re.compile(r"([-+]?)(?:0b([01_]+)|0o?([0-7_]+)|0x([0-9a-fA-F_]+)|(0|[1-9][0-9_]*))")
_FLOAT = re.compile(r"[-+]?(?:\.[0-9]+|[0-9]+(?:\.[0-9]*)?)(?:[eE][-+]?[0-9]+)?")


class Place(NamedTuple):
    file: str
    line: int  # from 1

    def __str__(self) -> str:
        return f"{self.file}:{self.line}"


class ComposeError(ValueError):
    """What is wrong with one place in a file."""

    def __init__(self, place: Place, message: str) -> None:
        super().__init__(f"{place}: {message}")
        self.place = place
        self.message = message


class YamlNode(NamedTuple):
    """``place``: of the key, if the value belongs to one. ``written``: a number or truth value as it stands in the file."""

    value: dict[str, YamlNode] | list[YamlNode] | Scalar
    place: Place
    tag: str = ""  # "!reset" or "!override"
    written: str = ""

    @property
    def mapping(self) -> dict[str, YamlNode]:
        return self.value if isinstance(self.value, dict) else {}

    @property
    def sequence(self) -> list[YamlNode]:
        return self.value if isinstance(self.value, list) else []

    def get(self, key: str) -> YamlNode:
        """Return a field, or a node without a value."""
        return self.mapping.get(key) or YamlNode(None, self.place)

    def put(self, keys: tuple[str, ...], node: YamlNode) -> YamlNode:
        """Return a copy with the node at these nested keys. Anchors share nodes, so none is changed."""
        inner = self.get(keys[0]).put(keys[1:], node) if keys[1:] else node
        return self._replace(value={**self.mapping, keys[0]: inner})


def parse_documents(text: str, file: str, budget: ExpansionBudget) -> list[YamlNode]:
    """All documents of a file.

    Raises:
        ComposeError: the text is not YAML, or nests too deeply.
    """
    if len(_TAG_DIRECTIVE.findall(text)) > MAX_TAG_DIRECTIVES:
        raise ComposeError(Place(file, 1), f"the file has more than {MAX_TAG_DIRECTIVES} %TAG directives")
    try:
        _measure(file, yaml.parse(text, Loader=_LOADER), budget)
        return list(_Builder(file, yaml.parse(text, Loader=_LOADER)).documents())
    except ComposeError:
        raise
    except yaml.MarkedYAMLError as err:
        mark = err.problem_mark or err.context_mark
        problem = " ".join(filter(None, (err.context, err.problem)))
        if mark and text[mark.index : mark.index + 1] == "\t":
            problem = "indent with spaces, not tabs"
        raise ComposeError(Place(file, mark.line + 1 if mark else 1), f"not valid YAML: {problem}") from err
    except YAML_ERRORS as err:
        raise ComposeError(Place(file, 1), f"not valid YAML: {err}") from err


def list_top_level_texts(content: bytes | str, key: str) -> Iterator[str]:
    """Yield the scalars at a top-level key of each valid document, without building a tree.

    Raises:
        YAML_ERRORS: the rest is not YAML, or nests too deeply.
    """
    anchors: dict[str, str | None] = {}
    items: list[str | None] = []  # the root's keys and values in turn; None for a collection
    depth, is_mapping = 0, False
    for event in yaml.parse(content, Loader=_LOADER):
        if isinstance(event, yaml.NodeEvent):
            text = event.value if isinstance(event, yaml.ScalarEvent) else None
            if event.anchor and isinstance(event, yaml.AliasEvent):
                text = anchors.get(event.anchor)
            elif event.anchor:
                anchors[event.anchor] = text
            if depth == 0:
                anchors, items, is_mapping = {}, [], isinstance(event, yaml.MappingStartEvent)
            elif depth == 1:
                items.append(text)
            depth += isinstance(event, yaml.CollectionStartEvent)
            if depth > MAX_DEPTH:  # libyaml's time grows with the square of the depth
                raise RecursionError
        elif isinstance(event, yaml.CollectionEndEvent):
            depth -= 1
        elif isinstance(event, yaml.DocumentEndEvent) and is_mapping:
            pairs = zip(items[::2], items[1::2], strict=True)
            yield from (value for name, value in pairs if name == key and value is not None)


def _measure(file: str, events: Iterator[Any], budget: ExpansionBudget) -> None:
    """Charge a file's expanded size and check its depth, at a fraction of the cost of building the tree."""
    anchors: dict[str, tuple[int, int, int]] = {}  # values, bytes and height
    parents: list[tuple[str | None, int, int, int]] = []  # anchor, and the counters before the collection
    values = size = deepest = 0
    values_left, size_left = budget.max_values - budget.values, MAX_BYTES - budget.bytes
    for event in events:
        kind = type(event)
        if kind is yaml.ScalarEvent:
            text = event.value
            extra = len(text) // _DIGITS_PER_VALUE
            count = 1 + extra if extra and _INTEGER.fullmatch(text) else 1
            added = (count, count_bytes(text) + len(event.tag or ""), 0)
            if event.anchor:
                anchors[event.anchor] = added
        elif kind is yaml.AliasEvent:
            added = anchors.get(event.anchor, (1, 0, 0))
        elif kind in (yaml.SequenceStartEvent, yaml.MappingStartEvent):
            parents.append((event.anchor, values, size, deepest))
            added, deepest = (1, len(event.tag or ""), -1), 0
        elif kind in (yaml.SequenceEndEvent, yaml.MappingEndEvent):
            anchor, values_before, size_before, outer = parents.pop()
            if anchor:
                anchors[anchor] = (values - values_before, size - size_before, deepest - len(parents))
            deepest = max(deepest, outer)
            continue
        elif kind is yaml.DocumentStartEvent:
            added = (_DOCUMENT_VALUES, 0, 0)
        else:
            continue
        values, size, deepest = values + added[0], size + added[1], max(deepest, len(parents) + added[2])
        if values > values_left or size > size_left or deepest > MAX_DEPTH:
            break
    place = Place(file, event.start_mark.line + 1)
    budget.charge(place, values, size)
    if deepest > MAX_DEPTH:
        raise ComposeError(place, f"values are nested more than {MAX_DEPTH} deep")


class _Builder:
    """For events that ``_measure`` has accepted."""

    def __init__(self, file: str, events: Iterator[Any]) -> None:
        self._file = file
        self._events = events
        self._anchors: dict[str, YamlNode] = {}

    def documents(self) -> Iterator[YamlNode]:
        for event in self._events:
            if isinstance(event, yaml.DocumentStartEvent):
                self._anchors = {}
                yield self._node(next(self._events))

    def _node(self, event: Any) -> YamlNode:
        place = Place(self._file, event.start_mark.line + 1)
        if isinstance(event, yaml.AliasEvent):
            if event.anchor not in self._anchors:
                # Without the name: it may be a password that begins with *.
                raise ComposeError(
                    place,
                    "this YAML alias has no anchor. If you mean text that begins with *, put it in quotes",
                )
            return self._anchors[event.anchor]
        tag = event.tag if event.tag in ("!reset", "!override") else ""
        if isinstance(event, yaml.ScalarEvent):
            plain = event.implicit[0] or (tag and not event.value and not event.style)
            if plain and _is_too_long(event.value):
                raise ComposeError(place, f"a number has more than {MAX_DIGITS} digits: quote it")
            value = unquoted_value(event.value) if plain else event.value
            written = event.value if plain and not isinstance(value, str) else ""
            node = YamlNode(value, place, tag, written)
        elif isinstance(event, yaml.SequenceStartEvent):
            node = YamlNode(list(self._sequence()), place, tag)
        else:
            node = YamlNode(self._mapping(), place, tag)
        if event.anchor:
            self._anchors[event.anchor] = node
        return node

    def _sequence(self) -> Iterator[YamlNode]:
        while not isinstance(event := next(self._events), yaml.SequenceEndEvent):
            yield self._node(event)

    def _mapping(self) -> dict[str, YamlNode]:
        own: dict[str, YamlNode] = {}
        merged: dict[str, YamlNode] = {}
        while not isinstance(event := next(self._events), yaml.MappingEndEvent):
            key = self._node(event)
            value = self._node(next(self._events))
            if key.value == "<<":
                for source in [value] if isinstance(value.value, dict) else value.sequence:
                    merged |= {k: v for k, v in source.mapping.items() if k not in merged}
                continue
            if isinstance(key.value, dict | list):
                raise ComposeError(key.place, "a key must be a plain string")
            name = key.written or str(key.value)
            if name in own:
                raise ComposeError(key.place, f"{name} is already defined in line {own[name].place.line}")
            own[name] = value._replace(place=key.place)
        return {**{k: v for k, v in merged.items() if k not in own}, **own}


def charge_tree(budget: ExpansionBudget, node: YamlNode, place: Place) -> None:
    """Count one more use of a value."""
    text = node.value if isinstance(node.value, str) else "".join(node.mapping)
    budget.charge(place, 1 + len(node.written) // _DIGITS_PER_VALUE, count_bytes(text))
    for part in (*node.mapping.values(), *node.sequence):
        charge_tree(budget, part, place)


def refuse_nul(node: YamlNode, path: str = "") -> None:
    """Raise ComposeError for a NUL, which no path, name or argument can have. A config's content can."""
    for key, part in (*node.mapping.items(), *enumerate(node.sequence)):
        inner = f"{path}.{key!s:.100}".removeprefix(".").replace("\0", "\\0")
        if "\0" in str(key) or (isinstance(part.value, str) and "\0" in part.value and key != "content"):
            raise ComposeError(part.place, f"{inner} must not contain a NUL character")
        if isinstance(part.value, dict | list):
            refuse_nul(part, inner)


def _is_too_long(text: str) -> bool:
    return len(text) > MAX_DIGITS and _INTEGER.fullmatch(text) is not None


def unquoted_value(text: str) -> Scalar:
    """The value of a scalar without quotes, as Docker's own parser sees it: 0440 is octal, and ``yes`` is a word."""
    if text in _WORDS:
        return _WORDS[text]
    if _is_too_long(text):
        return math.inf
    match = _INTEGER.fullmatch(text)
    if match is not None:
        for digits, base in zip(match.groups()[1:], (2, 8, 16, 10), strict=True):
            if digits is not None and digits.strip("_"):
                return int(match[1] + digits.replace("_", ""), base)
    if _FLOAT.fullmatch(text) and math.isfinite(number := float(text)):
        return number
    return text


def scalar_text(value: Scalar) -> str:
    """The text of a value where text is expected, such as in an environment: as Go prints it."""
    if value is None:
        return ""
    if isinstance(value, bool):
        return str(value).lower()
    if isinstance(value, float):
        return _go_float(value)
    return str(value)


def _go_float(value: float) -> str:
    """With an exponent only below 0.0001 and from 1e21 on."""
    if value and not 1e-4 <= abs(value) < 1e21:
        digits, _, exponent = repr(value).partition("e")
        return f"{digits.removesuffix('.0')}e{int(exponent):+03d}"
    text = format(Decimal(repr(value)), "f")
    return text.rstrip("0").rstrip(".") if "." in text else text
