"""The managers through which ``swarmctl dashboard`` can show the swarm, and which of them it does."""

from __future__ import annotations

import contextlib
import http.client
import json
import queue
import socket
import threading
import time
from collections.abc import Sequence
from typing import Final, NamedTuple
from weakref import WeakKeyDictionary

from swarm_agent.cli.client import ApiConnection, Failed, call
from swarm_agent.cli.links.ssh import skip_firewall_wait

ANSWER_S: Final = 8.0  # managers answer within five seconds, also while they elect a leader
_SWARM = "/swarm?noTokens=1"  # which every identity may read


class _Answer(NamedTuple):
    """``swarm``: the id of its swarm; "" if it does not answer, or is no manager."""

    path: str
    swarm: str = ""
    stale: bool = False


class ManagerChoice:
    """One of ``paths`` (as ``ApiConnection`` takes them) is asked until it fails, then another one. Any thread may call all methods."""

    def __init__(self, *paths: str) -> None:
        self._paths: Sequence[str] = tuple(dict.fromkeys(paths))
        self._swarm = ""  # its id, once known
        self._choosing = threading.Lock()  # held for as long as managers are asked
        self._state = threading.Lock()  # of all that follows, held for a moment only
        self._current = self._paths[0]
        self._rounds = 0  # how many times managers were asked
        self._closed = False
        self._sockets: WeakKeyDictionary[socket.socket, str] = WeakKeyDictionary()  # and whose they are

    def find(self) -> str:
        """Return the first manager, or another one if that does not answer. Raises Failed, with the first one's reason, if none does."""
        try:
            with skip_firewall_wait(len(self._paths) > 1):
                self._swarm = call(self._current, "GET", _SWARM)["ID"]
        except Failed:
            if not self.replace(self._current):
                raise
        return self.current()

    def current(self) -> str:
        with self._state:
            return self._current

    def connect(self, path: str, *, for_good: bool = False) -> ApiConnection:
        """Connect with the current manager. Unless it is ``for_good``, the connection is cut when another manager takes its place, so that nobody waits
        for one that is silent. Raises Failed or OSError."""
        with contextlib.ExitStack() as unless_used:
            connection = unless_used.enter_context(contextlib.closing(ApiConnection(path)))
            connection.connect()
            connection.auto_open = 0
            with self._state:
                if path != self._current:
                    raise Failed(f"{path} was given up")
                if not for_good:
                    assert connection.sock is not None
                    self._sockets[connection.sock] = path
            unless_used.pop_all()
        return connection

    def replace(self, failed: str) -> bool:
        """Choose another manager, if this one still does not answer and another does. Returns whether there is a new one."""
        with self._state:
            seen = self._rounds
        with self._choosing:
            if (
                self.current() == failed
                and self._rounds == seen
                and len(self._paths) > 1
                and not self._closed
            ):
                self._take(self._answering() or failed)
            return self.current() != failed

    def close(self) -> None:
        """Ask nobody any more, and wait for a round that has begun."""
        self._closed = True
        with self._choosing:
            pass

    def _take(self, path: str) -> None:
        with self._state:
            self._rounds += 1
            self._current = path
            others = [sock for sock, its in self._sockets.items() if its != path]
        for sock in others:
            with contextlib.suppress(OSError):  # closed meanwhile
                sock.shutdown(socket.SHUT_RDWR)

    def _answering(self) -> str:
        """The first manager of this swarm that answers; one that is out of date only if there is no other. "" if there is none."""
        answers: queue.SimpleQueue[_Answer] = queue.SimpleQueue()
        for path in self._paths:
            threading.Thread(target=lambda path=path: answers.put(_ask(path)), daemon=True).start()
        until, stale = time.monotonic() + ANSWER_S, ""
        for _ in self._paths:
            try:
                answer = answers.get(timeout=max(0.0, until - time.monotonic()))
            except queue.Empty:
                break
            if answer.swarm and answer.swarm == (self._swarm or answer.swarm):
                if not answer.stale:
                    self._swarm = answer.swarm
                    return answer.path
                stale = stale or answer.path
        return stale


def _ask(path: str) -> _Answer:
    try:
        with skip_firewall_wait(), contextlib.closing(ApiConnection(path, ANSWER_S)) as connection:
            connection.request("GET", _SWARM)
            answer = connection.getresponse()
            said = json.loads(answer.read())
    except (OSError, ValueError, http.client.HTTPException, Failed):
        return _Answer(path)
    return _Answer(
        path, said["ID"] if answer.status == 200 else "", answer.getheader("Swarm-Stale") is not None
    )
