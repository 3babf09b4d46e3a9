"""Parts of files, and their decompression into temporary files, in constant memory."""

from __future__ import annotations

import bz2
import contextlib
import gzip
import importlib
import io
import lzma
import os
import subprocess
import tempfile
import zlib
from collections.abc import Callable, Iterator
from typing import IO, Any, NamedTuple

from swarm_agent.images.builds.errors import ImageError

IMAGE_BYTES = 20 << 30  # as in objects.limits, which needs more than the standard library
MAGIC_BYTES = 6
_BUFFER_BYTES = 1 << 20
_ZSTD = b"\x28\xb5\x2f\xfd"
_OPENERS: dict[bytes, Any] = {b"\x1f\x8b\x08": gzip.open, b"\xfd7zXZ\0": lzma.open, b"BZh9": bz2.open}
DAMAGED: tuple[type[Exception], ...] = (zlib.error, lzma.LZMAError)
"""What the decompressors raise, besides EOFError and OSError."""

try:
    _zstd = importlib.import_module("compression.zstd")
except ImportError:  # before Python 3.14, or built without libzstd
    HAS_ZSTD = False
else:
    HAS_ZSTD, _OPENERS[_ZSTD] = True, _zstd.open
    DAMAGED += (_zstd.ZstdError,)


def find_opener(start: bytes) -> Callable[[Any], IO[bytes]] | None:
    """Return the function that decompresses a file with these first bytes, if this Python has one."""
    return next((opener for magic, opener in _OPENERS.items() if start.startswith(magic)), None)


class FileRange(NamedTuple):
    file: IO[bytes]
    start: int
    size: int

    def read(self, offset: int, count: int) -> bytes:
        return os.pread(self.file.fileno(), max(0, min(count, self.size - offset)), self.start + offset)

    def is_compressed(self) -> bool:
        return self.read(0, MAGIC_BYTES).startswith((_ZSTD, *_OPENERS))


class _RangeReader(io.RawIOBase):
    def __init__(self, source: FileRange) -> None:
        self._source = source
        self._offset = 0

    def read(self, count: int = -1) -> bytes:
        data = self._source.read(self._offset, self._source.size if count < 0 else count)
        self._offset += len(data)
        return data


class Scratch(contextlib.ExitStack):
    """Temporary files without names, which end with the block or the process."""

    def __init__(self) -> None:
        super().__init__()
        # /tmp is in memory on many systems.
        on_disk = "/var/tmp"  # noqa: S108
        self.folder = os.environ.get("TMPDIR") or (on_disk if os.access(on_disk, os.W_OK) else None)

    def create(self) -> IO[bytes]:
        try:
            return self.enter_context(tempfile.TemporaryFile(dir=self.folder, buffering=0))
        except OSError as err:
            raise self._explain(err) from err

    def copy(self, source: IO[bytes] | io.RawIOBase, what: str) -> FileRange:
        """``what``: the source, for errors. Raises ImageError, and whatever reading raises."""
        file, size = self.create(), 0
        while data := source.read(_BUFFER_BYTES):
            size += len(data)
            if size > IMAGE_BYTES:
                raise ImageError(f"{what} is larger than the limit of {IMAGE_BYTES >> 30} GiB")
            try:
                rest = memoryview(data)
                while rest:
                    rest = rest[file.write(rest) :]
            except OSError as err:
                raise self._explain(err) from err
        return FileRange(file, 0, size)

    def decompress(self, source: FileRange, what: str) -> FileRange:
        """Return the source itself if it is not compressed. Raises ImageError."""
        if not source.is_compressed():
            return source
        try:
            with self._open(source, what) as stream:
                return self.copy(stream, what)
        except EOFError as err:
            raise ImageError(f"{what} is incomplete: its compressed data ends early") from err
        except (OSError, *DAMAGED) as err:  # type: ignore[misc]  # mypy cannot unpack a tuple here
            raise ImageError(f"{what} is damaged: {err}") from err

    @contextlib.contextmanager
    def _open(self, source: FileRange, what: str) -> Iterator[IO[bytes]]:
        if opener := find_opener(source.read(0, MAGIC_BYTES)):
            with opener(_RangeReader(source)) as stream:
                yield stream
            return
        compressed = self.copy(_RangeReader(source), what).file
        compressed.seek(0)
        try:
            process = subprocess.Popen(
                ["zstd", "-dc"], stdin=compressed, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL
            )
        except FileNotFoundError as err:
            raise ImageError(f"{what} is compressed with zstd: install the program zstd") from err
        with process:
            assert process.stdout is not None
            yield process.stdout
        if process.returncode:
            raise ImageError(f"{what} is damaged: zstd cannot decompress it")

    def _explain(self, err: OSError) -> ImageError:
        folder = self.folder or tempfile.gettempdir()
        return ImageError(
            f"cannot write a temporary file in {folder}: {err.strerror}. Set TMPDIR to use another folder"
        )
