"""Requests a backup of the swarm's state."""

from __future__ import annotations

import msgspec

from swarm_agent.core.api.backend import Leader
from swarm_agent.core.api.leader.writes import set_result, write_until
from swarm_agent.core.api.resolve import the_cluster
from swarm_agent.core.http.server import Response, json_response
from swarm_agent.core.objects.commands import BackUpState
from swarm_agent.core.objects.errors import FailedPrecondition
from swarm_agent.core.store import Delete, Put, rehearsal
from swarm_agent.data.backups.api.state_backup_views import StateBackupRequested
from swarm_agent.data.backups.control import state_backups


async def request_backup(backend: Leader, _command: BackUpState) -> Response:
    """The request is stored, so that the next leader completes it."""
    await backend.read_barrier()
    store = backend.store
    rehearsal.refuse(store, "write to the backup target")
    index = store.index + 1

    def decide() -> list[Put | Delete]:
        cluster, policy = the_cluster(store), state_backups.resolve_policy(store)
        if policy is None:
            raise FailedPrecondition(
                "no backup target has the setting state_secret, so the swarm's state has no target. Add it "
                "to a target in swarm_backup_targets"
            )
        status = state_backups.load_status(store, policy)
        status = msgspec.structs.replace(status, requested_index=max(index, status.requested_index))
        return [Put(msgspec.structs.replace(cluster, state_backup=status), cluster.version)]

    set_result(backend, response := json_response(msgspec.to_builtins(StateBackupRequested(index=index))))
    await write_until(backend, "cluster", decide)
    return response
