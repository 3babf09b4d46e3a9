"""What the features add to a manager. Workers do not import this module."""

from __future__ import annotations

import contextlib
from collections.abc import Iterable

from swarm_agent.core.api.drafts.registry import Drafts
from swarm_agent.core.manager.extensions import LeaderLoop, ManagerExtensions
from swarm_agent.core.manager.leadership import Leadership
from swarm_agent.core.manager.manager import Manager
from swarm_agent.core.objects.findings import Finding
from swarm_agent.data.backups.leader.state_backup import StateBackupScheduler, begin_new_history
from swarm_agent.data.backups.relay.leader import BackupRelay
from swarm_agent.data.leader.data_survey import DataSurveyor
from swarm_agent.data.leader.parts import Surveys
from swarm_agent.data.leader.path_tracker import PathTracker
from swarm_agent.data.leader.recovery import forget_write_times, mark_restored_claims
from swarm_agent.data.leader.volume_steps import VolumeDispatcher
from swarm_agent.data.placement.volume_images import list_volume_images
from swarm_agent.diagnostics.findings import deployments
from swarm_agent.diagnostics.leader.doctor import DOCTOR, Doctor
from swarm_agent.diagnostics.leader.parts import (
    Diagnostics,
    FindingSource,
    create_doctor,
    create_notifier,
    create_past,
)
from swarm_agent.diagnostics.notifications import outbox
from swarm_agent.diagnostics.notifications.journals import ReplicatedJournal
from swarm_agent.diagnostics.notifications.notifier import NotifierContext
from swarm_agent.diagnostics.notifications.sender import transmit
from swarm_agent.https.certificates.jobs import run_job
from swarm_agent.https.certificates.keeper import CertificateKeeper
from swarm_agent.images import findings as image_findings
from swarm_agent.images.parts import (
    ImageQueries,
    ImageUses,
    RegistryReader,
    create_copier,
    create_image_service,
)
from swarm_agent.images.upstream.copier import UpstreamCopier
from swarm_agent.stacks.deployments.targets import list_protected_specs
from swarm_agent.stacks.leader.release_watcher import ReleaseWatcher
from swarm_agent.stacks.leader.watcher import DeploymentWatcher
from swarm_agent.wiring.control import CONTROL
from swarm_agent.wiring.conversions import MIGRATIONS
from swarm_agent.wiring.dispatcher import DISPATCHER
from swarm_agent.wiring.environment import FeatureEnvironment

IMAGE_USES = ImageUses(list_node_images=list_volume_images, list_kept_specs=list_protected_specs)

FINDING_SOURCES: tuple[FindingSource, ...] = (
    lambda term: outbox.find_failures(term.parts.get(ReplicatedJournal).read()),
    lambda term: _find_problems(term.find_loop(CertificateKeeper)),
    lambda term: deployments.find_failures(term.store, term.now()),
    lambda term: image_findings.find_problems(term.store),
    lambda term: _find_problems(term.find_loop(UpstreamCopier)),
    lambda term: _find_problems(term.find_loop(StateBackupScheduler)),
)


def build_manager_extensions(environment: FeatureEnvironment) -> ManagerExtensions:
    def create_notifier_context(manager: Manager) -> NotifierContext:
        send = environment.transmit or transmit
        return NotifierContext(manager.store, manager.settings.node_id, manager.replica.now, send)

    def create_keeper(term: Leadership) -> CertificateKeeper:
        keys = term.manager.environment.certificates
        return CertificateKeeper(term.store, term.propose, keys, environment.run_certificate_job or run_job)

    return ManagerExtensions(
        migrations=MIGRATIONS,
        control=CONTROL,
        dispatcher=DISPATCHER,
        parts=(
            create_past,
            lambda manager: create_image_service(manager, environment.image_disk, IMAGE_USES),
            lambda manager: ImageQueries(manager, IMAGE_USES),
            lambda manager: RegistryReader(manager.store, environment.read_registry_facts),
            Surveys,
            lambda manager: BackupRelay(lambda: _find_volume_steps(manager)),
            create_notifier_context,
            Diagnostics,
        ),
        leader_parts=(
            lambda term: DataSurveyor(term.store, term.dispatcher.sessions),
            lambda term: ReplicatedJournal(term.store, term.propose),
            lambda term: term.cleanup.enter_context(contextlib.closing(Drafts())),
            lambda term: create_doctor(term, FINDING_SOURCES),
        ),
        leader_loops=(
            LeaderLoop(DOCTOR, lambda term: term.parts.get(Doctor)),
            LeaderLoop("host paths", lambda term: term.parts.get(PathTracker)),
            LeaderLoop("state backups", _create_backup_scheduler),
            LeaderLoop("notifications", create_notifier),
            LeaderLoop("route certificates", create_keeper),
            LeaderLoop(
                "stack rollback",
                lambda term: DeploymentWatcher(term.store, term.propose, term.manager.execute, term.now),
            ),
            LeaderLoop(
                "release traffic",
                lambda term: ReleaseWatcher(term.store, term.propose, term.get_samples, term.now),
            ),
            LeaderLoop("image copies", create_copier),
        ),
        after_restore=(mark_restored_claims, begin_new_history),
        after_force_new_cluster=(forget_write_times,),
    )


def _find_volume_steps(manager: Manager) -> VolumeDispatcher | None:
    term = manager.replica.leadership
    return term.parts.get(VolumeDispatcher) if term is not None else None


def _create_backup_scheduler(term: Leadership) -> StateBackupScheduler:
    steps, new_id = term.parts.get(VolumeDispatcher), term.manager.new_id
    return StateBackupScheduler(term.store, term.propose, steps, new_id, term.now, own=term.node_id)


def _find_problems(
    loop: CertificateKeeper | UpstreamCopier | StateBackupScheduler | None,
) -> Iterable[Finding]:
    return loop.find_problems() if loop is not None else ()
