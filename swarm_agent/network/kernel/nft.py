"""Loads nftables text, with one libnftables context per namespace (0.4 ms per update), or by running ``nft -f -`` each time (16 ms).

The text comes from ``rules`` and ``guards``. A context always acts on the namespace in which it was created, even if the thread enters another one;
contexts are not shared between threads.
"""

from __future__ import annotations

import contextlib
import ctypes
import ctypes.util
import fcntl
import logging
import os
import resource
import socket
import subprocess
from typing import Protocol

from swarm_agent.network.kernel import namespaces

log = logging.getLogger(__name__)

_NAMES = ("libnftables.so.1",)
_OUTPUT_JSON = 1 << 4
_FD_SETSIZE, _SPARE_RANGE = 1024, 32


class NftError(Exception):
    """A transaction was refused. Nothing was changed."""


class Loader(Protocol):
    def run(self, text: str) -> None: ...

    def ask(self, text: str) -> str:
        """The answer to a ``list`` command, as JSON."""

    def text(self, text: str) -> str:
        """The answer to a ``list`` command, as people write it."""

    def close(self) -> None: ...


class _Library:
    """libnftables in this process, acting on one namespace."""

    def __init__(self, library: ctypes.CDLL) -> None:
        self._library = library
        self._context = library.nft_ctx_new(0)
        if not self._context:
            raise NftError(
                "cannot open libnftables: check that the kernel has nf_tables (modprobe nf_tables)"
            )
        library.nft_ctx_buffer_output(self._context)
        library.nft_ctx_buffer_error(self._context)

    def run(self, text: str) -> None:
        if not text:
            return
        if self._library.nft_run_cmd_from_buffer(self._context, text.encode()) != 0:
            raise NftError(
                self._library.nft_ctx_get_error_buffer(self._context).decode(errors="replace").strip()
            )

    def ask(self, text: str) -> str:
        self._library.nft_ctx_output_set_flags(self._context, _OUTPUT_JSON)
        try:
            return self.text(text)
        finally:
            self._library.nft_ctx_output_set_flags(self._context, 0)

    def text(self, text: str) -> str:
        self.run(text)
        answer: bytes = self._library.nft_ctx_get_output_buffer(self._context)
        return answer.decode(errors="replace")

    def close(self) -> None:
        if self._context:
            self._library.nft_ctx_free(self._context)
            self._context = None


class _Command:
    """Runs the ``nft`` program for each transaction."""

    def __init__(self, netns: str | None) -> None:
        self._netns = netns

    def run(self, text: str) -> None:
        if not text:
            return
        if self._netns is None:
            self._call("-f", "-", text=text)
            return
        with namespaces.entered(self._netns):
            self._call("-f", "-", text=text)

    def ask(self, text: str) -> str:
        return self._listed("-j", text)

    def text(self, text: str) -> str:
        return self._listed(text)

    def _listed(self, *arguments: str) -> str:
        if self._netns is None:
            return self._call(*arguments)
        with namespaces.entered(self._netns):
            return self._call(*arguments)

    @staticmethod
    def _call(*arguments: str, text: str = "") -> str:
        try:
            done = subprocess.run(
                ["nft", *arguments],
                input=text,
                capture_output=True,
                text=True,
                timeout=60,
                check=False,
            )
        except FileNotFoundError as error:
            raise NftError("this host lacks the nft program: install nftables") from error
        except subprocess.TimeoutExpired as error:
            raise TimeoutError(f"the nft program did not end within {error.timeout:g} s") from error
        if done.returncode != 0:
            raise NftError(done.stderr.strip())
        return done.stdout

    def close(self) -> None:
        pass


def _load_library() -> ctypes.CDLL | None:
    for name in _NAMES:
        try:
            library = ctypes.CDLL(name)
        except OSError:
            continue
        library.nft_ctx_new.restype = ctypes.c_void_p
        library.nft_ctx_new.argtypes = [ctypes.c_uint32]
        for function in ("nft_ctx_free", "nft_ctx_buffer_output", "nft_ctx_buffer_error"):
            getattr(library, function).argtypes = [ctypes.c_void_p]
        library.nft_ctx_output_set_flags.argtypes = [ctypes.c_void_p, ctypes.c_uint]
        library.nft_run_cmd_from_buffer.argtypes = [ctypes.c_void_p, ctypes.c_char_p]
        for buffer in (library.nft_ctx_get_error_buffer, library.nft_ctx_get_output_buffer):
            buffer.argtypes = [ctypes.c_void_p]
            buffer.restype = ctypes.c_char_p
        return library
    log.warning(
        "this host has no libnftables.so.1: every rule update runs the nft program instead, which takes 16 ms"
    )
    return None


class Loaders:
    """Opens loaders. Checks once whether the library exists."""

    def __init__(self, *, library: bool = True) -> None:
        self._library = _load_library() if library else None

    def open(self, netns: str | None) -> Loader:
        """A loader for the named namespace, or for this thread's if None."""
        spare = _find_spare_descriptor() if self._library is not None else None
        if self._library is None or spare is None:
            return _Command(netns)
        with contextlib.nullcontext() if netns is None else namespaces.entered(netns):
            loader = _Library(self._library)
        if _find_spare_descriptor() == spare:
            return loader
        loader.close()  # other threads have opened files meanwhile
        return _Command(netns)


def _find_spare_descriptor() -> int | None:
    """Return a free descriptor just below ``FD_SETSIZE``, or None. While it is free, no new one is higher.

    libnftables calls select(2) on its socket, which aborts the process for a higher number. About 50 overlays,
    or a thousand published ports or connections, use up the low ones.
    """
    if resource.getrlimit(resource.RLIMIT_NOFILE)[0] <= _FD_SETSIZE:
        return _FD_SETSIZE - 1
    with socket.socket(socket.AF_UNIX) as probe:
        spare = fcntl.fcntl(probe, fcntl.F_DUPFD_CLOEXEC, _FD_SETSIZE - _SPARE_RANGE)
        os.close(spare)
    return spare if spare < _FD_SETSIZE else None
