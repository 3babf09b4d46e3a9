"""Channels to a remote agent, each of which is a ``docker system dial-stdio``, and the reuse of idle ones."""

from __future__ import annotations

import contextlib
import http.client
import select
import shutil
import socket
import subprocess
import threading
import time
from collections.abc import Callable, Collection, Sequence
from typing import Any
from weakref import WeakSet

from swarm_agent.cli.links.processes import LinkProcesses, Stream

HEARTBEAT_S = 2.0
SILENCE_S = 20.0  # a heartbeat's timeout
_MAX_IDLE = 2  # each is a session, of which sshd allows ten by default
_EXIT_WAIT_S = 1.0
_RESPONSE = b"HTTP/"
# Any response will do. The agent would close the connection after /_ping, which it passes to the engine.
_PING = b"GET /swarm?noTokens=1 HTTP/1.1\r\nHost: agent\r\n\r\n"


class LinkError(OSError):
    """The way to the agent has failed, as opposed to the agent. The message names the cause."""


class LinkLost(LinkError):
    """A link that has worked is interrupted, and may work again."""


class LinkRefused(LinkError):
    """Another attempt would fail in the same way."""


class LinkChannel(socket.socket):
    """A connection with the agent. Reading raises LinkError where a plain socket would just end."""

    link: AgentLink
    process: subprocess.Popen[bytes]
    remote_socket = ""
    log = ""  # the file with the program's errors, if they are not shown
    has_responded = False
    cut_reason = ""
    _is_abandoned = False

    def recv_into(self, buffer: Any, nbytes: int = 0, flags: int = 0) -> int:
        try:
            count = super().recv_into(buffer, nbytes, flags)
        except ConnectionResetError:
            self.check_end()
            raise
        if not count:
            self.check_end()
        elif not self.has_responded:
            start = bytes(buffer[: min(count, 200)])
            if not _RESPONSE.startswith(start[: len(_RESPONSE)]):
                self.link.check_stray_output(start.partition(_RESPONSE)[0])
            self.has_responded = self.link.has_worked = True
            self.link.is_down = False
        if count:
            self.link.received_at = time.monotonic()
        return count

    def shutdown(self, how: int) -> None:
        self._is_abandoned |= how == socket.SHUT_RDWR
        super().shutdown(how)

    def check_end(self) -> None:
        """Raise LinkError unless it was the agent that ended the connection."""
        if self.cut_reason:
            raise LinkLost(self.cut_reason)
        if not self._is_abandoned:
            with contextlib.suppress(subprocess.TimeoutExpired):
                self.process.wait(_EXIT_WAIT_S)
            self.link.check_exit(self)

    def ping(self, timeout_s: float) -> None:
        """Raises OSError unless the agent responds."""
        self.settimeout(timeout_s)
        with contextlib.suppress(BrokenPipeError):  # reading finds the cause
            self.sendall(_PING)
        with http.client.HTTPResponse(self) as response:
            try:
                response.begin()
                response.read()
            except http.client.HTTPException as err:
                raise ConnectionError(str(err)) from err

    def is_usable(self) -> bool:
        """An idle connection has nothing to read, unless it has ended."""
        return self.process.poll() is None and not select.select([self], [], [], 0)[0]


class AgentLink:
    """What all kinds of link share. Any thread may call all methods."""

    def __init__(self, program: str) -> None:
        if shutil.which(program) is None:
            raise LinkRefused(f"cannot run {program}: it is not installed, or not in PATH")
        self.has_worked = False
        self.is_down = False  # from a missed heartbeat to the next response
        self.received_at = 0.0  # when any channel last received data
        self.logged_in_at = 0.0
        self._is_retired = False
        self._lock = threading.Lock()
        self._idle: list[LinkChannel] = []
        self._channels: WeakSet[LinkChannel] = WeakSet()
        self._closed = threading.Event()
        self._processes = LinkProcesses(self._make_folder())

    def open(self, remote_socket: str) -> LinkChannel:
        """Return an idle channel or a new one. Raises OSError."""
        with self._lock:
            for channel in [one for one in reversed(self._idle) if one.remote_socket == remote_socket]:
                self._idle.remove(channel)
                if channel.is_usable():
                    return channel
                channel.close()
        return self._connect(remote_socket)

    def release(self, channel: LinkChannel) -> None:
        """Keep a channel whose last response has been read."""
        with self._lock:
            self._idle.append(channel)
            while len(self._idle) > (0 if self._is_retired else _MAX_IDLE):
                self._idle.pop(0).close()

    def close(self) -> None:
        self._closed.set()
        self.retire(())
        self._processes.close()

    def retire(self, kept: Collection[socket.socket]) -> None:
        """Cut all channels but ``kept``, and open no further one."""
        self._is_retired = True
        self._cut("swarmctl has stopped using this host", kept)

    def start_login(self) -> None:
        """Begin the login that the channels will share, if the link has one, without waiting for it."""

    def is_logging_in(self) -> bool:
        return False

    def may_prompt(self) -> bool:
        """Return whether a login may be waiting for the user, as opposed to the network."""
        return False

    def is_silent(self, timeout_s: float) -> bool:  # noqa: ARG002 - for the subclasses
        """Return whether the host fails to respond within this time. False if the link cannot test that."""
        return False

    def check_stray_output(self, output: bytes) -> None:
        """Raise LinkError if the link explains output that is no response."""

    def check_exit(self, channel: LinkChannel) -> None:
        """Raise LinkError if the link explains the end of a channel."""
        self._processes.forget_ended()
        if self.is_down and not channel.has_responded:
            raise LinkLost("the host is still unreachable")

    def _make_folder(self) -> str:
        return ""

    def _check_in_use(self) -> None:
        if self._is_retired:
            raise LinkLost("swarmctl has stopped using this host")

    def _connect(self, remote_socket: str) -> LinkChannel:
        self._check_in_use()
        return self._dial(remote_socket)

    def _dial(self, remote_socket: str) -> LinkChannel:
        """Start a channel without waiting for it."""
        raise NotImplementedError

    def _start_channel(self, command: Sequence[str], remote_socket: str, errors: Stream) -> LinkChannel:
        ours, theirs = socket.socketpair()
        with ours, theirs:
            process = self._processes.start(command, theirs.fileno(), errors)
            channel = LinkChannel(fileno=ours.detach())
        channel.link, channel.process, channel.remote_socket = self, process, remote_socket
        with self._lock:
            self._channels.add(channel)
        return channel

    def _cut(self, reason: str = "", kept: Collection[socket.socket] = ()) -> None:
        with self._lock:
            for channel in [one for one in self._channels if one not in kept]:
                channel.cut_reason = channel.cut_reason or reason or f"no response for {SILENCE_S:g} s"
                with contextlib.suppress(OSError):  # it is closed already
                    channel.shutdown(socket.SHUT_RDWR)
            while self._idle:
                self._idle.pop().close()

    def _wait_until_quiet(self) -> bool:
        """Wait until a heartbeat is due, which other responses postpone. Return False if the link closes."""
        remaining = HEARTBEAT_S
        while remaining > 0:
            if self._closed.wait(remaining):
                return False
            remaining = self.received_at + HEARTBEAT_S - time.monotonic()
        return True

    def _wait_for_silence(
        self, dial: Callable[[], LinkChannel], is_needed: Callable[[], bool], timeout_s: float
    ) -> bool:
        """Send heartbeats over a channel of their own, and return whether one has timed out."""
        while self._wait_until_quiet() and is_needed():
            try:
                with dial() as channel:
                    channel.ping(timeout_s)
                    while self._wait_until_quiet():
                        channel.ping(timeout_s)
            except TimeoutError:
                return True
            except OSError:  # an error is no silence: the other channels get their own
                continue
        return False


class ContextLink(AgentLink):
    """The docker CLI makes the connections, with the TLS settings of a context."""

    def __init__(self, name: str) -> None:
        super().__init__("docker")
        self._name = name
        threading.Thread(target=self._monitor, daemon=True).start()

    def _dial(self, remote_socket: str) -> LinkChannel:
        command = ["docker", f"--context={self._name}", "system", "dial-stdio"]
        return self._start_channel(command, remote_socket, subprocess.DEVNULL if self.is_down else None)

    def _monitor(self) -> None:
        while self._wait_for_silence(lambda: self._dial(""), lambda: True, SILENCE_S):
            if self.has_worked:
                self.is_down = True
                self._cut()
