"""Matches names against a client's regular expressions, without backtracking.

1. A name matches if it contains the pattern as text.
2. A pattern of up to ``MAX_LENGTH`` characters is also an expression if it consists only of characters,
   escapes, ``.``, classes, repetitions of these, anchors, ``|``, plain or optional groups, and a leading
   ``(?i)``. Docker likewise skips an invalid expression.

An expression is read once, for all names. Each bit of an integer is a position in the joined names, and each
token maps the positions that were reached to the next ones.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
import string
from collections.abc import Iterable
from itertools import accumulate

MAX_LENGTH = 1000

_PLAIN = re.compile(r"[\w-]*")
_ESCAPE = r"\\(?:x[0-9a-fA-F]{2}|u[0-9a-fA-F]{4}|0[0-7]{0,2}|[1-7][0-7]{1,2}|[afnrtv]|[^0-9A-Za-z])"
_CATEGORY = r"\\[dDsSwW]"
_MEMBER = rf"(?:{_ESCAPE}|[^\\])"
_CLASS_ITEM = re.compile(rf"({_CATEGORY})|({_MEMBER})(?:-({_MEMBER}))?|(.)", re.DOTALL)
_COUNT = r"\{(?=[0-9,])(?P<least>[0-9]*)(?P<most>,[0-9]*)?\}"
_TOKEN = re.compile(
    rf"""(?P<anchor>[$^]|\\[AbBzZ])
    |(?P<open>\((?:\?:)?)
    |(?P<close>\)(?:\?[?+]?)?)
    |(?P<bar>\|)
    |(?:\[(?P<negated>\^?+)(?P<members>(?:\\.|[^\\])(?:\\.|[^\\\]])*+)\]
        |(?P<single>{_CATEGORY}|{_ESCAPE}|(?!\{{(?:[0-9]+,?|,)[0-9]*\}})[^\\\[*+?])
    )(?:(?:(?P<sign>[*+?])|{_COUNT})[?+]?)?
    |(?P<other>.)""",
    re.VERBOSE | re.DOTALL,
)
_CATEGORIES = {"d": string.digits, "s": " \t\n\f\r", "w": string.ascii_letters + string.digits + "_"}
_SIGNS = {"*": (0, MAX_LENGTH), "+": (1, MAX_LENGTH), "?": (0, 1)}
_CONTROLS = dict(zip("afnrtv", "\a\f\n\r\t\v", strict=True))
_OTHER_CASES = {"i": "\u0130\u0131", "k": "\u212a", "s": "\u017f"}  # of ASCII letters in Unicode


class _NotAnExpression(ValueError):
    """The pattern is invalid, or contains something that is not listed."""


async def find_matching(names: Iterable[str], patterns: Iterable[str]) -> set[str]:
    """Return the names that match any pattern. Other work of the event loop is done between two patterns."""
    listed, found = list(names), set[str]()
    joined, reached = None, 0
    for index, pattern in enumerate(dict.fromkeys(patterns)):
        if index:
            await asyncio.sleep(0)
        found.update(name for name in listed if pattern in name)
        if len(pattern) <= MAX_LENGTH and not _PLAIN.fullmatch(pattern):
            joined = joined or _JoinedNames(listed)
            with contextlib.suppress(_NotAnExpression):
                reached |= joined.find_expression(pattern)
    return found | joined.list_names(reached) if joined else found


class _JoinedNames:
    """Bit N stands for the position before character N. After each name comes one unused character."""

    def __init__(self, names: list[str]) -> None:
        self._names = names
        self._longest = max(map(len, names), default=0)
        backwards = "".join(f"{name}\0" for name in names)[::-1]
        zeros = dict.fromkeys(map(ord, backwards), "0")
        self._before = {chr(code): int(backwards.translate(zeros | {code: "1"}), 2) for code in zeros}
        self._all = (1 << len(backwards)) - 1
        ends = self._before.pop("\0", 0)
        starts = (ends << 1 | 1) & self._all
        words = self._locate(_CATEGORIES["w"])
        borders = words ^ words << 1
        self._inside = self._all ^ ends
        self._anchors = {"^": starts, "A": starts, "b": borders, "B": self._all ^ borders}
        self._anchors |= dict.fromkeys("$zZ", ends)

    def list_names(self, positions: int) -> set[str]:
        bits = f"{positions:b}"[::-1]
        starts = accumulate((len(name) + 1 for name in self._names), initial=0)
        pairs = zip(self._names, starts, strict=False)
        return {name for name, start in pairs if "1" in bits[start : start + len(name) + 1]}

    def find_expression(self, pattern: str) -> int:
        """Return the positions at which a match ends."""
        any_case = pattern.startswith("(?i)")
        while pattern.startswith("(?i)"):
            pattern = pattern.removeprefix("(?i)")
        # Where the innermost open group began, and where its earlier alternatives ended.
        reached, entry, ended = self._all, self._all, 0
        outer: list[tuple[int, int]] = []
        for token in _TOKEN.finditer(pattern):
            if token["anchor"]:
                reached &= self._anchors[token[0][-1]]
            elif token["open"]:
                outer.append((entry, ended))
                entry, ended = reached, 0
            elif token["bar"]:
                reached, ended = entry, ended | reached
            elif token["close"] and outer:
                reached |= ended | (entry if "?" in token[0] else 0)
                entry, ended = outer.pop()
            elif token["single"] or token["members"]:
                reached = self._repeat(reached, self._select(token, any_case=any_case), *_read_count(token))
            else:
                raise _NotAnExpression
        if outer:
            raise _NotAnExpression
        return reached | ended

    def _repeat(self, reached: int, allowed: int, least: int, most: int) -> int:
        for _ in range(min(least, self._longest + 1)):
            reached = (reached & allowed) << 1
        if most - least >= self._longest:  # the carry of an addition crosses each run of allowed characters
            return reached | ((reached & allowed) + allowed) ^ allowed
        for _ in range(most - least):
            reached |= (reached & allowed) << 1
        return reached

    def _select(self, token: re.Match[str], *, any_case: bool) -> int:
        """Return the positions before the characters that a class or a single character allows."""
        if token["single"] == ".":
            return self._inside
        allowed = 0
        for category, first, last, other in _CLASS_ITEM.findall(token["single"] or token["members"]):
            if category:
                listed = self._locate(_CATEGORIES[category[1].lower()])
                allowed |= listed if category.islower() else self._inside ^ listed
            elif other or (low := _unescape(first)) > (high := _unescape(last or first)):
                raise _NotAnExpression
            elif any_case:
                allowed |= self._locate(c for c in self._before if _has_case_between(c, low, high))
            else:
                allowed |= self._locate(c for c in self._before if low <= c <= high)
        return self._inside ^ allowed if token["negated"] else allowed

    def _locate(self, characters: Iterable[str]) -> int:
        positions = 0
        for character in characters:
            positions |= self._before.get(character, 0)
        return positions


def _has_case_between(character: str, low: str, high: str) -> bool:
    lower = character.lower()
    return any(low <= one <= high for one in (lower, character.upper(), *_OTHER_CASES.get(lower, "")))


def _unescape(text: str) -> str:
    if len(text) == 1:
        return text
    if text[1] in "xu":
        return chr(int(text.lstrip("\\xu"), 16))
    return chr(int(text[1:], 8)) if text[1] in string.octdigits else _CONTROLS.get(text[1], text[1])


def _read_count(token: re.Match[str]) -> tuple[int, int]:
    """Return how often a token's character occurs at least and at most."""
    if token["least"] is None:
        return _SIGNS.get(token["sign"], (1, 1))
    least = int(token["least"] or 0)
    most = int(token["most"][1:] or least + MAX_LENGTH) if token["most"] else least
    if most < least:
        raise _NotAnExpression
    return least, most
