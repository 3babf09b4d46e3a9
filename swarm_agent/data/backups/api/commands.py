"""Which function carries out each of this feature's commands on the leader."""

from __future__ import annotations

from swarm_agent.core.api.extensions import CommandHandlers
from swarm_agent.core.objects import commands
from swarm_agent.data.api import operation_writes as volume_operations
from swarm_agent.data.backups.api import restore_writes, state_backup_writes

COMMANDS: CommandHandlers = {
    commands.BackUpState: state_backup_writes.request_backup,
    commands.StartVolumeOperation: lambda backend, command: (
        restore_writes.execute if command.operation in restore_writes.OPERATIONS else volume_operations.start
    )(backend, command),
}
