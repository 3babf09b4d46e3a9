"""Translates paths with ``*``, ``?`` and ``**`` into regular expressions that take no exponential time."""

from __future__ import annotations

import re
from collections.abc import Iterable


def translate_path(segments: Iterable[str]) -> str:
    """Return the expression for a path that has a slash after each segment."""
    runs = [""]  # of the segments between the double stars
    for segment in segments:
        if segment == "**":
            runs.append("")
        else:
            runs[-1] += f"{translate_segment(segment)}/"
    return _join(runs, "(?:[^/]*/)*")


def translate_segment(segment: str) -> str:
    return _join([re.escape(part).replace(r"\?", "[^/]") for part in segment.split("*")], "[^/]*")


def _join(parts: list[str], wildcard: str) -> str:
    """Join patterns with a wildcard. Inner parts keep their first match, which avoids exponential time."""
    inner = "".join(f"(?>{wildcard}?{part})" for part in parts[1:-1])
    return f"{parts[0]}{inner}{wildcard}{parts[-1]}" if parts[1:] else parts[0]
