# SPDX-License-Identifier: Apache-2.0
"""Read a file that a user names, up to a limit.

A wrong path may lead to a dump or a device, which must not fill the memory before the agent can refuse it.
"""

from __future__ import annotations

import io
import os
from pathlib import Path
from typing import BinaryIO

_MIB = 1 << 20
# The agent accepts no more than these.
MAX_CONTENT_BYTES = _MIB  # of a secret or config
MAX_PROJECT_FILE_BYTES = 36 * _MIB  # in base64, this fills the largest request
MAX_BACKUP_BYTES = 1024 * _MIB


class InputTooLarge(OSError):
    """Callers report it like any other file that cannot be read."""

    def __init__(self, max_bytes: int) -> None:
        super().__init__(f"it is larger than {max_bytes // _MIB} MiB")
        self.strerror = self.args[0]


def read_file(path: str | Path, max_bytes: int) -> bytes:
    """Return the content of a file, pipe or device. Raises OSError, such as InputTooLarge."""
    with Path(path).open("rb") as file:
        if os.fstat(file.fileno()).st_size > max_bytes:
            raise InputTooLarge(max_bytes)
        return read_stream(file, max_bytes)


def read_stream(stream: BinaryIO, max_bytes: int) -> bytes:
    """Read in pieces, because a single read would reserve memory for the whole limit. Raises OSError."""
    data = io.BytesIO()
    while piece := stream.read(_MIB):
        data.write(piece)
        if data.tell() > max_bytes:
            raise InputTooLarge(max_bytes)
        if len(piece) < _MIB:  # a terminal would wait for a second Control-D
            break
    return data.getvalue()
