"""The API routes of backups and restores."""

from __future__ import annotations

from swarm_agent.core.api.routing import ADMIN, LEADER, MANAGER, NODE, ManagerModule, route

backup = ManagerModule("data.backups.api.backup")
backup_files = ManagerModule("data.backups.api.backup_files")
restore_views = ManagerModule("data.backups.api.restore_views")
restored_data = ManagerModule("data.backups.api.restored_data")
restores = ManagerModule("data.backups.api.restores")
state_backup_views = ManagerModule("data.backups.api.state_backup_views")
volume_operations = ManagerModule("data.api.volume_operations")

ROUTES = (
    route(NODE, ADMIN, "POST /swarm-agent/backup", backup.backup,
          "Create an encrypted backup of the swarm's state", "application/octet-stream",
          takes=backup.BackupRequest),
    route(MANAGER, ADMIN, "GET /swarm-agent/state-backup", backup.inspect_target,
          "Show the backups of the swarm's state to its backup target", state_backup_views.StateBackupView),
    route(LEADER, ADMIN, "POST /swarm-agent/state-backup", backup.parse_target_backup,
          "Request a backup of the swarm's state to its backup target",
          state_backup_views.StateBackupRequested),
    route(NODE, ADMIN, "POST /swarm-agent/recover", backup.recover,
          "Restore a swarm from a backup; returns the node's id", str, takes="application/octet-stream",
          query=("AdvertiseAddr", "ListenAddr", "DataPathAddr", "ByDefault"), headers=("X-Backup-Key",)),
    route(NODE, ADMIN, "POST /swarm-agent/rehearse", backup.rehearse,
          "Restore a swarm as a rehearsal; returns the node's id", str, takes="application/octet-stream",
          query=("AdvertiseAddr", "ListenAddr", "DataPathAddr", "ByDefault", "AllowCalls"),
          headers=("X-Backup-Key",)),
    route(MANAGER, ADMIN, "GET /swarm-agent/restored-data", restored_data.inspect,
          "List the data that services need, and whether it is back", restored_data.RestoredDataView),
    route(LEADER, ADMIN, "POST /swarm-agent/restored-data/give-up", restored_data.parse_give_up,
          "Start tasks without lost volumes and host paths", status=204, takes=restored_data.GiveUpRequest),
    route(LEADER, ADMIN, "POST /swarm-agent/volumes/{id}/restore-plan", restores.parse_plan,
          "Show what a restore would replace, and with which backup", restore_views.RestorePlanView,
          takes=volume_operations.RestoreVolumeRequest),
    route(MANAGER, ADMIN, "GET /swarm-agent/restore-selection", restores.select,
          "List the volumes that a restore takes", restores.RestoreSelection, query=("stack", "scope")),
    route(MANAGER, ADMIN, "GET /swarm-agent/volumes/{id}/backups/files", backup_files.list_files,
          "List a backup's files, each a line with Path, EncodedPath, Type, Size, Mode, UID, GID and "
          "ModifiedAt; a line with Error ends an incomplete list", "application/x-ndjson",
          query=("backup", "path", "repository", "secret", "env-secret")),
    route(MANAGER, ADMIN, "GET /swarm-agent/volumes/{id}/backups/content", backup_files.get_file,
          "Get a file from a backup: Swarm-File-Size bytes in frames of type 1, or an error in one of type 3",
          "application/vnd.docker.multiplexed-stream",
          query=("backup", "path", "repository", "secret", "env-secret")),
)  # fmt: skip
