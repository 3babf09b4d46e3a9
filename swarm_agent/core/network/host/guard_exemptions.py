"""Finds the containers that are exempt from the source guard: those with ``NET_ADMIN`` and without a policy.

A container's endpoints state its capability in a driver option, so that netd needs no agent to exempt it.
Containers of earlier releases lack the option, and are inspected. Until the facts are known, a port stays as
it is.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Iterable, Mapping
from collections.abc import Set as AbstractSet

from swarm_agent.core.network.host.engine_networks import EngineApi
from swarm_agent.core.network.host.migration import inspect_containers
from swarm_agent.core.network.kernel import veth
from swarm_agent.core.network.model.capabilities import grants_net_admin
from swarm_agent.core.network.model.contract import NODE_NETWORK_ID
from swarm_agent.core.network.model.plan import LocalTask
from swarm_agent.core.network.state_files import EndpointEntry, StateFiles
from swarm_agent.core.objects.errors import SwarmError

log = logging.getLogger(__name__)

_PAUSES_S = (0.2, 0.5, 1.0, 3.0)  # the engine lists a container's endpoints only once it has started


class Exemptions:
    """All methods but ``inspect_unknown`` run in the network's worker thread."""

    def __init__(self, journal: StateFiles) -> None:
        self._journal = journal
        self._joined: dict[str, EndpointEntry] = {}  # by id; the fields that matter here no longer change
        self._inspected: dict[str, bool] = {}  # by endpoint id: whether its container has the capability
        # By endpoint id: port and sandbox of the containers without the capability, whose verdict is final.
        self._incapable: dict[str, tuple[str, str]] = {}
        self.unknown: frozenset[str] = frozenset()  # ids of the endpoints that ``decide`` knew too little of

    def decide(self, tasks: Iterable[LocalTask]) -> dict[str, bool]:
        """Return by the name of its port whether an endpoint is exempt. Undecided ones are left out."""
        restricted = {task.address: task.restricted for task in tasks}
        containers = self._list_containers()
        verdicts = {port: False for port, _ in self._incapable.values()}
        incapable = {sandbox for _, sandbox in self._incapable.values()}
        unknown: set[str] = set()
        for sandbox, endpoints in containers.items():
            facts = (self._inspected.get(one.endpoint, one.exempt) for one in endpoints)
            is_capable = sandbox not in incapable and next((fact for fact in facts if fact is not None), None)
            if is_capable is None:
                unknown.update(one.endpoint for one in endpoints)
            elif not is_capable and endpoints[0].sandbox:
                self._incapable |= {e.endpoint: (veth.port_name(e.endpoint), sandbox) for e in endpoints}
            verdict = _decide_container(endpoints, restricted, is_capable=is_capable)
            if verdict is not None:
                verdicts |= {veth.port_name(one.endpoint): verdict for one in endpoints}
        self.unknown = frozenset(unknown)
        return verdicts

    def learn(self, inspected: Mapping[str, bool]) -> None:
        self._inspected |= inspected

    async def inspect_unknown(
        self, engine: EngineApi, apply: Callable[[Mapping[str, bool]], Awaitable[None]]
    ) -> None:
        """Inspect the containers of ``unknown``, and pass the results for ``learn`` to ``apply``."""
        for pause in _PAUSES_S:
            await asyncio.sleep(pause)
            if not self.unknown:
                return
            await apply(await _fetch_capabilities(engine, self.unknown))

    def _list_containers(self) -> dict[str, list[EndpointEntry]]:
        """Return the endpoints without a final verdict, by sandbox."""
        listed = set(self._journal.keys(EndpointEntry))
        for key in self._incapable.keys() - listed:
            del self._incapable[key]
        keys = sorted(listed.difference(self._incapable))
        read = (self._joined.get(key) or self._journal.get(EndpointEntry, key) for key in keys)
        entries = [entry for entry in read if entry is not None]
        self._joined = {entry.endpoint: entry for entry in entries if entry.sandbox}
        self._inspected = {key: self._inspected[key] for key in self._inspected.keys() & keys}
        containers: dict[str, list[EndpointEntry]] = {}
        for entry in entries:
            containers.setdefault(entry.sandbox or entry.endpoint, []).append(entry)
        return containers


def _decide_container(
    endpoints: Iterable[EndpointEntry], restricted: Mapping[str, bool], *, is_capable: bool | None
) -> bool | None:
    """``restricted``: by node address, for the tasks in the view. One that has left it may have a policy."""
    policies = [
        restricted.get(one.address)
        for one in endpoints
        if one.network == NODE_NETWORK_ID and not one.attachment
    ]
    if is_capable is False or any(policies):
        return False
    return None if None in policies else is_capable


async def _fetch_capabilities(engine: EngineApi, endpoints: AbstractSet[str]) -> dict[str, bool]:
    found = {}
    try:
        async for endpoint, details in inspect_containers(engine, endpoints):
            found[endpoint] = grants_net_admin(details["HostConfig"])
    except (OSError, SwarmError) as error:
        log.info("cannot inspect containers for the source guard, trying again: %r", error)
    return found
