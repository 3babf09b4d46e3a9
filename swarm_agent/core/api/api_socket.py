"""The agent's half of the socket at which the API is served. It stays the same for as long as anybody can keep it, because containers mount it.

While the agent restarts, systemd keeps the socket, and so does ``swarm-agent-net``, which answers there meanwhile (``swarm_agent/core/netd/fallback_proxy.py`` has what the two say to each
other). After a stop, ``swarm-agent-net`` alone has it.
"""

from __future__ import annotations

import asyncio
import contextlib
import grp
import json
import logging
import os
import socket
import stat
from pathlib import Path

from swarm_agent.core.http.connection_limiter import BACKLOG
from swarm_agent.core.netd.fallback_proxy import KEPT, MEETING_POINT, Offer, identity
from swarm_agent.core.system import service_manager, ticks

log = logging.getLogger(__name__)

ACCESS_POLL_S = 2.0
ANSWER_S = 2.0
AGAIN_S = 1.0
"""How long to wait before ``swarm-agent-net`` is looked for again."""


def listening_at(path: str, group: str = "docker") -> socket.socket:
    """A new socket that only root and ``group`` can use, like the engine's."""
    place = Path(path)
    place.parent.mkdir(parents=True, exist_ok=True)
    place.unlink(missing_ok=True)
    old = os.umask(0o117)
    try:
        listener = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        listener.bind(path)
        listener.listen(BACKLOG)
    finally:
        os.umask(old)
    with contextlib.suppress(PermissionError):
        os.chown(path, 0, _group_id(group))
    return listener


def _group_id(name: str) -> int:
    try:
        return grp.getgrnam(name).gr_gid
    except KeyError:
        return os.getegid()


def read_access(path: str) -> tuple[int, int] | None:
    """Return the group id and the mode of the engine's socket, or None while there is none."""
    try:
        found = Path(path).stat()
    except OSError:
        return None
    return (found.st_gid, stat.S_IMODE(found.st_mode)) if stat.S_ISSOCK(found.st_mode) else None


class ApiSocket:
    """``path``: where the API is served; ``engine``: where the engine's is; ``folder``: that of ``network.state_files``."""

    def __init__(self, path: str, engine: str, folder: Path) -> None:
        self._offer = Offer(path, engine)
        self._meeting_point = folder / MEETING_POINT
        self._link: socket.socket | None = None  # open while this process serves
        self._staying: asyncio.Task[None] | None = None
        self._following: asyncio.Task[None] | None = None
        self._access: tuple[int, int] | None = None  # of the engine's socket, as last copied

    async def open(self, kept: dict[str, socket.socket] | None = None) -> socket.socket:
        """The listening socket, which the caller owns; that of the process before this one if it is still there.

        ``kept``: what is left of ``service_manager.kept()``, if that was called. Other sockets in it are closed.
        """
        listener = self._from_systemd(service_manager.kept() if kept is None else kept)
        known = listener is not None
        if listener is None:
            listener = await asyncio.to_thread(self._meet, None) or listening_at(self._offer.path)
        await asyncio.to_thread(self._meet, listener)
        if not known:
            service_manager.keep(identity(self._offer.path), listener)
        self._staying = asyncio.create_task(self._stay_known(listener), name="api socket")
        self._copy_access()
        self._following = asyncio.create_task(self._follow_access(), name="api socket access")
        return listener

    async def close(self) -> None:
        """From here on, ``swarm-agent-net`` answers."""
        for task in (self._staying, self._following):
            if task is not None:
                task.cancel()
                await asyncio.gather(task, return_exceptions=True)
        self._drop_link()

    async def _follow_access(self) -> None:
        while True:
            await asyncio.sleep(ticks.compute_delay(ACCESS_POLL_S))
            self._copy_access()

    def _copy_access(self) -> None:
        """Admit the users that the engine's socket admits: tasks get this socket in place of that one."""
        access = read_access(self._offer.engine)
        if access is None or access == self._access:
            return
        self._access = access
        group, mode = access
        engine, own = Path(self._offer.engine).resolve(), Path(self._offer.path).resolve()
        try:
            if any(not up.stat().st_mode & stat.S_IXOTH for up in engine.parents if up not in own.parents):
                mode = 0  # a private directory protects it, whatever its own mode
            own.chmod(0o666 if mode & stat.S_IWOTH else 0o660)
            os.chown(self._offer.path, -1, group if group and mode & stat.S_IWGRP else _group_id("docker"))
        except OSError as err:
            log.warning("cannot give %s the permissions of the engine's socket: %s", self._offer.path, err)

    def _from_systemd(self, kept: dict[str, socket.socket]) -> socket.socket | None:
        listener = kept.pop(identity(self._offer.path), None)
        for name, unused in kept.items():
            unused.close()
            service_manager.forget(name)
        return listener

    async def _stay_known(self, listener: socket.socket) -> None:
        """Hand the socket over again whenever ``swarm-agent-net`` has restarted."""
        loop = asyncio.get_running_loop()
        while True:
            if self._link is not None:
                with contextlib.suppress(OSError):
                    await loop.sock_recv(self._link, 1)  # it says nothing more until it ends
                self._drop_link()
            await asyncio.sleep(AGAIN_S)
            await asyncio.to_thread(self._meet, listener)

    def _meet(self, listener: socket.socket | None) -> socket.socket | None:
        """Offer ``listener``, or ask for the one that is kept. Blocks for a moment."""
        try:
            if self._link is None:
                self._link = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
                self._link.settimeout(ANSWER_S)
                self._link.connect(str(self._meeting_point))
            self._link.settimeout(ANSWER_S)
            mine = [] if listener is None else [listener.fileno()]
            socket.send_fds(self._link, [json.dumps(self._offer._asdict()).encode()], mine)
            said, descriptors, _, _ = socket.recv_fds(self._link, len(KEPT), 1)
            self._link.setblocking(False)
        except OSError as err:
            log.debug("cannot hand the API's socket to swarm-agent-net: %s", err)
            self._drop_link()
            return None
        if said != KEPT:
            self._drop_link()
        return socket.socket(fileno=descriptors[0]) if descriptors else None

    def _drop_link(self) -> None:
        if self._link is not None:
            self._link.close()
            self._link = None
