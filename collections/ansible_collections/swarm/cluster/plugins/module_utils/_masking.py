# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: masks secrets in results. ansible-core 2.22 deprecates its own function."""

from __future__ import annotations

import base64
import contextlib
from collections.abc import Collection, Mapping
from typing import Any

_WHOLE = "VALUE_SPECIFIED_IN_NO_LOG_PARAMETER"
_PART = "********"
_MIN_LINE = 4  # a shorter line, such as a brace, would be masked everywhere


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


def mask_secrets(value: Any, secrets: Collection[str]) -> Any:
    """Return a copy of JSON data with the placeholders of ansible-core 2.21 for secrets. Keys stay."""
    if isinstance(value, Mapping):
        return {key: mask_secrets(item, secrets) for key, item in value.items()}
    if isinstance(value, (list, tuple, set, frozenset)):
        return [mask_secrets(item, secrets) for item in value]
    if value is None or isinstance(value, bool):
        return value
    text = str(value)
    found = [secret for secret in secrets if secret in text]
    if not found:
        return value
    if text in found or not isinstance(value, str):
        return _WHOLE
    for secret in sorted(found, key=len, reverse=True):  # one secret may contain another
        text = text.replace(secret, _PART)
    return text
