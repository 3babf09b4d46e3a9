"""Identifiers of cluster objects: 25 characters of ``[0-9a-z]``, about 129 bits."""

from __future__ import annotations

import re
from typing import Protocol

_DIGITS = "0123456789abcdefghijklmnopqrstuvwxyz"
_PAIRS = tuple(a + b for a in _DIGITS for b in _DIGITS)
_ID = re.compile(r"[0-9a-z]{25}")
MIN_PREFIX = 8  # of an id; a shorter word, such as "db", may begin one by chance


class RandomBits(Protocol):
    """A source of random bits: ``random.Random`` or ``random.SystemRandom``."""

    def getrandbits(self, k: int, /) -> int: ...


def base36(number: int, width: int) -> str:
    """``number`` in base 36, left-padded with zeros to ``width`` characters."""
    text = ""
    while number:
        number, four = divmod(number, 36**4)
        text = _PAIRS[four // 36**2] + _PAIRS[four % 36**2] + text
    return text.lstrip("0").rjust(width, "0")


def new_id(rng: RandomBits) -> str:
    """A new id: 17 random bytes with the top bit set, in base 36, characters 1 to 25."""
    return base36(rng.getrandbits(136) | (1 << 135), 27)[1:26]


def is_id(text: str) -> bool:
    return _ID.fullmatch(text) is not None
