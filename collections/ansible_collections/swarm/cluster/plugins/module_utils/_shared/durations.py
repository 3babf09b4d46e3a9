# SPDX-License-Identifier: Apache-2.0
"""Go's durations, such as ``1h30m``, from and to nanoseconds."""

from __future__ import annotations

import re

_UNITS = {
    "ns": 1,
    "us": 1_000,
    "µs": 1_000,
    "ms": 1_000_000,
    "s": 1_000_000_000,
    "m": 60_000_000_000,
    "h": 3_600_000_000_000,
}
_MOST = (1 << 63) - 1  # the limit of Go, the log and Docker's API
_PART = re.compile(r"(\d+(?:\.\d+)?)(ns|us|µs|ms|s|m|h)")
_WHOLE = re.compile(r"(?:\d+(?:\.\d+)?(?:ns|us|µs|ms|s|m|h))+")


def parse_duration(text: str) -> int:
    """Parse to nanoseconds; ``0`` needs no unit, as in Go. Raises ValueError."""
    text = text.strip()
    if text == "0":
        return 0
    if not _WHOLE.fullmatch(text):
        raise ValueError(f"{text!r} is not a duration: write it like 90s, 5m or 1h30m")
    try:
        total = sum(round(float(number) * _UNITS[unit]) for number, unit in _PART.findall(text))
    except OverflowError:
        total = _MOST + 1
    if total > _MOST:
        raise ValueError(f"{text[:40]!r} is longer than 292 years")
    return total


def duration_text(ns: int) -> str:
    """The shortest exact notation in hours, minutes and seconds, or in ms or ns."""
    if ns % _UNITS["ms"]:
        return f"{ns}ns"
    if ns % _UNITS["s"]:
        return f"{ns // _UNITS['ms']}ms"
    out = []
    for unit in ("h", "m", "s"):
        count, ns = divmod(ns, _UNITS[unit])
        if count:
            out.append(f"{count}{unit}")
    return "".join(out) or "0s"
