"""Reads query parameters."""

from __future__ import annotations

import re

from swarm_agent.core.http.server import HttpError, Request
from swarm_agent.core.objects.ids import is_id

_DIGITS = re.compile(r"[0-9]+")
# Docker reads the last five as true, but force=off must not force anything.
_FALSE = ("", "0", "no", "false", "none", "f", "n", "off", "null", "undefined")


def flag(request: Request, name: str) -> bool:
    """Return whether a parameter is set. As in Docker, each value counts that is not a word for false."""
    return request.query.get(name, "").strip().lower() not in _FALSE


def given_id(request: Request) -> str:
    """The ``id`` parameter of a create call, by which an import from another swarm keeps an object's id; "" for a new one. Docker's clients never
    send it."""
    text = request.query.get("id", "")
    if text and not is_id(text):
        raise HttpError(400, f"invalid id '{text[:40]}': an id has 25 digits and lower-case letters")
    return text


def list_replaced(request: Request) -> tuple[str, ...]:
    """Return the ``replace`` parameter: the ids of services that are removed in the same write."""
    ids = tuple(dict.fromkeys(filter(None, request.query.get("replace", "").split(","))))
    if not all(map(is_id, ids)):
        raise HttpError(400, "the parameter replace must list full service ids, separated by commas")
    return ids


def version_of(request: Request, word: str) -> int:
    """The ``version`` query parameter of an update."""
    text = request.query.get("version", "")
    problem = "" if _DIGITS.fullmatch(text) else "invalid syntax"
    if not problem and (len(text) > 20 or int(text) >= 1 << 64):
        problem = "value out of range"
    if problem:
        text = text[:40]
        raise HttpError(
            400, f"invalid {word} version '{text}': strconv.ParseUint: parsing \"{text}\": {problem}"
        )
    return int(text)
