"""Mutes findings of the doctor, and shows them again."""

from __future__ import annotations

from collections.abc import Callable

import msgspec

from swarm_agent.core.api import views
from swarm_agent.core.api.backend import Leader
from swarm_agent.core.api.leader.writes import set_result, write_until
from swarm_agent.core.api.resolve import the_cluster
from swarm_agent.core.http.server import Response, json_response
from swarm_agent.core.objects.commands import MuteFinding, UnmuteFinding
from swarm_agent.core.objects.errors import NotFound
from swarm_agent.core.objects.spec.defaults import SECOND
from swarm_agent.core.objects.stored.mute_records import Mute
from swarm_agent.core.store import Delete, Put
from swarm_agent.diagnostics.findings import mutes
from swarm_agent.diagnostics.leader.parts import Diagnostics

Mutes = dict[str, Mute]


async def mute(backend: Leader, command: MuteFinding) -> Response:
    """Mute what the doctor finds now: only from that can it be told later whether it got worse."""
    await backend.read_barrier()
    found = (await backend.manager.parts.get(Diagnostics).diagnose()).findings
    chosen = mutes.Chosen(command.code, command.node, command.service)
    until = (backend.now() + command.length) // SECOND * SECOND
    new = mutes.mutes_for(found, chosen, until, command.because)
    if not new:
        raise NotFound(
            f"there is nothing to mute, because no finding matches {chosen}. swarmctl doctor --all lists "
            "the findings with their codes"
        )
    set_result(backend, response := json_response([views.mute(one) for one in new.values()]))
    await _write(backend, lambda old: {**old, **new})
    return response


async def unmute(backend: Leader, command: UnmuteFinding) -> Response:
    chosen = mutes.Chosen(command.code, command.node, command.service)

    def without(old: Mutes) -> Mutes:
        left = {key: one for key, one in old.items() if not chosen.has(one)}
        if len(left) == len(old):
            raise NotFound(f"{chosen} is not muted. swarmctl doctor muted lists the muted findings")
        return left

    set_result(backend, Response(204))
    await _write(backend, without)
    return Response(204)


async def _write(backend: Leader, change: Callable[[Mutes], Mutes]) -> None:
    """Change the mutes, and forget those whose time is over."""

    def decide() -> list[Put | Delete]:
        cluster = the_cluster(backend.store)
        changed = change(mutes.valid(cluster, backend.now()))
        return [Put(msgspec.structs.replace(cluster, mutes=changed), cluster.version)]

    await write_until(backend, "cluster", decide)
