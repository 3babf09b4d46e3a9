"""Plans and starts restores on the leader, with the backups that the nodes find in the repositories."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from swarm_agent.core.api.backend import Leader
from swarm_agent.core.api.leader.dry_runs import try_commit
from swarm_agent.core.api.leader.writes import set_result
from swarm_agent.core.api.resolve import resolve
from swarm_agent.core.api.views import time_text
from swarm_agent.core.control.stack_members import list_services
from swarm_agent.core.http.server import Response, json_response
from swarm_agent.core.objects.backup_choice import BEFORE
from swarm_agent.core.objects.commands import StartVolumeOperation
from swarm_agent.core.objects.errors import FailedPrecondition, InvalidSpec, NotFound
from swarm_agent.core.objects.labels.volume_options import BackupPolicy
from swarm_agent.core.objects.stored.records import Node
from swarm_agent.core.objects.stored.volume_records import ManagedVolume, VolumeBackup
from swarm_agent.core.store import Group, PendingView, Put, Store, View
from swarm_agent.data.api import operation_writes as volume_operations
from swarm_agent.data.api.volume_views import show_backup
from swarm_agent.data.backups.api.restore_views import PLAN, PlannedVolumeView, RestorePlanView
from swarm_agent.data.backups.control import backups, coverage
from swarm_agent.data.backups.restore import kept_copies, lookups, plans, restores
from swarm_agent.data.backups.restore.plans import RestoreRemark
from swarm_agent.data.engine import operations
from swarm_agent.data.engine.planning import OperationPlanner
from swarm_agent.data.kinds.restore import plan_copy_restore, plan_restore

OPERATIONS = ("restore", PLAN)


class _Source(NamedTuple):
    """The backup that a volume is restored from. The id can be "latest"."""

    backup_of: str
    id: str


class _Repositories:
    """Lists each repository of a request once."""

    def __init__(self, backend: Leader, command: StartVolumeOperation) -> None:
        self._backend, self._command = backend, command
        self.listings: dict[str, tuple[VolumeBackup, ...]] = {}
        self.errors: dict[str, str] = {}

    async def read(self, *names: str) -> None:
        backup = _complete_backup(self._backend.store, self._command)
        await asyncio.gather(*(self._read(name, backup) for name in names if name not in self.listings))

    async def _read(self, name: str, backup: BackupPolicy) -> None:
        try:
            self.listings[name] = await volume_operations.read_backups(self._backend, name, backup)
        except FailedPrecondition as error:
            self.listings[name], self.errors[name] = (), str(error)


async def execute(backend: Leader, command: StartVolumeOperation) -> Response:
    await backend.read_barrier()
    if command.operation == PLAN:
        return json_response(msgspec.to_builtins(await _plan(backend, command)))
    return await _start(backend, command)


async def _plan(backend: Leader, command: StartVolumeOperation) -> RestorePlanView:
    store, name = backend.store, command.volume
    if refusal := _find_refusal(store, command, _list_members(store, command)):
        return RestorePlanView(refusal=refusal)
    repositories = _Repositories(backend, command)
    sources = await _choose_sources(store, command, repositories)
    if sources:
        await repositories.read(*(one.backup_of for one in sources.values()))
    changed = _begin(backend, store, command, sources, backend.new_id())
    found = {one: _find_backup(store, one, source, repositories) for one, source in sources.items()}
    names, own = [volume.id for volume in changed], found.get(name)
    return RestorePlanView(
        volumes=[_show_volume(store, volume, found.get(volume.id)) for volume in changed],
        node=volume_operations.show_started(store, command, changed).node,
        warnings=[
            *plans.list_warnings(store, names, force=command.force, is_copy=bool(command.copy)),
            *plans.list_fallbacks(found),
            *plans.list_migrations(store, found),
            *plans.list_other_data(store, {n: one for n, one in found.items() if sources[n].backup_of == n}),
        ],
        backup_problem=own if isinstance(own, RestoreRemark) else None,
        split=plans.find_split(store, changed),
    )


def _find_backup(
    store: Store, name: str, source: _Source, repositories: _Repositories
) -> VolumeBackup | RestoreRemark:
    listed, owner = repositories.listings[source.backup_of], backups.build_owner(store, source.backup_of)
    if not listed:
        cause = repositories.errors.get(source.backup_of, "it has no backup yet")
        return RestoreRemark("no-backup", name, cause + _explain_unmounted(store, name))
    return plans.choose_backup(source.backup_of, source.id, listed, owner)


def _explain_unmounted(store: Store, name: str) -> str:
    volume = store.volumes.get(name)
    if volume is None or lookups.get_state(volume) != "unmounted":
        return ""
    return f"; the backup directory is not mounted on {volume.hostname}"


def _show_volume(
    store: Store, volume: ManagedVolume, backup: VolumeBackup | RestoreRemark | None
) -> PlannedVolumeView:
    operation, present = volume.operation, plans.describe_present(store, volume.id)
    assert operation is not None
    shown = PlannedVolumeView(
        name=volume.id, present=present.state, host=present.host, backup_of=operation.backup_of
    )
    if isinstance(backup, VolumeBackup):
        return replace(shown, backup=show_backup(backup), saved_at=time_text(backup.at))
    copy = operation.copy
    if copy and copy.snapshot:
        return replace(shown, saved_at=time_text(copy.snapshot))
    return replace(shown, kept_at=time_text(copy.at) if copy and copy.at else None)


async def _start(backend: Leader, command: StartVolumeOperation) -> Response:
    """Give all volumes one operation, so that none takes a step before all have completed the previous one.

    The response has an entry for each set of volumes that are backed up together.
    """
    store, id_ = backend.store, backend.new_id()
    requests = await _split(backend, command)
    group = f"volumes/{command.stack}" if command.stack else f"volume/{command.volume}"
    while True:
        view = PendingView(store)  # a lost volume follows those that have been given a node
        planned: list[ManagedVolume] = []
        shown = []
        for one, sources in requests:
            changed = _begin(backend, view, one, sources, id_)
            if refusal := _find_refusal(store, one, [volume.id for volume in changed]):
                raise FailedPrecondition(refusal.message)
            for volume in changed:
                view.put(volume)
            planned += changed
            started = volume_operations.show_started(store, one, changed)
            ids = {name: source.id for name, source in sources.items()}
            shown.append(replace(started, backups=ids) if len(ids) > 1 else started)
        writes = tuple(Put(volume, volume.version) for volume in restores.align_steps(store, planned))
        set_result(backend, response := json_response(shown if command.stack else shown[0]))
        if await try_commit(backend, Group(group, writes), is_dry_run=command.dry_run):
            return response


async def _split(
    backend: Leader, command: StartVolumeOperation
) -> list[tuple[StartVolumeOperation, dict[str, _Source]]]:
    """Return a request and its sources for each set of volumes that are backed up together."""
    if command.stack:
        _check_members(backend.store, command)
    requests = []
    covered: dict[str, _Source] = {}
    for name, backup_id in (command.backup_ids or {command.volume: command.backup_id}).items():
        if name not in covered:
            one = replace(command, volume=name, backup_id=backup_id)
            requests.append((one, await _choose_sources(backend.store, one, _Repositories(backend, one))))
            covered.update(requests[-1][1])
        elif _is_id(backup_id) and not covered[name].id.startswith(backup_id[:8]):
            raise InvalidSpec(
                f"volume {name} would be restored from backup {covered[name].id} together with the volumes "
                f"that it is backed up with, and not from {backup_id}. Name only one of these volumes, or "
                "set the field Alone"
            )
    return requests


def _is_id(wanted: str) -> bool:
    return wanted not in ("", "latest") and not wanted.startswith(BEFORE)


def _check_members(store: Store, command: StartVolumeOperation) -> None:
    if not (services := list_services(store, command.stack)):
        raise NotFound(f"stack {command.stack} not found")
    own = {one.volume for service in services for one in coverage.list_stores(store, service)}
    if others := sorted(command.backup_ids.keys() - own):
        raise InvalidSpec(f"stack {command.stack} has no volume {', '.join(others)}")


def _find_refusal(store: Store, command: StartVolumeOperation, names: list[str]) -> RestoreRemark | None:
    return plans.find_refusal(store, names, despite_kept=command.despite_kept) if command.only_lost else None


def _list_members(store: Store, command: StartVolumeOperation) -> list[str]:
    name = command.volume
    is_alone = command.alone or command.backup_of not in ("", name)
    return [name] if is_alone else [name, *restores.list_companions(store, name)]


def _complete_backup(store: Store, command: StartVolumeOperation) -> BackupPolicy:
    names = (command.volume, command.backup_of or command.volume)
    return volume_operations.complete_backup(store, command.backup, *names, suggests=False)


async def _choose_sources(
    store: Store, command: StartVolumeOperation, repositories: _Repositories
) -> dict[str, _Source]:
    """Return the source of a volume and of those that are backed up with it; none for a kept copy."""
    if command.copy:
        return {}
    name, wanted = command.volume, command.backup_id or "latest"
    names = {one: lookups.choose_source(store, one) for one in _list_members(store, command)}
    if command.backup_of not in ("", name):
        names[name] = command.backup_of
    elif names[name] != name and _is_id(wanted):  # the id may be from either repository
        await repositories.read(name)
        if any(one.id.startswith(wanted[:8]) for one in repositories.listings[name]):
            names[name] = name
    if len(names) == 1 and not wanted.startswith(BEFORE):
        return {name: _Source(names[name], wanted)}
    await repositories.read(*names.values())
    for one, backup_of in names.items():
        if error := repositories.errors.get(backup_of):
            other = f"volume {name} is restored with {one}, but {error}; {restores.ALONE}"
            raise FailedPrecondition(error + _explain_unmounted(store, name) if one == name else other)
    listings = {one: repositories.listings[backup_of] for one, backup_of in names.items()}
    owner = backups.build_owner(store, names[name])
    if wanted.startswith(BEFORE):
        at, timeout = int(wanted.removeprefix(BEFORE)), _complete_backup(store, command).timeout
        ids = restores.match_before(name, at, listings, owner, timeout)
    else:
        ids = restores.match_backups(name, wanted, listings, owner)
    return {one: _Source(names[one], id_) for one, id_ in ids.items()}


def _begin(
    backend: Leader, view: View, command: StartVolumeOperation, sources: Mapping[str, _Source], id_: str
) -> list[ManagedVolume]:
    """Return the records that begin the restore of one set of volumes. Raises UserError."""
    store, name = backend.store, command.volume
    planner = OperationPlanner(view, backend.controllers.usage, backend.manager.replica.now(), id_)
    node = resolve(store, Node, command.node) if command.node else None
    if command.copy:
        volume, node_id = volume_operations.load_exactly(planner, name), node.id if node else ""
        copies = kept_copies.match_copies(
            store, volume, command.copy, node_id, alone=command.alone, whole_group=command.whole_group
        )
        return plan_copy_restore(planner, copies, force=command.force)
    backup, own = _complete_backup(store, command), sources[name]
    companions = {other: source.id for other, source in sources.items() if other != name}
    changed = plan_restore(
        planner, name, node, backup, own.id, own.backup_of, force=command.force, companions=companions
    )
    return [
        operations.update(volume, replace(volume.operation, backup_of=sources[volume.id].backup_of))
        for volume in changed
        if volume.operation
    ]
