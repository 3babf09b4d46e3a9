"""Reads the text that a user gives to a command as a file or on standard input."""

from __future__ import annotations

import sys
from pathlib import Path

from swarm_agent.cli.client import Failed
from swarm_agent.objects.text_files import decode_text

STANDARD_INPUT = "-"
MAX_BYTES = 8 << 20


def read_text(name: str) -> str:
    """Return the text of a file, or of standard input for ``-``. Raises Failed, without any of the text."""
    subject = "standard input" if name == STANDARD_INPUT else name
    try:
        if name == STANDARD_INPUT:
            data = sys.stdin.buffer.read(MAX_BYTES + 1)
        else:
            with Path(name).open("rb") as file:
                data = file.read(MAX_BYTES + 1)
        if len(data) > MAX_BYTES:
            raise Failed(f"cannot read {subject}: it is larger than {MAX_BYTES >> 20} MiB")
        return decode_text(data)
    except OSError as err:
        raise Failed(f"cannot read {subject}: {err.strerror or err}") from err
    except UnicodeError as err:
        raise Failed(f"cannot read {subject}: {err}") from err
