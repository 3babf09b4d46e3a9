"""One client's reading of the logs of a service or a task, wherever its tasks run and whenever they come."""

from __future__ import annotations

import asyncio
import re
from collections.abc import AsyncGenerator, Callable, Iterable, Sequence
from datetime import UTC, datetime
from typing import NamedTuple

from swarm_agent.agent.tasks.container import container_name
from swarm_agent.control.deployments.history import list_services
from swarm_agent.control.tasks import lost_node
from swarm_agent.manager.log_broker import Fetched, LogBroker, Take
from swarm_agent.objects import features
from swarm_agent.objects.enums import TaskState
from swarm_agent.objects.labels.http_routes import is_proxy
from swarm_agent.objects.spec import defaults
from swarm_agent.objects.spec.defaults import SECOND
from swarm_agent.objects.spec.specs import STACK_LABEL
from swarm_agent.objects.stored.records import ContainerStatus, Node, Service, Task, TaskStatus
from swarm_agent.reverse_proxy.access_log.records import UNROUTED
from swarm_agent.rpc.messages import LogPiece, TaskLog
from swarm_agent.store import Change, Store
from swarm_agent.system.supervision import guard_request
from swarm_agent.system.waiting import cancel_tasks

AHEAD = 16  # pieces that nodes may be ahead of the client, up to 64 KiB each
PATIENCE_S = (
    5.0  # how long a node may be silent before the client is told; an agent that restarts is back by then
)
LONGEST_PAUSE_S = 10.0  # between two attempts to reach a node
STDOUT, STDERR, ENGINE_ERROR = 1, 2, 3
QUIET_S = 1.0  # after the end of a client's time: nothing of before is still on its way
_LINE = re.compile(rb"[^\n]*\n|[^\n]+")
LONGEST_LINE = 64 * 1024  # of a terminal; a longer one is passed on in pieces


class LogQuery(NamedTuple):
    """What a client wants to read: all tasks of a service, or one task. ``engine``: the query for the engines, with its names."""

    service_id: str
    task_id: str = ""
    follow: bool = False
    until: int = 0  # end then, nanoseconds; 0: no end
    engine: dict[str, str] = {}
    access_log: bool = False  # read the proxy hosts instead of the tasks
    stack: str = ""  # read all services of this stack instead


class LogLine(NamedTuple):
    task: Task
    stream: int  # 1: standard output, 2: standard error
    stamp: bytes  # its time, as the engine writes it; "" of a terminal, unless the client wants it
    details: bytes  # what the log driver adds, if the client wants it
    text: bytes
    gap: bool = False  # a warning that lines are missing


class _Source:
    """The log of one task, as far as it was read."""

    def __init__(self, task: Task, query: dict[str, str], *, terminal: bool) -> None:
        self.task = task
        self._terminal = terminal
        # the time of the last line says where to go on after an interruption; a terminal's lines have none unless the client wants it
        self._stamped = not terminal or query.get("timestamps") == "1"
        self._detailed = query.get("details") == "1"
        self.query = query | {"timestamps": "1"} if self._stamped else query
        self._rest = b""
        self._last = b""
        self._repeated = b""  # lines up to this time come again

    def take(self, data: bytes, now: int, *, last: bool) -> list[LogLine]:
        """The lines that the engine's next bytes complete. ``last``: no more bytes follow."""
        data = self._rest + data
        messages, end = _lines(data) if self._terminal else _frames(data)
        self._rest = data[end:]
        if last and self._terminal and self._rest:
            messages.append((STDOUT, self._rest))
        out = []
        for stream, message in messages:
            if stream == ENGINE_ERROR:  # has neither time nor details
                out.append(LogLine(self.task, STDERR, _rfc3339(now), b"", message.rstrip(b"\n") + b"\n"))
                continue
            stamp, _, said = message.partition(b" ") if self._stamped else (b"", b"", message)
            details, _, text = said.partition(b" ") if self._detailed else (b"", b"", said)
            if self._repeated:
                if stamp <= self._repeated:
                    continue
                self._repeated = b""
            self._last = stamp or _rfc3339(now)
            out.append(LogLine(self.task, stream, stamp, details, text))
        return out

    def resume(self, quiet_at: int = 0) -> None:
        """Go on after the last line. ``quiet_at``: if there was none, a time at which the engine followed the log, nanoseconds; 0: it may not have
        begun."""
        self._rest = b""
        if self._last:
            self.query = self.query | {"since": _unix(self._last)}
            self._repeated = self._last if self._stamped else b""
        elif not quiet_at:
            return
        elif self.query.get("tail") == "0":
            self.query = self.query | {"since": _seconds(quiet_at)}
        self.query = {key: value for key, value in self.query.items() if key != "tail"}


class _Request:
    """Logs that one node is asked for together."""

    def __init__(self, node_id: str, sources: Iterable[_Source]) -> None:
        self.node_id = node_id
        self.sources = {s.task.id: s for s in sources}  # incomplete ones
        self.asked_at = 0
        self.attempts = 0  # since there were lines
        self.failing_since: float | None = None
        self.told = False  # the client knows that lines are missing

    def works(self) -> None:
        self.attempts, self.failing_since, self.told = 0, None, False

    def apart(self, task_id: str) -> _Request:
        """The same request for one of its logs alone, which is taken out of this one."""
        alone = _Request(self.node_id, [self.sources.pop(task_id)])
        alone.asked_at, alone.attempts = self.asked_at, self.attempts
        alone.failing_since, alone.told = self.failing_since, self.told
        return alone


class LogReading:
    """Iterate ``lines`` once."""

    _WATCHED: tuple[type[Task | Service | Node], ...] = (Task, Service)

    def __init__(self, store: Store, broker: LogBroker, now: Callable[[], int], query: LogQuery) -> None:
        self._store = store
        self._broker = broker
        self._now = now
        self._query = query
        self._seen: set[str] = set()  # tasks whose logs were or are being read
        self._coming: dict[str, Task] = {}  # tasks that have a log since the last look
        # pieces, ended requests, and None: look what is new
        self._inbox: asyncio.Queue[_Piece | _Ending | None] = asyncio.Queue()
        self._room = asyncio.Semaphore(AHEAD)  # for pieces in the inbox
        self._looking = False  # None is in the inbox
        self._asking: set[_Ending] = set()
        self._over = False
        self._late = False  # its time is over: only what was logged before is still passed on

    def end(self) -> None:
        """End the reading, whatever is still to come."""
        self._over = True
        self._look()

    def _time_is_over(self) -> None:
        self._late = True
        self._query = self._query._replace(follow=False)
        self._look()

    def _look(self) -> None:
        if not self._looking:
            self._looking = True
            self._inbox.put_nowait(None)

    async def lines(self) -> AsyncGenerator[list[LogLine], None]:
        """The lines, in the order of each task's log. One of them says so if a node does not answer. Following ends when nothing can come any more:
        the task has ended, or the service was removed."""
        query = self._query
        unwatch = self._store.watch(guard_request(self._changed), *self._WATCHED)
        self._broker.readers.add(self.end)
        timer = None
        if query.follow and query.until:
            left_s = (query.until - self._now()) / SECOND
            if left_s <= 0:
                engine = {key: value for key, value in query.engine.items() if key != "follow"}
                query = self._query = query._replace(follow=False, engine=engine)
            else:
                timer = asyncio.get_running_loop().call_later(left_s, self._time_is_over)
        try:
            self._begin(self._selected(), query.engine)
            late = {key: value for key, value in query.engine.items() if key != "tail"}
            while not self._over and (self._asking or (self._query.follow and self._may_grow())):
                try:
                    async with asyncio.timeout(QUIET_S if self._late else None):
                        item = await self._inbox.get()
                except TimeoutError:
                    break
                lines: list[LogLine] = []
                if isinstance(item, tuple):
                    self._room.release()
                    lines = self._take(*item)
                elif item is not None:
                    self._asking.discard(item)
                    lines = self._ended(*item.result())
                else:
                    self._looking = False
                    coming, self._coming = self._coming, {}
                    self._begin(() if self._late else coming.values(), late)
                if lines:
                    yield lines
        finally:
            unwatch()
            self._broker.readers.discard(self.end)
            if timer is not None:
                timer.cancel()
            await cancel_tasks(self._asking)

    # --- which tasks ---------------------------------------------------------------------------------------------
    def _selected(self) -> list[Task]:
        query = self._query
        if query.task_id:
            task = self._store.tasks.get(query.task_id)
            return [] if task is None else [task]
        ids = (
            [one.id for one in list_services(self._store, query.stack)] if query.stack else [query.service_id]
        )
        return [task for id_ in ids for task in self._store.tasks.by("service", id_)]

    def _covers(self, task: Task) -> bool:
        if not self._query.stack:
            return task.service_id == self._query.service_id
        service = self._store.services.get(task.service_id)
        if service is None:
            return task.id in self._seen
        return service.spec.labels.get(STACK_LABEL) == self._query.stack and service.one_off is None

    def _may_grow(self) -> bool:
        """Whether there may be further logs."""
        query = self._query
        if query.task_id:
            return query.task_id not in self._seen and self._store.tasks.get(query.task_id) is not None
        if query.stack:
            return bool(list_services(self._store, query.stack))
        return self._store.services.get(query.service_id) is not None

    def _exists(self, id_: str) -> bool:
        return self._store.tasks.get(id_) is not None

    def _changed(self, index: int, changes: Sequence[Change]) -> None:  # noqa: ARG002 - the watcher's signature
        query = self._query
        for change in changes if query.follow else ():
            row = change.row
            if isinstance(row, Task) and self._covers(row):
                if change.new is None:
                    self._seen.discard(row.id)
                    self._coming.pop(row.id, None)
                    self._look()
                elif _has_log(row) and row.id not in self._seen and query.task_id in ("", row.id):
                    self._coming[row.id] = row
                    self._look()
            elif (
                isinstance(row, Service)
                and (query.stack or row.id == query.service_id)
                and change.new is None
            ):
                self._look()

    def _begin(self, tasks: Iterable[Task], engine_query: dict[str, str]) -> None:
        """Read the logs of tasks that have one, with one request for each node."""
        by_node: dict[str, list[_Source]] = {}
        for task in tasks:
            if _has_log(task):
                self._seen.add(task.id)
                terminal = is_terminal(self._store, task)
                by_node.setdefault(task.node_id, []).append(_Source(task, engine_query, terminal=terminal))
        for node_id, sources in by_node.items():
            self._ask(_Request(node_id, sources))

    # --- from their nodes ----------------------------------------------------------------------------------------
    def _ask(self, request: _Request, pause_s: float = 0.0) -> None:
        asking = asyncio.create_task(self._asked(request, pause_s), name=f"logs of {request.node_id}")
        self._asking.add(asking)
        asking.add_done_callback(self._inbox.put_nowait)

    async def _asked(self, request: _Request, pause_s: float) -> tuple[_Request, Fetched]:
        async def take(piece: LogPiece) -> None:
            await self._room.acquire()
            self._inbox.put_nowait((request, piece))

        await asyncio.sleep(pause_s)
        request.asked_at = self._now()
        logs = tuple(TaskLog(id_, container_name(s.task), s.query) for id_, s in request.sources.items())
        return request, await self._fetch(request.node_id, logs, take)

    async def _fetch(self, node_id: str, logs: tuple[TaskLog, ...], take: Take) -> Fetched:
        return await self._broker.fetch(node_id, logs, take)

    def _take(self, request: _Request, piece: LogPiece) -> list[LogLine]:
        lines = request.sources[piece.task_id].take(piece.data, self._now(), last=piece.done)
        if lines:
            request.works()
        if piece.done:
            alone = request.apart(piece.task_id)
            if piece.error:
                alone.sources[piece.task_id].resume()
                lines += self._failed(alone, piece.error, patient=self._query.follow)
        return lines

    def _ended(self, request: _Request, fetched: Fetched) -> list[LogLine]:
        if not fetched.trouble:
            return []
        if fetched.opened:
            request.works()
            for source in request.sources.values():
                source.resume(request.asked_at)
        return self._failed(request, fetched.trouble, patient=True)

    def _failed(self, request: _Request, trouble: str, *, patient: bool) -> list[LogLine]:
        """Ask again, unless that is in vain; the client is told if lines are missing for longer than a moment, and it is ``patient``."""
        now = asyncio.get_running_loop().time()
        if request.failing_since is None:
            request.failing_since = now
        request.attempts += 1
        for id_ in [id_ for id_ in request.sources if not self._exists(id_)]:
            self._seen.discard(id_)
            del request.sources[id_]  # forgotten, and its container removed
        if not request.sources:
            return []
        node = self._store.nodes.get(request.node_id)
        first = next(iter(request.sources.values())).task
        if node is None:
            # Like the logs of forgotten tasks, these never return, so the service's log is still complete.
            warning = self._gap(first, request.node_id, len(request.sources), "it was removed from the swarm")
            return [warning._replace(gap=bool(self._query.task_id))]
        waits = patient and not lost_node(node) and now - request.failing_since < PATIENCE_S
        if waits or self._query.follow:
            self._ask(request, min(request.attempts, LONGEST_PAUSE_S))
        if waits or request.told:
            return []
        request.told = True
        return [self._gap(first, node.description.hostname, len(request.sources), trouble)]

    def _gap(self, task: Task, node: str, tasks: int, trouble: str) -> LogLine:
        which = "" if tasks == 1 else f" of {tasks} tasks"
        text = f"warning: incomplete log stream: lines{which} are missing from node {node}: {trouble}\n"
        return LogLine(task, STDERR, _rfc3339(self._now()), b"", text.encode(), gap=True)


_RUNNING = TaskStatus(state=TaskState.RUNNING, container=ContainerStatus(container_id=""))


class AccessLogReading(LogReading):
    """Reads a service's access log. Each proxy host stands in as a task with its node's id."""

    _WATCHED = (Node, Service)

    def _selected(self) -> list[Task]:
        return [_stand_in(node.id) for node in self._store.nodes.all() if is_proxy(node.spec.labels)]

    def _may_grow(self) -> bool:
        return self._query.service_id == UNROUTED or super()._may_grow()

    def _exists(self, id_: str) -> bool:
        node = self._store.nodes.get(id_)
        return node is not None and is_proxy(node.spec.labels)

    def _changed(self, index: int, changes: Sequence[Change]) -> None:  # noqa: ARG002 - the watcher's signature
        if not self._query.follow:
            return
        if not self._may_grow():
            self.end()
        for row in (change.row for change in changes):
            if row.id not in self._seen and self._exists(row.id):
                self._coming[row.id] = _stand_in(row.id)
                self._look()

    async def _fetch(self, node_id: str, logs: tuple[TaskLog, ...], take: Take) -> Fetched:
        node = self._store.nodes.get(node_id)
        if node is not None and 0 < node.feature_level < features.LEVEL_10:
            return Fetched("its agent has no access log: upgrade it", opened=False)
        logs = tuple(TaskLog(one.task_id, "", one.query, self._query.service_id) for one in logs)
        return await super()._fetch(node_id, logs, take)


def _stand_in(node_id: str) -> Task:
    return Task(id=node_id, node_id=node_id, service_id="", service_name="", revision_id="", status=_RUNNING)


_Piece = tuple[_Request, LogPiece]
_Ending = asyncio.Task[tuple[_Request, Fetched]]


def is_terminal(store: Store, task: Task) -> bool:
    """Whether a task's output goes to a terminal: its engine does not divide it into frames then."""
    revision = store.revisions.get(task.revision_id)
    return revision is not None and bool(defaults.container(revision.template).tty)


def _has_log(task: Task) -> bool:
    """Whether there is a container that was or will soon be started."""
    return task.status.container is not None and task.status.state >= TaskState.STARTING


# --- the engine's stream ---------------------------------------------------------------------------------------------------
def _frames(data: bytes) -> tuple[list[tuple[int, bytes]], int]:
    """The complete frames (stream and payload, one line each), and where they end. A frame begins with eight bytes: its stream, three zeros, its
    length."""
    out = []
    at = 0
    while len(data) >= at + 8:
        end = at + 8 + int.from_bytes(data[at + 4 : at + 8], "big")
        if len(data) < end:
            break
        out.append((data[at], data[at + 8 : end]))
        at = end
    return out, at


def _lines(data: bytes) -> tuple[list[tuple[int, bytes]], int]:
    """As :func:`_frames`, for the output of a terminal, which has none."""
    end = len(data) if len(data) > LONGEST_LINE else data.rfind(b"\n") + 1
    return [(STDOUT, line) for line in _LINE.findall(data, 0, end)], end


# --- times -------------------------------------------------------------------------------------------------------------------
def _rfc3339(at: int) -> bytes:
    """As the engine writes the time of a line."""
    seconds, rest = divmod(at, SECOND)
    return f"{datetime.fromtimestamp(seconds, UTC):%Y-%m-%dT%H:%M:%S}.{rest:09d}Z".encode()


def _unix(stamp: bytes) -> str:
    """The time of a line as the engine takes it: seconds since the epoch."""
    text = stamp.decode()
    fraction = text.partition(".")[2][:9]
    return f"{int(datetime.fromisoformat(text).timestamp())}.{fraction}"


def _seconds(at: int) -> str:
    return f"{at // SECOND}.{at % SECOND:09d}"
