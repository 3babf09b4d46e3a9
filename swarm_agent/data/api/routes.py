"""The API routes of volumes and departures."""

from __future__ import annotations

from swarm_agent.core.api.routes import STREAM
from swarm_agent.core.api.routing import ADMIN, DEPLOYER, LEADER, MANAGER, VIEWER, ManagerModule, route
from swarm_agent.core.objects.json_types import Json

answers = ManagerModule("core.api.answers")
departure_views = ManagerModule("data.departures.requests")
departures = ManagerModule("data.api.departures")
drains = ManagerModule("data.api.drains")
one_off = ManagerModule("data.api.one_off")
one_off_writes = ManagerModule("data.api.one_off_writes")
removal_checks = ManagerModule("data.api.removal_checks")
volume_operations = ManagerModule("data.api.volume_operations")
volume_views = ManagerModule("data.api.volume_views")
volumes = ManagerModule("data.api.volumes")

ROUTES = (
    route(LEADER, ADMIN, "POST /swarm-agent/stacks/{id}/move", volume_operations.parse_stack_move,
          "Move a stack's data to one node", volume_views.StackMovedView,
          takes=volume_operations.MoveStackRequest),
    route(LEADER, ADMIN, "POST /swarm-agent/stacks/{id}/restore", volume_operations.parse_stack_restore,
          "Restore volumes of a stack in one operation", [volume_views.VolumeStartedView],
          takes=volume_operations.RestoreStackRequest),
    route(MANAGER, VIEWER, "GET /swarm-agent/volumes", volumes.list_,
          "List the named volumes of all nodes", [volume_views.SwarmVolumeView], query=("node", "size")),
    route(MANAGER, VIEWER, "GET /swarm-agent/volumes/{id}", volumes.inspect,
          "Inspect a volume's copies", volume_views.SwarmVolumeView, query=("size",)),
    route(LEADER, ADMIN, "POST /swarm-agent/volumes/{id}/use", volumes.parse_use,
          "Switch to the copy on a node", [volume_views.VolumeClaimView], takes=volumes.UseVolumeRequest),
    route(LEADER, ADMIN, "POST /swarm-agent/volumes/{id}/accept", volumes.parse_accept,
          "Keep the copy that is in use", [volume_views.VolumeClaimView], takes=volumes.AcceptVolumeRequest),
    route(LEADER, ADMIN, "POST /swarm-agent/volumes/{id}/move", volume_operations.parse_move,
          "Move a volume to another node", volume_views.VolumeStartedView,
          takes=volume_operations.MoveVolumeRequest),
    route(LEADER, ADMIN, "POST /swarm-agent/volumes/{id}/failover", volume_operations.parse_failover,
          "Promote a standby of a lost volume", volume_views.VolumeStartedView,
          takes=volume_operations.FailoverVolumeRequest),
    route(LEADER, DEPLOYER, "POST /swarm-agent/volumes/{id}/backup", volume_operations.parse_backup,
          "Back up a volume now", volume_views.VolumeStartedView,
          takes=volume_operations.VolumeOperationRequest),
    route(LEADER, ADMIN, "POST /swarm-agent/volumes/{id}/verify", volume_operations.parse_verify,
          "Read a whole backup of a volume", volume_views.VolumeStartedView,
          takes=volume_operations.VerifyVolumeRequest),
    route(LEADER, ADMIN, "POST /swarm-agent/volumes/{id}/rekey", volume_operations.parse_rekey,
          "Update the keys of a volume's repository", volume_views.VolumeStartedView,
          takes=volume_operations.RekeyVolumeRequest),
    route(LEADER, ADMIN, "POST /swarm-agent/volumes/{id}/restore", volume_operations.parse_restore,
          "Restore a volume from a backup", volume_views.VolumeStartedView,
          takes=volume_operations.RestoreVolumeRequest),
    route(LEADER, ADMIN, "POST /swarm-agent/volumes/{id}/prune", volume_operations.parse_prune,
          "Delete the kept copies of a volume", volume_views.VolumeStartedView,
          takes=volume_operations.PruneVolumeRequest),
    route(LEADER, ADMIN, "POST /swarm-agent/volumes/{id}/remove", volume_operations.parse_remove,
          "Delete an unused volume and all its copies", volume_views.VolumeStartedView,
          takes=volume_operations.RemoveVolumeRequest),
    route(LEADER, ADMIN, "POST /swarm-agent/volumes/{id}/cancel", volume_operations.parse_cancel,
          "Cancel the operation on a volume", volume_views.VolumeStartedView,
          takes=volume_operations.ForceVolumeRequest),
    route(LEADER, DEPLOYER, "GET /swarm-agent/volumes/{id}/backups", volume_operations.parse_list_backups,
          "List the backups of a volume", [volume_views.VolumeBackupView],
          query=("repository", "secret", "env-secret")),
    route(LEADER, ADMIN, "POST /swarm-agent/departures", departures.parse_start,
          "Move or recover the data of nodes and remove them, or only plan that",
          departure_views.DeparturesView,
          takes=departures.DeparturesRequest, query=("plan",)),
    route(LEADER, ADMIN, "GET /swarm-agent/departures", departures.parse_show,
          "Get the progress of the nodes that are leaving", departure_views.DeparturesView),
    route(LEADER, ADMIN, "DELETE /swarm-agent/departures", departures.parse_cancel,
          "Cancel the departure of some nodes, or of all", departure_views.DeparturesView, query=("node",)),
    route(MANAGER, ADMIN, "GET /swarm-agent/nodes/{id}/data", removal_checks.check_data,
          "Get the data that a drain or a forced removal leaves on a node", removal_checks.NodeDataView,
          query=("leaving", "reachable", "drained")),
    route(MANAGER, ADMIN, "GET /swarm-agent/drain-plan", drains.show_plan,
          "Get the replicas that a drain would leave down, and the moves that prevent it",
          drains.DrainPlanView, query=("nodes", "move", "equip")),
    route(MANAGER, ADMIN, "GET /swarm-agent/proxy-loss", removal_checks.check_proxies,
          "Check whether routes would lose their last proxy host", removal_checks.ProxyLossView,
          query=("leaving",)),
    route(LEADER, DEPLOYER, "POST /swarm-agent/services/{id}/runs", one_off.parse_create,
          "Prepare a one-off task; remove the service with the returned ID afterwards", answers.CreatedView,
          takes=one_off.OneOffRequest, status=201),
    route(LEADER, DEPLOYER, "POST /swarm-agent/runs/{id}/renew", one_off.parse_renew,
          "Keep a one-off task for another minute, and get its state", one_off_writes.OneOffView),
    route(MANAGER, DEPLOYER, "POST /swarm-agent/runs/{id}/attach", one_off.attach,
          "Attach to a one-off task that is ready", STREAM),
    route(LEADER, DEPLOYER, "POST /swarm-agent/runs/{id}/start", one_off.parse_start,
          "Start a one-off task, unless it was started before", one_off_writes.OneOffView),
    route(MANAGER, DEPLOYER, "POST /swarm-agent/runs/{id}/resize", one_off.resize,
          "Resize a one-off task's TTY", query=("h", "w")),
    route(MANAGER, DEPLOYER, "GET /swarm-agent/runs/{id}/json", one_off.inspect,
          "Get the exit code of a one-off task's container; fails if its stream was interrupted", Json),
)  # fmt: skip
