"""Decodes the chunked bodies of the engine, which have no extensions. Pure."""

from __future__ import annotations

_MAX_HEAD = 32  # bytes of the line with a chunk's size


class ChunkDecoder:
    def __init__(self) -> None:
        self.has_ended = self.is_invalid = False
        self._rest = b""  # an incomplete line with a size
        self._left = 0  # of the current chunk, with its line break

    def feed(self, data: bytes) -> bytes:
        """Return the content of the next bytes, up to the end of the body or an invalid size."""
        data, at = self._rest + data, self._left
        pieces = [data[: max(0, at - 2)]]
        while (end := data.find(b"\r\n", at)) >= 0:
            try:
                size = int(data[at:end], 16)
            except ValueError:
                size = -1
            if size <= 0:
                self.has_ended, self.is_invalid = size == 0, size < 0
                return b"".join(pieces)
            at = end + size + 4
            pieces.append(data[end + 2 : at - 2])
        self._rest, self._left = data[at:], max(0, at - len(data))
        self.is_invalid = len(self._rest) > _MAX_HEAD
        return b"".join(pieces)
