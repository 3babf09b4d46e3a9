"""What the features add to the leader's decisions, and so to plans and the what-if."""

from __future__ import annotations

from swarm_agent.access.policy import quota
from swarm_agent.access.policy.admission import replace_refused_revision
from swarm_agent.core.control.admission import must_be_free
from swarm_agent.core.control.extensions import ControlExtensions
from swarm_agent.core.control.orchestrator.upgrades import mark_upgrade
from swarm_agent.data.backups.control.backup_first import BackupHold
from swarm_agent.data.backups.control.backups import PasswordRetention
from swarm_agent.data.backups.restore.isolation import RehearsalFilter
from swarm_agent.data.departures.controller import DepartureController
from swarm_agent.data.departures.losses import LossRetention
from swarm_agent.data.host_names.controller import HostNameController
from swarm_agent.data.operations.controllers import VolumeClaimController, VolumeController
from swarm_agent.data.operations.kept_paths import KeptPathController, RemovedVolumeController
from swarm_agent.data.operations.ownership import ManagedVolumeController
from swarm_agent.data.placement.host_paths import HostPathFilter
from swarm_agent.data.placement.one_server import ServerFilter, ServerHold
from swarm_agent.data.placement.shared_storage import SharedStorageFilter
from swarm_agent.data.placement.slot_claims import VolumeSlotRule
from swarm_agent.data.placement.volume_rules import VolumeFilter, VolumeHold, VolumeUpdateRule
from swarm_agent.https.control import http_admission

CONTROL = ControlExtensions(
    controllers=(
        KeptPathController,
        RemovedVolumeController,
        VolumeClaimController,
        HostNameController,
        VolumeController,
        ManagedVolumeController,
        DepartureController,
    ),
    filters=(RehearsalFilter(), ServerFilter(), HostPathFilter(), SharedStorageFilter(), VolumeFilter()),
    task_additions=(replace_refused_revision, mark_upgrade),  # the second depends on the revision
    slot_rules=(VolumeSlotRule(),),
    task_holds=(VolumeHold(), ServerHold(), BackupHold()),
    update_rules=(VolumeUpdateRule(),),
    # The core checks ports last in any case. Here, a taken port is reported before an exceeded quota.
    rollback_checks=(http_admission.check_service, must_be_free, quota.check_rollback),
    replica_limits=(quota.find_replica_limit,),
    retention_rules=(PasswordRetention(), LossRetention()),
)
