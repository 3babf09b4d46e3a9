# SPDX-License-Identifier: Apache-2.0
"""Parse sizes as Docker does, in powers of 1024."""

from __future__ import annotations

import re
from collections.abc import Callable

_SIZE = re.compile(r"(\d{1,20}(?:\.\d+)?) ?([kmgtp]?)i?b?", re.IGNORECASE)


def parse_size(text: str, to_whole: Callable[[float], int] = int) -> int:
    """Return the bytes of ``512M`` or ``2g``. Raises ValueError.

    ``to_whole`` disposes of a fraction of a byte. Specs store the result, so a change would replace tasks.
    """
    match = _SIZE.fullmatch(text)
    if match is None:
        raise ValueError(f"{text!r} is not a size: write it like 512M or 2G")
    return to_whole(float(match[1]) * 1024 ** " kmgtp".index(match[2].lower() or " "))
