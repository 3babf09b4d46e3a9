# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: masks secrets in results. ansible-core 2.22 deprecates its own function."""

from __future__ import annotations

import base64
import contextlib
import re
from collections.abc import Collection, Mapping
from typing import Any

_WHOLE = "VALUE_SPECIFIED_IN_NO_LOG_PARAMETER"
_PART = "********"
_MIN_LINE = 4  # a shorter line, such as a brace, would be masked everywhere
_CUT = re.compile(r"(?=(\u2026|\.\.\.))")  # marks of shortened output; they overlap beside a secret's dot


def expand_secrets(secrets: Collection[str]) -> set[str]:
    """Return the secrets, also stripped and as single lines, which is how a log shows them."""
    lines = (line.strip() for secret in secrets for line in secret.splitlines())
    stripped = (secret.strip() for secret in secrets)
    return {*secrets, *filter(None, stripped), *(line for line in lines if len(line) >= _MIN_LINE)}


def decode_secrets(secrets: Collection[str]) -> set[str]:
    """Return the text of those secrets that are text in base64."""
    found = set()
    for secret in secrets:
        with contextlib.suppress(ValueError):
            found.add(base64.b64decode(secret).decode())
    return found - {""}


def find_cut_secrets(value: Any, secrets: Collection[str]) -> set[str]:
    """Return the parts of secrets that remain where the agent has shortened a text of JSON data.

    Each includes the mark of its cut, so that the same characters are not masked elsewhere.
    """
    if isinstance(value, (Mapping, list, tuple)):
        items = value.values() if isinstance(value, Mapping) else value
        return {part for item in items for part in find_cut_secrets(item, secrets)}
    found = set()
    for cut in _CUT.finditer(value) if isinstance(value, str) else ():
        start, end = cut.span(1)
        first, last = start - _MIN_LINE, end + _MIN_LINE
        while first >= 0 and any(value[first:start] in secret for secret in secrets):
            first -= 1
        while last <= len(value) and any(value[end:last] in secret for secret in secrets):
            last += 1
        if first < start - _MIN_LINE:
            found.add(value[first + 1 : end])
        if last > end + _MIN_LINE:
            found.add(value[start : last - 1])
    return found


def mask_secrets(value: Any, secrets: Collection[str]) -> Any:
    """Return a copy of JSON data with the placeholders of ansible-core 2.21 for secrets. Keys stay."""
    if isinstance(value, Mapping):
        return {key: mask_secrets(item, secrets) for key, item in value.items()}
    if isinstance(value, (list, tuple, set, frozenset)):
        return [mask_secrets(item, secrets) for item in value]
    if value is None or isinstance(value, bool):
        return value
    text = str(value)
    found = [*(secret for secret in secrets if secret in text), *find_cut_secrets(text, secrets)]
    if not found:
        return value
    if text in found or not isinstance(value, str):
        return _WHOLE
    for secret in sorted(found, key=len, reverse=True):  # one secret may contain another
        text = text.replace(secret, _PART)
    return text
