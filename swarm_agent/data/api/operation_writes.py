"""Starts operations on managed volumes other than restores, and serves queries that need the leader."""

from __future__ import annotations

import contextlib

import msgspec
from msgspec.structs import replace

from swarm_agent.core.api.backend import Leader, Reader, get_unscoped
from swarm_agent.core.api.leader.dry_runs import try_commit
from swarm_agent.core.api.leader.writes import set_result
from swarm_agent.core.api.resolve import resolve
from swarm_agent.core.control.stack_members import list_services
from swarm_agent.core.http.server import Response, json_response
from swarm_agent.core.objects import backup_choice
from swarm_agent.core.objects.causes import decoder
from swarm_agent.core.objects.commands import (
    ListVolumeBackups,
    QueryVolumes,
    ReportBackupDamage,
    StartVolumeOperation,
)
from swarm_agent.core.objects.errors import FailedPrecondition, InvalidSpec, NotFound
from swarm_agent.core.objects.labels.volume_options import BackupPolicy
from swarm_agent.core.objects.stored.records import Node
from swarm_agent.core.objects.stored.volume_records import BackupHealth, ManagedVolume, VolumeBackup
from swarm_agent.core.objects.volume_steps import VolumeReport, VolumeStep
from swarm_agent.core.store import Group, Put, Store
from swarm_agent.data.api.volume_views import (
    LiveVolumes,
    StackMovedView,
    VolumeStartedView,
    show_backup,
    show_kept,
)
from swarm_agent.data.backups.control import backups, state_backups, verification
from swarm_agent.data.backups.control import retention as backup_retention
from swarm_agent.data.backups.control.credentials import check_secrets
from swarm_agent.data.backups.relay import worker_access
from swarm_agent.data.backups.restore import lookups
from swarm_agent.data.engine.planning import ENABLE, OperationPlanner
from swarm_agent.data.kinds.backup import plan_backup
from swarm_agent.data.kinds.failover import plan_failover
from swarm_agent.data.kinds.move import plan_move
from swarm_agent.data.kinds.prune import list_all_pruned, plan_prune
from swarm_agent.data.kinds.rekey import plan_rekey
from swarm_agent.data.kinds.remove import plan_removal
from swarm_agent.data.kinds.verify import plan_verification
from swarm_agent.data.leader.volume_sizes import measure_volumes
from swarm_agent.data.leader.volume_steps import VolumeDispatcher, add_credentials
from swarm_agent.data.map import data_map, managed
from swarm_agent.data.operations import stack_data
from swarm_agent.data.operations.cancellation import plan_cancellation

LIST_TIMEOUT_S = 25.0
_SEE_LIST = "see swarmctl volume ls"


async def start(backend: Leader, command: StartVolumeOperation) -> Response:
    await backend.read_barrier()
    id_ = backend.new_id()
    if command.stack:
        return json_response(msgspec.to_builtins(await _move_stack(backend, command, id_)))
    while changed := _plan(backend, command, id_):
        writes = tuple(Put(volume, volume.version) for volume in changed)
        set_result(backend, json_response(show_started(backend.store, command, changed)))
        if await try_commit(backend, Group(f"volume/{command.volume}", writes), is_dry_run=command.dry_run):
            break
    return json_response(msgspec.to_builtins(show_started(backend.store, command, changed)))


def show_started(
    store: Store, command: StartVolumeOperation, changed: list[ManagedVolume]
) -> VolumeStartedView:
    operation = changed[0].operation if changed else None
    if command.operation == "verify":
        operation = changed[0].verification
    is_prune = command.operation == "prune"
    pruned = list_all_pruned(changed[0], operation) if is_prune and operation else []
    return VolumeStartedView(
        pruned=[show_kept(store, copy) for copy in pruned] if is_prune else msgspec.UNSET,
        id=operation.id if operation else "",
        changed=bool(changed),
        volumes=[volume.id for volume in changed],
        node=managed.get_hostname(store, operation.target) if operation else command.node,
    )


async def _move_stack(backend: Leader, command: StartVolumeOperation, id_: str) -> StackMovedView:
    """A repeated request gets the move that is in progress."""
    target = await _choose_stack_node(backend, command)
    while target is not None:
        store, usage = backend.store, backend.controllers.usage
        data, target = _survey_stack(store, command.stack), resolve(store, Node, target.id)
        planner = OperationPlanner(store, usage, backend.manager.replica.now(), id_)
        changed = stack_data.plan_move(store, usage, planner, data.common, target)
        writes = tuple(Put(volume, volume.version) for volume in changed)
        group = Group(f"volumes/{command.stack}", writes)
        moving = changed or stack_data.list_arriving(store, data.common)
        names = [volume.id for volume in moving]
        shown = StackMovedView(
            id=next((one.operation.id for one in moving if one.operation), ""),
            changed=bool(changed),
            volumes=names,
            node=managed.get_hostname(store, target.id),
            left=stack_data.list_left(data, target.id, names),
        )
        set_result(backend, json_response(shown))
        if not changed or await try_commit(backend, group, is_dry_run=command.dry_run):
            return shown
    left = stack_data.list_left(_survey_stack(backend.store, command.stack), "", ())
    return StackMovedView(id="", changed=False, volumes=[], node="", left=left)


def _survey_stack(store: Store, stack: str) -> stack_data.StackData:
    if not (services := list_services(store, stack)):
        raise NotFound(f"stack {stack} not found")
    return stack_data.survey(store, services)


async def _choose_stack_node(backend: Leader, command: StartVolumeOperation) -> Node | None:
    """Return None if the stack has no data that belongs on one node."""
    common = _survey_stack(backend.store, command.stack).common
    node = resolve(backend.store, Node, command.node) if command.node else None
    if node is not None or not common:
        return node if common else None
    is_spread = len({data.copy.node_id for data in common}) > 1
    sizes = await _measure(backend, {data.name for data in common}) if is_spread else {}
    return stack_data.choose_target(backend.store, backend.controllers.usage, command.stack, common, sizes)


def _plan(backend: Leader, command: StartVolumeOperation, id_: str) -> list[ManagedVolume]:
    store, name, force = backend.store, command.volume, command.force
    planner = OperationPlanner(store, backend.controllers.usage, backend.manager.replica.now(), id_)
    node = resolve(store, Node, command.node) if command.node else None
    node_id = node.id if node else ""
    match command.operation:
        case "move" if node is not None:
            source = resolve(store, Node, command.source).id if command.source else ""
            volume = store.volumes.get(name)
            arrived = volume is not None and volume.owner == node_id  # a repeated request
            return plan_move(planner, planner.load(name, "" if arrived else source), node)
        case "failover":
            return plan_failover(planner, load_exactly(planner, name), node_id, command.max_loss, force=force)
        case "backup":
            return plan_backup(planner, planner.load(name), force=force, accept_size=command.accept_size)
        case "verify":
            return plan_verification(planner, planner.load(name), command.backup_id, loads=command.load)
        case "rekey":
            changed = plan_rekey(planner, planner.load(name), remove=force)
            if force and not command.dry_run:  # swarmctl first backs up the state, but not for a dry run
                writers = (user.service for user in data_map.list_writers(store, name))
                state_backups.check_key_removal(store, complete_backup(store, None, name), writers)
            return changed
        case "prune":
            return plan_prune(
                planner, store.volumes.get(name) or load_exactly(planner, name), node_id, force=force
            )
        case "remove":
            source = resolve(store, Node, command.source).id if command.source else ""
            return plan_removal(planner, load_exactly(planner, name, source), force=force)
        case "cancel":
            return plan_cancellation(planner, name, force=force)
    raise InvalidSpec(f"unknown operation on a volume: {command.operation}")


def load_exactly(planner: OperationPlanner, name: str, source: str = "") -> ManagedVolume:
    """Suggest no similar name, because the operation would replace or delete that volume's data."""
    try:
        return planner.load(name, source)
    except NotFound:
        raise NotFound(f"no node has a local volume named {name}: {_SEE_LIST}") from None


def complete_backup(
    store: Store, given: BackupPolicy | None, *names: str, suggests: bool = True
) -> BackupPolicy:
    """The request's repository and secrets, with those of the first labelled volume as defaults."""
    empty = BackupPolicy(repository="", secret="")
    given = given or empty
    known = next(filter(None, (managed.find_backup_settings(store, name) for name in names)), empty)
    backup = replace(
        known,
        repository=given.repository or known.repository,
        secret=given.secret or known.secret,
        env_secret=given.env_secret or known.env_secret,
    )
    if not backup.repository or not backup.secret:
        name = names[-1]  # whose backups are wanted
        if name not in managed.list_names(store) and not data_map.list_users(store, name):
            raise InvalidSpec(
                f"there is no volume {name}: "
                f"{managed.suggest_name(store, name) if suggests else _SEE_LIST}. To reach the backups of a "
                "removed volume, name their repository and secret"
            )
        raise InvalidSpec(
            f"no service configures backups of volume {names[0]}: give a repository and a secret"
        )
    return backup


async def query(backend: Reader, command: QueryVolumes) -> Response:
    sizes = await _measure(backend, {command.volume} - {""}) if command.sizes else {}
    progress = get_unscoped(backend).leader_parts.get(VolumeDispatcher).progress
    return json_response(msgspec.to_builtins(LiveVolumes(sizes, progress)))


async def _measure(backend: Reader, wanted: set[str]) -> dict[str, dict[str, int]]:
    """Return the sizes of the ``wanted`` volumes, or else of all, by node id and name."""
    dispatcher = get_unscoped(backend).leader_parts.get(VolumeDispatcher)
    return await measure_volumes(backend.store, dispatcher, backend.new_id, wanted or None)


async def list_backups(backend: Leader, command: ListVolumeBackups) -> Response:
    backup = complete_backup(backend.store, command.backup, command.volume)
    source, found = await _read_own_or_former(backend, command.volume, backup)
    volume = backend.store.volumes.get(command.volume)
    health = verification.get_health(volume, backup) if volume else BackupHealth()
    loads = {one.backup_id: one.state for one in (health.load, health.failed_load) if one}
    owner = backups.build_owner(backend.store, source)
    try:
        latest = backup_choice.list_preferred(found, owner)[-1:]
    except backup_choice.AmbiguousBackup:
        latest = []
    views = [
        replace(
            show_backup(one),
            damaged=one.id in health.damaged_backups,
            load=loads.get(one.id, ""),
            latest=one in latest and not (one.shrunk_from or one.is_empty),
            other_swarm=backup_choice.is_from_other_swarm(one, owner),
        )
        for one in found
    ]
    return json_response(msgspec.to_builtins(views))


async def _read_own_or_former(
    backend: Leader, name: str, backup: BackupPolicy
) -> tuple[str, tuple[VolumeBackup, ...]]:
    """Return a name and its backups. A folder without any has those that a restore would take."""
    source = lookups.choose_source(backend.store, name)
    if source != name:
        with contextlib.suppress(FailedPrecondition):  # only its first backup creates the repository
            if own := await read_backups(backend, name, backup):
                return name, own
    return source, await read_backups(backend, source, backup)


async def record_damage(backend: Leader, command: ReportBackupDamage) -> Response:
    policy = BackupPolicy(repository=command.location, secret="")
    step = VolumeStep(id="", action="", backup=policy, backup_id=command.backup_id)
    report = VolumeReport(id="", damage=command.error)
    while volume := backend.store.volumes.get(command.volume):
        if backup_retention.may_have_deleted(volume, command.since):
            raise FailedPrecondition(
                "old backups were deleted from the repository during this command: run it again"
            )
        changed = verification.record_damage(
            backend.store, volume, step, report, backend.manager.replica.now()
        )
        write = Group(f"volume/{volume.id}", (Put(changed, volume.version),))
        if changed == volume or (await backend.propose((write,))).accepted[0]:
            break
    return Response(204)


async def read_backups(backend: Leader, name: str, backup: BackupPolicy) -> tuple[VolumeBackup, ...]:
    store = backend.store
    check_secrets(store, backup)
    volume = store.volumes.get(name)
    nodes = [n for n in store.nodes.all() if managed.is_ready(n) and "restic" in n.description.volume_tools]
    nodes = [n for n in nodes if worker_access.may_read(n, volume.owner if volume else "", backup)]
    if not nodes:
        raise FailedPrecondition(f"no ready node has restic and may read these backups: {ENABLE}")
    # a local repository may exist only on the owner
    node = min(nodes, key=lambda n: (volume is None or n.id != volume.owner, n.role != "manager", n.id))
    step = VolumeStep(id=backend.new_id(), action="list-backups", volume=name, backup_of=name)
    report = await backend.leader_parts.get(VolumeDispatcher).query(
        node.id, add_credentials(store, step, backup), LIST_TIMEOUT_S
    )
    if report.error:
        refusal = FailedPrecondition(f"cannot list backups on {node.description.hostname}: {report.error}")
        raise refusal.with_cause(decoder.decode_listing_error(report.error))
    return report.backups
