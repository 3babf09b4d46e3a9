"""Reads the state of this host's containers. ``state`` has the rules, and ``adapter`` stops a container."""

from __future__ import annotations

import asyncio
import contextlib
import json
import logging
import signal
from collections.abc import Awaitable, Callable, Sequence
from weakref import WeakValueDictionary

from swarm_agent.core.agent.containers.host_processes import ContainerProcesses, KernelProcesses
from swarm_agent.core.agent.containers.records import ContainerRecords, RecordFolder
from swarm_agent.core.agent.containers.state import (
    ContainerPhase,
    ContainerState,
    ProcessExit,
    apply_missed_exit,
    combine,
    needs_cgroup,
    parse_report,
)
from swarm_agent.core.agent.engine.engine_client import Engine, missing_is_fine
from swarm_agent.core.http.client import EngineUnreachable
from swarm_agent.core.objects.json_types import Json
from swarm_agent.core.objects.stored.records import ContainerStatus
from swarm_agent.core.system.shortages import is_shortage

log = logging.getLogger(__name__)

EXITING_S = 1.0  # for a process that is about to end
_UNKNOWN = ContainerState()


class HostContainers:
    """Nothing here signals a process, except ``send_signal``. The defaults are the real host."""

    def __init__(
        self,
        engine: Engine,
        processes: ContainerProcesses | None = None,
        records: ContainerRecords | None = None,
    ) -> None:
        self.engine = engine
        self.processes = KernelProcesses() if processes is None else processes
        self.records = RecordFolder() if records is None else records
        self.missed_exits: dict[tuple[str, int], ProcessExit] = {}  # by id and pid; see ``exit_watch``
        self.keeps_volumes = False  # the anonymous ones of removed containers
        self.before_removal: Callable[[str], Awaitable[None]] | None = None  # gets a container's name or id
        self._expected_signals: WeakValueDictionary[tuple[str, str], asyncio.Event] = WeakValueDictionary()

    def expect_signal(self, container_id: str, number: int) -> asyncio.Event:
        """Return an event that is set when the engine next reports this signal for this container."""
        expected = self._expected_signals[container_id, str(number)] = asyncio.Event()
        return expected

    def record_event(self, event: Json) -> None:
        actor = event["Actor"]
        expected = self._expected_signals.get((actor.get("ID", ""), actor["Attributes"].get("signal", "")))
        if expected is not None and event.get("Action") == "kill":
            expected.set()

    async def read(
        self, reference: str, previous: ContainerState = _UNKNOWN, timeout_s: float = 60.0
    ) -> ContainerState:
        """Return the state of the container with this name or id. Raises the errors of the engine client.

        ``previous``: its last state, which has the id that the engine may have forgotten.
        """
        inspection = None
        with missing_is_fine():
            inspection = await self.engine.call("GET", f"/containers/{reference}/json", timeout_s=timeout_s)
        known_id = "" if inspection else previous.id or self.find_id(reference)
        report = parse_report(inspection, known_id)
        if ended := self.missed_exits.get((report.id, report.pid)):
            return apply_missed_exit(report, ended)
        pids: Sequence[int] = ()
        if needs_cgroup(report, previous):
            pids = await self.wait_until_empty(report.id, EXITING_S)
        state = combine(report, pids, previous)
        if state.phase is ContainerPhase.MISSING and state.id:
            self.records.remove(state.id)
        return state

    async def list_all(self, labels: Sequence[str] = (), timeout_s: float = 60.0) -> list[Json]:
        """Return the engine's list, and the swarm's containers that it has forgotten although they run.

        ``labels``: filters as ``KEY`` or ``KEY=VALUE``. An entry's ``State`` is only a hint: use ``read``.
        """
        recorded = self._list_recorded()  # first, so that a new container does not seem forgotten
        query = {"all": "1", "filters": json.dumps({"label": list(labels)})} if labels else {"all": "1"}
        listed = list(
            await self.engine.call("GET", "/containers/json", query=query, timeout_s=timeout_s) or ()
        )
        for container_id in sorted(recorded.keys() - {one["Id"] for one in listed}):
            record = self.read_record(container_id)
            if record is not None and all(_has_label(record, label) for label in labels):
                state = await self.read(container_id, ContainerState(id=container_id), timeout_s)
                if state.is_alive:
                    listed.append({**record, "State": "running"})
        return listed

    def find_id(self, reference: str) -> str:
        """Return the id of a recorded container, or ""."""
        return next((id_ for id_, name in self._list_recorded().items() if reference in (id_, name)), "")

    def read_record(self, container_id: str) -> Json | None:
        with _KernelCall():
            return self.records.read(container_id)
        return None

    def _list_recorded(self) -> dict[str, str]:
        with _KernelCall():
            return self.records.list_names()
        return {}

    async def wait_until_empty(self, container_id: str, seconds: float) -> Sequence[int]:
        """Wait for the container's processes to end. Returns those that are left, the main one first."""
        with _KernelCall():
            pids = await self.processes.find(container_id)
            if not pids:
                return ()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(seconds):
                    for pid in pids:
                        await self.processes.wait(ContainerStatus(container_id=container_id, pid=pid))
            return await self.processes.find(container_id)
        return ()

    async def send_signal(self, container_id: str, number: int) -> bool:
        """Signal the main process, or with SIGKILL all processes. Returns whether there was one."""
        with _KernelCall():
            pids = await self.processes.find(container_id)
            for pid in pids if number == signal.SIGKILL else pids[:1]:
                self.processes.send_signal(ContainerStatus(container_id=container_id, pid=pid), number)
            return bool(pids)
        return False


class _KernelCall:
    """Encloses a call of the kernel. A shortage makes the caller retry, and lasting errors are ignored."""

    def __enter__(self) -> None:
        pass

    def __exit__(self, _type: object, err: BaseException | None, _traceback: object) -> bool:
        if not isinstance(err, OSError):
            return False
        if is_shortage(err):
            raise EngineUnreachable(f"cannot check the processes of a container: {err}") from err
        log.debug(
            "cannot check the processes of a container, so the state that the engine reports is used: %s", err
        )
        return True


def _has_label(record: Json, wanted: str) -> bool:
    key, equals, value = wanted.partition("=")
    return key in record["Labels"] and (not equals or record["Labels"][key] == value)
