"""Follows, on the leader, the deployments that are to roll back on failure."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable

from swarm_agent.control.deployments.history import LEADER
from swarm_agent.control.deployments.verdict import judge
from swarm_agent.objects.commands import FinishDeployment
from swarm_agent.objects.errors import SwarmError
from swarm_agent.objects.stored.records import Stack
from swarm_agent.rpc.messages import CommandReply, Order
from swarm_agent.store import Store
from swarm_agent.system import supervision

log = logging.getLogger(__name__)

INTERVAL_S = 1.0
RETRY_S = 10.0


class DeploymentWatcher:
    """Has no state, so a new leader continues. It writes by a command, which is checked like a client's."""

    def __init__(
        self, store: Store, execute: Callable[[Order], Awaitable[CommandReply]], now: Callable[[], int]
    ) -> None:
        self._store = store
        self._execute = execute
        self._now = now

    async def run(self) -> None:
        changed = asyncio.Event()
        unwatch = self._store.watch(lambda _index, _changes: changed.set(), Stack)
        try:
            while True:
                changed.clear()
                names = [stack.id for stack in self._store.stacks.all() if is_running(stack)]
                if not names:
                    await changed.wait()
                    continue
                await asyncio.sleep(INTERVAL_S)
                checked = 0
                for name in names:
                    with supervision.contain():
                        checked += await self._check(name)
                if checked < len(names):
                    await asyncio.sleep(RETRY_S)
        finally:
            unwatch()

    async def _check(self, name: str) -> bool:
        """Finish the stack's deployment if it is decided. Return False after an error."""
        stack = self._store.stacks.get(name)
        try:
            if stack is None or not is_running(stack) or judge(self._store, stack, self._now()).pending:
                return True
            reply = await self._execute(Order(FinishDeployment(name), LEADER))
        except SwarmError as err:
            log.warning("cannot finish the deployment of stack %s: %s", name, err)
            return False
        if reply.status >= 400:
            log.warning("cannot finish the deployment of stack %s: %s", name, reply.body.decode())
        return reply.status < 400


def is_running(stack: Stack) -> bool:
    return bool(stack.deployments) and stack.deployments[-1].state == "running"
