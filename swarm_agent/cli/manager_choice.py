"""Chooses the manager that a command uses, at its start and whenever that manager fails.

1. The manager that worked last is tried first, and the next one after ``NEXT_S`` without a result.
2. While a login may be prompting the user, no other one runs. After a login, its agent gets ``ANSWER_S``.
3. The first manager that has a leader is chosen. After the first choice, it must be of the same swarm.
4. Otherwise it is the first that responded at all, so that ``doctor`` can name the cause.
5. If none responded, it is the first that rejected the connection, which a firewall may do for a while.

A silent host is given up only once another manager has responded, so a slow link keeps working.
Only requests that are safe to repeat are interrupted then.
"""

from __future__ import annotations

import contextlib
import hashlib
import http.client
import json
import math
import os
import socket
import threading
import time
from collections import Counter, deque
from collections.abc import Iterator, Sequence
from http import HTTPStatus
from pathlib import Path
from typing import Final
from weakref import WeakKeyDictionary

from swarm_agent.cli import client
from swarm_agent.cli.client import Failed, ManagerPath
from swarm_agent.cli.links.link import LinkLost, LinkRefused
from swarm_agent.cli.links.ssh import ConnectionRejected, skip_firewall_wait
from swarm_agent.cli.terminal import print_warning

NEXT_S: Final = 2.0
QUIET_S: Final = 3.0  # longer than the pause between a link's heartbeats
ANSWER_S: Final = 8.0  # managers respond within five seconds, also while they elect a leader
AGAIN_S: Final = 5.0  # between searches while the current manager still responds
_POLL_S: Final = 0.02
_SWARM: Final = "/swarm?noTokens=1"  # which every identity may read


class _Probe:
    """Asks one manager for its swarm, in a thread. ``done`` is set once the other fields are final."""

    def __init__(self, url: str, expected_swarm: str, changed: threading.Event) -> None:
        self.url, self.began = url, time.monotonic()
        self.swarm = self.problem = ""
        self.has_responded = self.done = False
        self.error: Exception | None = None
        threading.Thread(target=self._run, args=(expected_swarm, changed), daemon=True).start()

    def _run(self, expected_swarm: str, changed: threading.Event) -> None:
        """The request is not repeated, because a new login must not follow one that was ended."""
        try:
            with skip_firewall_wait(), contextlib.closing(client.ApiConnection(self.url)) as connection:
                connection.connect()
                with contextlib.suppress(BrokenPipeError, ConnectionResetError):  # reading finds the cause
                    connection.request("GET", _SWARM)
                response = connection.getresponse()
                body = response.read()
                connection.is_reusable = True
        except (OSError, http.client.HTTPException) as err:
            self.problem, self.error = str(client.explain_failure(self.url, err)), err
        except Failed as err:
            self.problem = str(err)
        else:
            self.has_responded = True
            self._read(response, body, expected_swarm)
        self.done = True
        changed.set()

    def _read(self, response: http.client.HTTPResponse, body: bytes, expected_swarm: str) -> None:
        if response.status >= HTTPStatus.BAD_REQUEST:
            self.problem = f"{self.url}: {client.make_failure(response.status, body)}"
            return
        with contextlib.suppress(ValueError, LookupError, TypeError):
            self.swarm = json.loads(body)["ID"]
        if expected_swarm not in ("", self.swarm):
            self.problem = f"{self.url} belongs to another swarm"
        elif response.getheader("Swarm-Stale"):
            self.problem = f"{self.url} has no leader"

    def may_prompt(self) -> bool:
        link = client.get_link(self.url)
        return link is not None and link.may_prompt()

    def is_logging_in(self) -> bool:
        link = client.get_link(self.url)
        return link is not None and link.is_logging_in()

    def compute_deadline(self, patience_s: float) -> float:
        link = client.get_link(self.url)
        if link is not None and link.logged_in_at > self.began:
            return link.logged_in_at + ANSWER_S
        return self.began + patience_s


class _Search:
    """Probes managers by rules 1 to 3. ``ended``: the probes that have a result."""

    def __init__(self, urls: Sequence[str], swarm: str, first_s: float) -> None:
        self._waiting, self._swarm = deque(urls), swarm
        self._first, self._first_s = urls[0], first_s
        self._changed = threading.Event()
        self.running: list[_Probe] = []
        self.ended: list[_Probe] = []
        self.is_prompting = False

    def run(self, closed: threading.Event) -> _Probe | None:
        """Return the first manager that has a leader."""
        while (self._waiting or self.running) and not closed.is_set():
            self._changed.clear()
            for probe in [one for one in self.running if one.done]:
                self.running.remove(probe)
                self.ended.append(probe)
                if not probe.problem:
                    return probe
            if not self._advance():
                break
            self._changed.wait(_POLL_S)
        return None

    def _advance(self) -> bool:
        """Start the next probe if it is due. Return whether a better result is worth waiting for."""
        prompting = next((one for one in self.running if one.may_prompt()), None)
        self.is_prompting = prompting is not None
        if prompting is not None:
            for probe in [one for one in self.running if one is not prompting and one.is_logging_in()]:
                client.retire_link(probe.url)
                self.running.remove(probe)
                self._waiting.append(probe.url)
            return True
        now = time.monotonic()
        if not self._waiting:
            is_late = all(now >= one.compute_deadline(ANSWER_S) for one in self.running)
            return not (is_late and any(one.swarm for one in self.ended))
        patience = {self._first: self._first_s}
        if all(now >= one.compute_deadline(patience.get(one.url, NEXT_S)) for one in self.running):
            self.running.append(_Probe(self._waiting.popleft(), self._swarm, self._changed))
        return True


class ManagerChoice:
    """``urls``: as ``ApiConnection`` takes them. Any thread may call all methods."""

    def __init__(self, *urls: str) -> None:
        self._urls = list(dict.fromkeys(map(str, urls)))
        self._record: Path | None = None  # the file that names the manager that worked last
        self._swarm = ""  # its id, once known
        self._closed = threading.Event()
        self._state = threading.Condition()  # guards all that follows
        self._current = self._urls[0]
        self._search: _Search | None = None
        self._searched_at = -math.inf
        self._connecting = 0
        self._sockets: WeakKeyDictionary[socket.socket, bool] = WeakKeyDictionary()  # whether repeatable
        self._monitor = threading.Thread(target=self._watch_for_silence, daemon=True)
        client.call_at_close(self.close)

    def current(self) -> str:
        return self._current

    def add(self, urls: Sequence[str]) -> None:
        with self._state:
            self._urls = list(dict.fromkeys((*self._urls, *urls)))

    def choose(self, record: Path | None = None) -> None:
        """Make the first choice, and warn about the managers that it skips. Raises Failed."""
        last = _read_record(record) or self._current
        self._record = record
        order = sorted(self._urls, key=lambda url: url != last)
        search = _Search(order, "", NEXT_S)
        chosen = search.run(self._closed)
        ended = sorted(search.ended, key=lambda probe: self._urls.index(probe.url))
        for probe in (one for one in ended if one.problem):
            print_warning(" ".join(probe.problem.splitlines()))
        for url in order[: order.index(chosen.url)] if chosen else order:
            if url not in (one.url for one in ended):
                print_warning(f"{url} does not respond")
        usable = [one for one in ended if one.swarm] + [one for one in ended if one.has_responded]
        usable += [one for one in ended if isinstance(one.error, ConnectionRejected)]
        if chosen is None and not usable:
            whose = "the project's" if record else "the"
            raise Failed(f"none of {whose} {len(self._urls)} managers can be reached")
        chosen = chosen or usable[0]
        with self._state:
            self._current, self._swarm = chosen.url, chosen.swarm
            self._finish(search)
        if not chosen.problem and chosen.url != last:
            _write_record(record, chosen.url)
        self._monitor.start()

    def find(self) -> str:
        """Return a manager that serves its swarm, for a command that would not check that. Raises Failed."""
        if len(self._urls) > 1 and self._monitor.ident is None:
            self.choose()
        if not self._swarm:
            self._swarm = client.call(self._current, "GET", _SWARM)["ID"]
        return self._current

    @contextlib.contextmanager
    def connecting(self) -> Iterator[str]:
        """Yield the current manager, whose silence is noticed during the block."""
        with self._state:
            self._connecting += 1
        try:
            yield self._current
        finally:
            with self._state:
                self._connecting -= 1

    def track(self, sock: socket.socket, url: str, *, is_repeatable: bool) -> None:
        """Register a connection before its request is sent. Raises LinkLost if ``url`` has been replaced."""
        with self._state:
            if url != self._current:
                raise LinkLost("another manager has replaced it")
            self._sockets[sock] = is_repeatable

    def forget(self, sock: socket.socket) -> None:
        with self._state:
            self._sockets.pop(sock, None)

    def replace(self, failed: str) -> bool:
        """Search for a working manager, beginning with ``failed``. Return whether another one is current."""
        with self._state:
            self._start_search(failed, NEXT_S)
            search, deadline = self._search, time.monotonic() + ANSWER_S
            while search is not None and self._search is search and self._current == failed:
                if search.is_prompting:
                    deadline = time.monotonic() + ANSWER_S
                elif time.monotonic() > deadline:
                    break  # the search continues, but the caller has a timeout of its own
                self._state.wait(NEXT_S / 4)
            return self._current != failed

    def look_for_leader(self) -> None:
        """Search in the background, because the current manager may be cut off from a working swarm."""
        with self._state:
            if time.monotonic() > self._searched_at + AGAIN_S:
                self._start_search(self._current, NEXT_S)

    def close(self) -> None:
        self._closed.set()

    def _start_search(self, failed: str, first_s: float) -> None:
        others = [url for url in self._urls if url != failed]
        if others and failed == self._current and self._search is None and not self._closed.is_set():
            self._search = search = _Search([failed, *others], self._swarm, first_s)
            threading.Thread(target=self._fail_over, args=(search,), daemon=True).start()

    def _fail_over(self, search: _Search) -> None:
        chosen = search.run(self._closed)
        with self._state:
            if chosen is None:
                stale = [one for one in search.ended if one.swarm and self._swarm in ("", one.swarm)]
                chosen = min(stale, key=lambda one: one.url != self._current, default=None)
            if chosen is not None and chosen.url != self._current and not self._closed.is_set():
                problems = (one.problem for one in search.ended if one.url == self._current)
                self._switch(chosen, next(problems, f"{self._current} does not respond"))
            self._finish(search)

    def _switch(self, chosen: _Probe, problem: str) -> None:
        print_warning(f"{' '.join(problem.splitlines())}; continuing through {chosen.url}")
        failed, self._current, self._swarm = self._current, chosen.url, chosen.swarm
        sockets, self._sockets = dict(self._sockets), WeakKeyDictionary()
        kept = [sock for sock, is_repeatable in sockets.items() if not is_repeatable and sock.fileno() >= 0]
        client.retire_link(failed, kept)
        for sock in sockets.keys() - kept:
            with contextlib.suppress(OSError):  # it is closed already
                sock.shutdown(socket.SHUT_RDWR)
        _write_record(self._record, chosen.url)

    def _finish(self, search: _Search) -> None:
        """End the logins that are no longer needed. A refused one is not repeated: hosts ban for that."""
        for probe in search.running:
            if probe.url != self._current:
                client.retire_link(probe.url)
        refused = {one.url for one in search.ended if isinstance(one.error, LinkRefused)}
        self._urls = [url for url in self._urls if url not in refused or url == self._current]
        self._search, self._searched_at = None, time.monotonic()
        self._state.notify_all()

    def _is_waiting(self) -> bool:
        """An upload can fill a slow link, and a prompt must not disturb ``exec``, so only reads count."""
        with self._state:
            kinds = [is_repeatable for sock, is_repeatable in self._sockets.items() if sock.fileno() >= 0]
            return bool(kinds or self._connecting) and all(kinds) and self._search is None

    def _watch_for_silence(self) -> None:
        """Each false alarm makes this more patient, or a slow link would cause logins all the time."""
        alarms = Counter[str]()
        while not self._closed.wait(QUIET_S / 12):
            url = self._current
            link, quiet_s = client.get_link(url), QUIET_S * (1 + alarms[url])
            if link is None or not self._is_waiting() or time.monotonic() < link.received_at + quiet_s:
                continue
            if link.has_worked and link.is_silent(NEXT_S) and self._is_waiting():
                alarms[url] += 1
                with self._state:
                    self._start_search(url, 0.0)


def choose_manager(urls: Sequence[str]) -> str:
    """Return the path of one of a project's managers, which fails over to the others. Raises Failed."""
    if len(urls) == 1:
        return urls[0]
    choice = ManagerChoice(*urls)
    choice.choose(_find_record(urls))
    return ManagerPath(choice)


def _find_record(urls: Sequence[str]) -> Path | None:
    try:
        cache = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache")
    except RuntimeError:  # without a home directory, commands only take longer
        return None
    return cache / "swarmctl" / f"manager-{hashlib.sha256(' '.join(urls).encode()).hexdigest()[:16]}"


def _read_record(record: Path | None) -> str:
    with contextlib.suppress(OSError, ValueError):
        return record.read_text() if record else ""
    return ""


def _write_record(record: Path | None, url: str) -> None:
    if record is not None:
        with contextlib.suppress(OSError):
            record.parent.mkdir(parents=True, exist_ok=True)
            record.write_text(url)
