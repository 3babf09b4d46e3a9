"""Stores an operator's choice between the copies of a volume."""

from __future__ import annotations

import msgspec

from swarm_agent.core.api.backend import Leader
from swarm_agent.core.api.leader.writes import set_result, write_until
from swarm_agent.core.api.resolve import resolve
from swarm_agent.core.http.server import Response, json_response
from swarm_agent.core.objects.commands import GiveUpData, SelectVolumeCopy
from swarm_agent.core.objects.stored.records import Node, VolumeClaim
from swarm_agent.core.objects.stored.volume_records import ManagedVolume
from swarm_agent.core.store import Put
from swarm_agent.data.api.volume_views import show_claim
from swarm_agent.data.backups.restore import giving_up
from swarm_agent.data.host_names.restores import list_switched
from swarm_agent.data.operations import selection


async def select_copy(backend: Leader, command: SelectVolumeCopy) -> Response:
    """Responds with the affected claims on the volume."""
    await backend.read_barrier()
    store, usage = backend.store, backend.controllers.usage
    changed: list[ManagedVolume | VolumeClaim] = []

    def decide() -> list[Put]:
        selected = selection.select_claims(store, command.volume, command.service, command.slot)
        if command.node:
            node = resolve(store, Node, command.node)
            changed[:] = selection.use_copy(store, usage, selected, node, allow_empty=command.allow_empty)
        else:
            changed[:] = selection.accept_copies(store, selected)
        return [Put(row, row.version) for row in (*changed, *list_switched(store, changed, store.now))]

    def respond() -> Response:
        claims = [one for one in changed if isinstance(one, VolumeClaim) and one.volume == command.volume]
        return json_response(msgspec.to_builtins([show_claim(store, one) for one in claims]))

    set_result(backend, respond)
    await write_until(backend, f"volume/{command.volume}", decide)
    return respond()


async def give_up(backend: Leader, command: GiveUpData) -> Response:
    await backend.read_barrier()

    def decide() -> list[Put]:
        rows = giving_up.give_up(backend.store, command.names, backend.controllers.extensions.filters)
        return [Put(row, row.version) for row in rows]

    set_result(backend, Response(204))
    await write_until(backend, "lost data", decide)
    return Response(204)
