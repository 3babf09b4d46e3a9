"""The ``filters`` query parameter, in both forms that clients send, and how Docker matches with it."""

from __future__ import annotations

from bisect import bisect
from collections.abc import Callable, Iterable, Mapping
from typing import TypeVar

import msgspec

from swarm_agent.core.http.server import HttpError
from swarm_agent.core.objects.errors import UNDECODABLE

T = TypeVar("T")
Filters = dict[str, list[str]]
RowFilter = Callable[[Iterable[str]], Callable[[T], bool]]
"""Turns the values of one key into a test of a row. A test costs no more for many values than for a few."""


def parse_filters(text: str, known: Iterable[str]) -> Filters:
    """``{"name":["a"]}`` or ``{"name":{"a":true}}``. Raises HttpError 400 for other forms and for unknown keys."""
    if text.strip() in ("", "null"):
        return {}
    try:
        raw = msgspec.json.decode(text)
    except UNDECODABLE as err:
        raise HttpError(400, f"invalid filter: {err}") from err
    if not isinstance(raw, dict):
        raise HttpError(400, "invalid filter: not an object")
    out: Filters = {}
    for key, values in raw.items():
        if key not in known:
            raise HttpError(400, f"invalid filter '{key}'")
        if isinstance(values, dict):
            out[key] = [v for v, wanted in values.items() if wanted]
        elif isinstance(values, list | None):
            out[key] = [str(v) for v in values or ()]
        else:
            raise HttpError(400, f"invalid filter '{key}': not a list")
    return out


def keep(rows: Iterable[T], filters: Filters, known: Mapping[str, RowFilter[T]]) -> list[T]:
    """Return the rows that pass the filter of each key that has values."""
    for key, values in filters.items():
        if values:
            rows = filter(known[key](values), rows)
    return list(rows)


def by_value(read: Callable[[T], str], spell: Callable[[str], str] = str) -> RowFilter[T]:
    """Return a filter for rows whose field equals any value. ``spell`` normalises the values."""

    def build(values: Iterable[str]) -> Callable[[T], bool]:
        wanted = set(map(spell, values))
        return lambda row: read(row) in wanted

    return build


def by_prefix(read: Callable[[T], str], spell: Callable[[str], str] = str) -> RowFilter[T]:
    """Return a filter for rows whose field begins with any value. ``spell`` normalises the values."""

    def build(values: Iterable[str]) -> Callable[[T], bool]:
        prefixes: list[str] = []  # none begins with another, so only a text's predecessor can be its prefix
        for value in sorted(map(spell, values)):
            if not prefixes or not value.startswith(prefixes[-1]):
                prefixes.append(value)
        return lambda row: (text := read(row)).startswith(prefixes[bisect(prefixes, text) - 1])

    return build


def label_matches(labels: Mapping[str, str], wanted: str) -> bool:
    """``key`` and ``key=`` match if there is such a label, ``key=value`` only if it has this value."""
    key, _, value = wanted.partition("=")
    return key in labels and (not value or labels[key] == value)


def by_labels(
    read: Callable[[T], Mapping[str, str]], matches: Callable[[Mapping[str, str], str], bool] = label_matches
) -> RowFilter[T]:
    """Return a filter for rows whose labels match all values."""

    def build(values: Iterable[str]) -> Callable[[T], bool]:
        wanted = set(values)  # each label matches at most three different values
        return lambda row: all(matches(read(row), value) for value in wanted)

    return build


def one_of(value: str, allowed: Iterable[str], word: str) -> None:
    """Raise for a filter value that is not allowed, with status 500 as Docker does."""
    if value not in allowed:
        raise HttpError(500, f"Invalid {word} filter: '{value}'")
