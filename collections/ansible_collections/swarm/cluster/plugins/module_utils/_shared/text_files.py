# SPDX-License-Identifier: Apache-2.0
"""Decode a text file that a user has written."""

from __future__ import annotations

import io


def decode_text(data: bytes) -> str:
    """Decode UTF-8, with or without a byte order mark. Lines end in LF afterwards.

    Raises:
        UnicodeError: without any of the content, which may be secret. The caller adds the file's name.
    """
    try:
        text = data.decode("utf-8-sig")
    except UnicodeDecodeError as err:
        line = err.object.count(b"\n", 0, err.start) + 1
        raise UnicodeError(f"line {line} is not UTF-8 text: save the file as UTF-8") from None
    if "\0" in text:  # UTF-16 without a byte order mark can be valid UTF-8
        raise UnicodeError("it contains NUL bytes: save the file as UTF-8")
    return io.StringIO(text, newline=None).read()
