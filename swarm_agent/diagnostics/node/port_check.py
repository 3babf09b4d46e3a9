"""Finds running tasks that do not listen on the target of a published port, or on the port of their route.

1. A task is checked once it has run for ``START_S``. New and failing tasks come first, then ``BATCH`` others.
2. Its sockets are read from the kernel, so a healthy program sees no connection.
3. A TCP port without a socket is confirmed by connecting, because a sandboxed runtime has its own stack.
4. UDP ports and ranges of ports are often bound on demand. They count only if no published port is in use.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Iterable, Sequence

from swarm_agent.core.agent.tasks.runner import Runner
from swarm_agent.core.network.host.port_report import Connect
from swarm_agent.core.network.kernel.bound_sockets import BoundSocket, ReadSockets
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.examination import Trouble
from swarm_agent.core.objects.ports import PortKey
from swarm_agent.core.objects.spec import defaults
from swarm_agent.https.node.route_port import MAX_NAMED, describe_sockets

START_S = 25
BATCH = 32
RANGE = 5  # consecutive ports
_ANY = ("0.0.0.0", "::")


def find_unserved(targets: Collection[PortKey], bound: Iterable[BoundSocket], address: str) -> list[PortKey]:
    """Return the targets that nothing serves at ``address``, the task's on the node network."""
    reachable = (*_ANY, address, f"::ffff:{address}")
    served = {(one.protocol, one.port) for one in bound if one.address in reachable}
    missing = sorted(set(targets) - served)
    required = [port for port in missing if port[0] == "tcp" and not _is_in_range(port, targets)]
    return required or (missing[:1] if len(missing) == len(targets) else [])


def _is_in_range(port: PortKey, targets: Collection[PortKey]) -> bool:
    protocol, number = port
    starts = range(number - RANGE + 1, number + 1)
    return any(all((protocol, start + n) in targets for n in range(RANGE)) for start in starts)


def _list_targets(runner: Runner) -> set[PortKey]:
    revision = runner.controller.revision
    ports = (p for p in revision.endpoint.ports or () if p.protocol != "sctp")
    targets = {(defaults.protocol(p), p.target_port or 0) for p in ports}
    targets |= {("tcp", port) for port, _ in revision.listeners}
    return {target for target in targets if target[1]}


class PortCheck:
    def __init__(
        self, runners: Collection[Runner], read: ReadSockets, connect: Connect, now: Callable[[], int]
    ) -> None:
        """``runners``: a live view."""
        self._runners = runners
        self._read = read
        self._connect = connect
        self._now = now
        self._passed: dict[str, int] = {}  # by task id: the number of its last good check
        self._number = 0

    def has_unchecked(self) -> bool:
        return any(runner.task.id not in self._passed for runner in self._list_due())

    def _list_due(self) -> list[Runner]:
        started = self._now() - START_S * defaults.SECOND
        return [
            runner
            for runner in self._runners
            if (runner.controller.revision.endpoint.ports or runner.controller.revision.http_port)
            and runner.status.state == TaskState.RUNNING
            and runner.desired <= TaskState.COMPLETE
            and runner.status.started_at <= started
            and runner.task.node_address
        ]

    async def check(self) -> list[Trouble]:
        due = self._list_due()
        self._number += 1
        self._passed = {r.task.id: self._passed[r.task.id] for r in due if r.task.id in self._passed}
        due.sort(key=lambda runner: self._passed.get(runner.task.id, 0))
        chosen = due[: len(due) - len(self._passed) + BATCH]
        bound = await self._read([runner.controller.container.pid for runner in chosen]) if chosen else {}
        found = await asyncio.gather(*(self._judge(r, bound.get(r.controller.container.pid)) for r in chosen))
        return [trouble for troubles in found for trouble in troubles]

    async def _judge(self, runner: Runner, bound: Sequence[BoundSocket] | None) -> list[Trouble]:
        task, troubles = runner.task, []
        if bound is not None:
            unserved = find_unserved(_list_targets(runner), bound, task.node_address)[:MAX_NAMED]
            refused = await asyncio.gather(*(self._is_refused(task.node_address, port) for port in unserved))
            troubles = [
                Trouble(
                    code="PORT_NOT_LISTENING",
                    entry=f"port {number}/{protocol}",
                    what=describe_sockets(bound, protocol),
                    task_id=task.id,
                )
                for (protocol, number), confirmed in zip(unserved, refused, strict=True)
                if confirmed
            ]
        if troubles:
            self._passed.pop(task.id, None)
        else:
            self._passed[task.id] = self._number
        return troubles

    async def _is_refused(self, address: str, port: PortKey) -> bool:
        return port[0] != "tcp" or bool(await self._connect(address, port[1]))

    async def describe(self, addresses: Collection[str]) -> dict[str, str]:
        """Describe the TCP sockets of the running tasks with these addresses."""
        pids = {
            runner.task.node_address: runner.controller.container.pid
            for runner in self._runners
            if runner.task.node_address in addresses and runner.status.state == TaskState.RUNNING
        }
        bound = await self._read(list(pids.values())) if pids else {}
        return {address: describe_sockets(bound[pid], "tcp") for address, pid in pids.items() if pid in bound}
