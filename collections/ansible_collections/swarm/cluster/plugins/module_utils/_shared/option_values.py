# SPDX-License-Identifier: Apache-2.0
"""Converts the values of the modules' options to the API's units and types."""

from __future__ import annotations

import re
from typing import Any

from .durations import parse_duration
from .sizes import parse_size


class Invalid(Exception):
    """An option's value is invalid. ``path`` names the option as the user wrote it."""

    def __init__(self, path: str, message: object) -> None:
        super().__init__(f"{path}: {message}")
        self.path = path


def nanoseconds(value: object, path: str) -> int:
    """Convert ``1m30s``, ``500ms`` or a bare number of seconds."""
    given = str(value).strip()
    try:
        return parse_duration(given + "s" if re.fullmatch(r"\d+(\.\d+)?", given) else given)
    except ValueError as error:
        raise Invalid(path, error) from None


def size(value: object, path: str) -> int:
    """Convert ``512M``, ``64MiB`` or a bare number of bytes. K, M and G are powers of 1024, as in Docker."""
    try:
        return parse_size(str(value).strip(), round)
    except ValueError as error:
        raise Invalid(path, error) from None


def text(value: object, path: str) -> str:
    """Convert a single value. Refuses YAML's booleans and empty values, whose spelling is lost."""
    if isinstance(value, bool) or value is None:
        read = "nothing" if value is None else str(value).lower()
        raise Invalid(path, f"put the value in quotes: YAML reads it as {read}")
    if isinstance(value, (dict, list)):
        raise Invalid(
            path, f"must be a single value, not a {'mapping' if isinstance(value, dict) else 'list'}"
        )
    return str(value)


def text_map(value: Any, path: str) -> dict[str, str]:
    if not isinstance(value, dict):
        raise Invalid(path, "must be a mapping")
    return {str(key): text(one, f"{path}.{key}") for key, one in value.items()}
