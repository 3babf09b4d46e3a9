"""Reads what a user gives to a command as a file or on standard input."""

from __future__ import annotations

import errno
import sys

from swarm_agent.cli.client import Failed
from swarm_agent.shared.bounded_read import read_file, read_stream
from swarm_agent.shared.text_files import decode_text

STANDARD_INPUT = "-"
MAX_BYTES = 8 << 20


def read_standard_input(max_bytes: int) -> bytes:
    """Raises OSError."""
    if sys.stdin is None:
        raise OSError(errno.EBADF, "it is closed")
    return read_stream(sys.stdin.buffer, max_bytes)


def read_bytes(name: str, max_bytes: int) -> bytes:
    """Return the content of a file, or of standard input for ``-``. Raises Failed."""
    try:
        return read_standard_input(max_bytes) if name == STANDARD_INPUT else read_file(name, max_bytes)
    except OSError as err:
        raise Failed(f"cannot read {_describe(name)}: {err.strerror or err}") from err


def read_text(name: str) -> str:
    """Return the text of a file, or of standard input for ``-``. Raises Failed, without any of the text."""
    try:
        return decode_text(read_bytes(name, MAX_BYTES))
    except UnicodeError as err:
        raise Failed(f"cannot read {_describe(name)}: {err}") from err


def _describe(name: str) -> str:
    return "standard input" if name == STANDARD_INPUT else name
