"""Has the nodes check the host paths that services use, and stores the results in ``HostPath`` records."""

from __future__ import annotations

import asyncio
import itertools
import posixpath
from collections.abc import Iterable, Iterator, Mapping, Sequence

from msgspec.structs import replace

from swarm_agent.core.control.loop import Propose
from swarm_agent.core.dispatcher import claims
from swarm_agent.core.dispatcher.extensions import SessionPart
from swarm_agent.core.dispatcher.node_session import NodeSession
from swarm_agent.core.objects.enums import NodeState
from swarm_agent.core.objects.labels.host_paths import list_parents
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.specs import STACK_LABEL
from swarm_agent.core.objects.stored.path_records import HostPath, PathState, PathSurvey
from swarm_agent.core.objects.stored.records import Node, Service
from swarm_agent.core.rpc.messages import PathsChecked, PathsWanted, Up
from swarm_agent.core.store import Change, Delete, Group, Put, Store
from swarm_agent.core.system import slowness
from swarm_agent.core.system.supervision import guard

SURVEY_TIMEOUT_S = 5.0
BATCH_S = 0.1
GATHER_S = 1.0
MAX_WRITES = 8  # in one log entry; a record lists every node
MAX_UNUSED = 1000  # records of paths that no service uses any more
MAX_REMOVED = 8  # removed nodes in a record
MAX_WRITERS = 32  # stacks in a record, besides those that use the path
MAX_ERROR = 100  # characters
_PRESENT = PathState()


class PathTracker(SessionPart):
    """Lives for one term of leadership, and sends nothing while no service has a host path."""

    def __init__(self, store: Store, propose: Propose, sessions: Mapping[str, NodeSession]) -> None:
        self._store, self._propose, self._sessions = store, propose, sessions
        self._records = store.tables[HostPath]
        self._numbers = itertools.count(1)
        self._surveys: dict[int, Sequence[str]] = {}
        self._due = asyncio.Event()

    def open(self, session: NodeSession) -> None:
        """Replace the list that the node has from an earlier session."""
        if len(self._records) or self._surveys:
            self._request([session], again=True)

    async def receive(self, session: NodeSession, report: Up) -> bool:
        if not isinstance(report, PathsChecked):
            return False
        wanted = session.paths_wanted
        if report.request_id == wanted.request_id and len(report.states) == len(wanted.paths):
            states = (replace(one, error=claims.line(one.error[:MAX_ERROR])) for one in report.states)
            session.paths = dict(zip(wanted.paths, states, strict=True))
            session.paths_due = False
            self._due.set()
        return True

    async def survey(self, paths: Sequence[str]) -> dict[str, PathSurvey]:
        """Have all nodes check these paths now. Nodes that do not respond in time count as unknown."""
        loop, number = asyncio.get_running_loop(), next(self._numbers)
        deadline = loop.time() + SURVEY_TIMEOUT_S * slowness.get_factor()
        self._surveys[number] = paths
        try:
            self._request(list(self._sessions.values()), again=True)
            while loop.time() < deadline and any(map(self._is_awaited, self._store.nodes.all())):
                await asyncio.sleep(BATCH_S)
            return {path: self._summarize(path) for path in paths}
        finally:
            del self._surveys[number]
            self._due.set()

    def _is_awaited(self, node: Node) -> bool:
        session = self._sessions.get(node.id)
        return node.status.state != NodeState.DOWN and (session is None or session.paths_due)

    def _get_states(self, path: str) -> dict[str, PathState]:
        return {id_: session.paths[path] for id_, session in self._sessions.items() if path in session.paths}

    def _summarize(self, path: str) -> PathSurvey:
        states, record = self._get_states(path), self._records.get(path)
        known = {id_ for id_, state in states.items() if state.missing or not state.error}
        return PathSurvey(
            present=tuple(sorted(id_ for id_ in known if states[id_] == _PRESENT)),
            unknown=tuple(sorted(self._store.nodes.rows.keys() - known)),
            existed=bool(record and record.seen) or any(state.unmounted for state in states.values()),
        )

    async def run(self) -> None:
        unwatch = self._store.watch(guard(self._handle_commit))
        try:
            while True:
                self._due.clear()
                self._request(list(self._sessions.values()))
                await self._gather()
                if writes := list(itertools.islice(self._list_writes(), MAX_WRITES)):
                    await self._propose(tuple(Group("host paths", (write,)) for write in writes))
                    continue
                await self._due.wait()
                # A pass visits every node for every path, so large swarms collect more reports for one.
                await asyncio.sleep(BATCH_S * len(self._sessions) / 100)
        finally:
            unwatch()

    async def _gather(self) -> None:
        """Wait briefly for outstanding reports, or the first node to report would get all replicas."""
        loop = asyncio.get_running_loop()
        deadline = loop.time() + GATHER_S
        while loop.time() < deadline and any(session.paths_due for session in self._sessions.values()):
            await asyncio.sleep(BATCH_S)

    def _handle_commit(self, _index: int, changes: Sequence[Change]) -> None:
        in_use = len(self._records) or any(self._store.services.keys("host-path"))
        if in_use and any(isinstance(change.row, Service | Node | HostPath) for change in changes):
            self._due.set()

    def _list_used(self) -> set[str]:
        """Include known parents, because creating a directory must not bring back one that has vanished."""
        used = set(map(str, self._store.services.keys("host-path")))
        return used | {parent for path in used for parent in list_parents(path) if self._records.get(parent)}

    def _request(self, sessions: Sequence[NodeSession], *, again: bool = False) -> None:
        paths = tuple(sorted(self._list_used().union(*self._surveys.values())))
        creating = [record for record in self._records.all() if record.creating]
        for session in sessions:
            create = tuple(record.id for record in creating if session.node_id in record.creating)
            last = session.paths_wanted
            if again or (paths, create) != (last.paths, last.create):
                session.paths_wanted = PathsWanted(f"{session.id}.{next(self._numbers)}", paths, create)
                session.paths_due = True
                session.tell(session.paths_wanted)

    def _list_writes(self) -> Iterator[Put | Delete]:
        used = self._list_used()
        for path in sorted(used):
            stored = self._records.get(path)
            record = apply_states(stored or HostPath(id=path), self._store.nodes.rows, self._get_states(path))
            record = add_writers(record, self._store.services.by("host-path", path))
            if record != stored:
                yield Put(record, record.version)
        unused = [record for record in self._records.all() if record.id not in used]
        unused.sort(key=lambda record: (not (record.present or record.absent), -record.version))
        for rank, record in enumerate(unused):
            bare = replace(record, present=(), absent={}, unchecked=(), creating=())
            if not record.seen or rank >= MAX_UNUSED:
                yield Delete("hostpath", record.id, record.version)
            elif bare != record:
                yield Put(bare, record.version)


def add_writers(record: HostPath, services: Iterable[Service]) -> HostPath:
    """Return the record with the stacks of those services that write to the path."""
    stacks = {
        service.spec.labels[STACK_LABEL]
        for service in services
        for mount in defaults.container(service.spec.task_template).mounts or ()
        if STACK_LABEL in service.spec.labels
        and not mount.read_only
        and posixpath.normpath(mount.source or "") == record.id
    }
    if stacks.issubset(record.writers):
        return record
    earlier = [name for name in record.writers if name not in stacks]
    return replace(record, writers=(*earlier[-MAX_WRITERS:], *sorted(stacks)))


def apply_states(record: HostPath, nodes: Mapping[str, Node], reported: Mapping[str, PathState]) -> HostPath:
    """Return the record with the nodes' reports. A node that is down has to report again."""
    merged = {**record.absent, **dict.fromkeys(record.present, _PRESENT), **reported}
    valid = {id_ for id_, node in nodes.items() if node.status.state != NodeState.DOWN}
    states = {id_: merged[id_] for id_ in sorted(merged.keys() & valid)}
    present = {id_: nodes[id_].description.hostname for id_, state in states.items() if state == _PRESENT}
    unmounted = {id_: nodes[id_].description.hostname for id_, state in states.items() if state.unmounted}
    forgotten = sorted(record.seen.keys() - nodes.keys())[MAX_REMOVED:]
    return replace(
        record,
        present=tuple(present),
        absent={id_: state for id_, state in states.items() if id_ not in present},
        unchecked=(),
        seen={id_: name for id_, name in (record.seen | present | unmounted).items() if id_ not in forgotten},
        creating=tuple(
            id_
            for id_ in record.creating
            if id_ in nodes and id_ not in present and (record.per_node or not present)
        ),
    )
