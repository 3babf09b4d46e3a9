"""Follows, on the leader, each deployment until its results are stored, and ends those that roll back."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Iterator, Sequence

from swarm_agent.core.objects.commands import FinishDeployment
from swarm_agent.core.objects.errors import SwarmError
from swarm_agent.core.objects.spec.defaults import SECOND
from swarm_agent.core.objects.spec.specs import STACK_LABEL
from swarm_agent.core.objects.stored.deployment_records import LEADER, PENDING
from swarm_agent.core.objects.stored.records import Service, Stack
from swarm_agent.core.rpc.messages import CommandReply, Order
from swarm_agent.core.store import ApplyResult, Change, Group, Put, Store
from swarm_agent.core.system import supervision
from swarm_agent.core.system.waiting import wait_for_event
from swarm_agent.stacks.deployments import results

log = logging.getLogger(__name__)

INTERVAL_S = 1.0
MAX_INTERVAL_S = 30.0  # for a deployment that waits for a person, or may recover
RETRY_S = 10.0


class DeploymentWatcher:
    """Has no state, so a new leader continues. Its rollback is a command, checked like a client's."""

    def __init__(
        self,
        store: Store,
        propose: Callable[[tuple[Group, ...]], Awaitable[ApplyResult]],
        execute: Callable[[Order], Awaitable[CommandReply]],
        now: Callable[[], int],
    ) -> None:
        self._store = store
        self._propose = propose
        self._execute = execute
        self._now = now

    async def run(self) -> None:
        changed, due = asyncio.Event(), {stack.id for stack in self._store.stacks.all()}

        def notice(_index: int, changes: Sequence[Change]) -> None:
            due.update(_list_concerned(changes))
            if due or any(isinstance(change.row, Stack) for change in changes):
                changed.set()

        unwatch = self._store.watch(notice, Stack, Service)
        try:
            while True:
                changed.clear()
                delays = {stack.id: compute_delay_s(stack, self._now()) for stack in self._store.stacks.all()}
                delays |= dict.fromkeys(due & delays.keys(), INTERVAL_S)
                due.clear()
                names = [name for name, delay in delays.items() if delay]
                if not names:
                    await changed.wait()
                    continue
                await asyncio.sleep(INTERVAL_S)
                if rest := min(delays[name] for name in names) - INTERVAL_S:
                    await wait_for_event(changed, rest)
                checked = 0
                for name in names:
                    with supervision.contain():
                        checked += await self._check(name)
                if checked < len(names):
                    await asyncio.sleep(RETRY_S)
        finally:
            unwatch()

    async def _check(self, name: str) -> bool:
        """Write what is decided about the stack's latest deployment. Return False after an error."""
        stack = self._store.stacks.get(name)
        if stack is None or not stack.deployments:
            return True
        try:
            if not self._has_ended(stack):
                if (recorded := results.record(self._store, stack, self._now())) is not None:
                    # After a conflict, the next round decides again.
                    await self._propose((Group(f"stack/{name}", (Put(recorded, stack.version),)),))
                return True
            reply = await self._execute(Order(FinishDeployment(name), LEADER))
        except SwarmError as err:
            log.warning("cannot finish the deployment of stack %s: %s", name, err)
            return False
        if reply.status >= 400:
            log.warning("cannot finish the deployment of stack %s: %s", name, reply.body.decode())
        return reply.status < 400

    def _has_ended(self, stack: Stack) -> bool:
        """Return whether a deployment that rolls back on failure is decided."""
        store, now = self._store, self._now()
        return (
            stack.is_deploying and results.find_end(store, results.review(store, stack, now), now) is not None
        )


def _list_concerned(changes: Sequence[Change]) -> Iterator[str]:
    """Yield the stacks in which a service's change was opened or decided, as by a rollback on request."""
    for change in changes:
        old, new = change.old, change.new
        if isinstance(new, Service) and old is not None and old.change != new.change:
            yield from filter(None, [new.spec.labels.get(STACK_LABEL)])


def compute_delay_s(stack: Stack, now: int) -> float:
    """Return the time until the stack's next check, which grows with its age; 0 if it needs none."""
    if stack.is_deploying:
        return INTERVAL_S
    stored = [one for last in stack.deployments[-1:] for one in results.get_results(last).values()]
    if pending := [max(one.since, one.judged_at) for one in stored if one.state == PENDING]:
        return min(max(INTERVAL_S, (now - max(pending)) / SECOND / 300), MAX_INTERVAL_S)
    return MAX_INTERVAL_S if any(map(results.may_recover, stored)) else 0
