"""The commands that a deployer may send, and the stack that each one is about.

This runs before a command does, because its errors and plans would otherwise reveal foreign objects.
``access.policy.admission`` then checks the writes.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from swarm_agent.access.api.route_classes import require
from swarm_agent.access.identities.authentication import AccessRefused
from swarm_agent.access.identities.request_limits import check_spec
from swarm_agent.access.identities.scoped_store import get_scoped_store
from swarm_agent.access.identities.visibility import ReadScope
from swarm_agent.access.policy.admission import check_ownership
from swarm_agent.access.policy.permissions import require_permission
from swarm_agent.access.policy.references import find_uploading_stack
from swarm_agent.authorization.release_commands import check_release
from swarm_agent.core.api.resolve import resolve_as_docker
from swarm_agent.core.api.routing import RouteClass
from swarm_agent.core.http.server import HttpError
from swarm_agent.core.objects import commands
from swarm_agent.core.objects.commands import AnyCommand
from swarm_agent.core.objects.errors import PermissionDenied
from swarm_agent.core.objects.images import UPLOAD_DOMAIN
from swarm_agent.core.objects.spec.service_control import ControlServices
from swarm_agent.core.objects.spec.specs import STACK_LABEL
from swarm_agent.core.objects.stored.identity_records import Identity
from swarm_agent.core.objects.stored.records import Config, Network, Secret, Service
from swarm_agent.core.store import Store
from swarm_agent.data.map import data_map, managed
from swarm_agent.stacks.api.service_control.requests import select_services

FindStack = Callable[[Store, Identity, Any], str]


def check_command(store: Store, identity: Identity, command: AnyCommand) -> None:
    """Raise unless the identity is a deployer, and the command is about one of its restricted stacks.

    Its spec must also be small enough to validate. ``release_commands`` decides for named services.
    """
    if isinstance(command, commands.DryRun):
        return check_command(store, identity, command.command)
    if isinstance(command, commands.CommitDraft):  # each command in the draft has passed here
        needed = RouteClass.ADMIN if command.dropped or command.deferrable else RouteClass.RELEASER
        return require(identity, needed, "this")
    if identity.services:
        require(identity, RouteClass.RELEASER, "this")
        return check_release(store, get_scoped_store(store, ReadScope.of(identity)), identity, command)
    find_stack = STACK_OF.get(type(command))
    require(identity, RouteClass.DEPLOYER if find_stack else RouteClass.ADMIN, "this")
    assert find_stack is not None
    stack = find_stack(store, identity, command)
    if isinstance(command, commands.CommitImage | commands.RemoveImage) and stack not in identity.stacks:
        names = " or ".join(f"{UPLOAD_DOMAIN}/{name}/" for name in sorted(identity.stacks))
        raise PermissionDenied(f"this deployer can change only images whose names begin with {names}")
    check_ownership(store, stack, identity.stacks)
    if permission := PERMISSION_OF.get(type(command)):
        require_permission(store, stack, permission)
    if isinstance(command, commands.UpdateService):  # or another stack's policy would judge the new spec
        check_ownership(store, command.spec.labels.get(STACK_LABEL, ""), identity.stacks)
    for id_ in getattr(command, "replaces", ()):  # ``admit`` checks their owners
        if get_scoped_store(store, ReadScope.of(identity)).services.get(id_) is None:
            raise HttpError(404, f"service {id_} not found")
    spec = getattr(command, "spec", None)
    return None if spec is None else check_spec(spec)


def _by_name(store: Store, identity: Identity, command: Any) -> str:  # noqa: ARG001
    name: str = command.name
    return name


def _by_spec(store: Store, identity: Identity, command: Any) -> str:  # noqa: ARG001
    """The prefix is reserved to the stack, so an existing object of this name is its own."""
    stack: str = (command.spec.labels or {}).get(STACK_LABEL, "")
    if getattr(command, "id", ""):
        raise AccessRefused("choosing an object's id needs the role admin")
    if stack in identity.stacks and not (command.spec.name or "").startswith(f"{stack}_"):
        raise AccessRefused(f"the names of stack {stack}'s objects must begin with {stack}_")
    return stack


def _by_row(kind: type[Service | Network | Secret | Config], field: str) -> FindStack:
    def find_stack(store: Store, identity: Identity, command: Any) -> str:
        wanted = getattr(command, field)
        row: Any = resolve_as_docker(store, kind, wanted)
        if get_scoped_store(store, ReadScope.of(identity)).tables[kind].get(row.id) is None:
            raise HttpError(404, f"{kind.__name__.lower()} {wanted} not found")
        stack: str = (row.spec.labels or {}).get(STACK_LABEL, "")
        return stack

    return find_stack


def _by_services(store: Store, identity: Identity, command: ControlServices) -> str:
    """Every service must be visible and owned, and must be the one that the whole store has for its name."""
    if command.stack:
        check_ownership(store, command.stack, identity.stacks)
    visible = select_services(get_scoped_store(store, ReadScope.of(identity)), command)
    stacks = [one.spec.labels.get(STACK_LABEL, "") for one in (*visible, *select_services(store, command))]
    for stack in set(stacks):
        check_ownership(store, stack, identity.stacks)
    return stacks[0]


def _by_volume(
    store: Store, identity: Identity, command: commands.StartVolumeOperation | commands.ListVolumeBackups
) -> str:
    """Only plain backups are possible, with the settings that the policy has admitted."""
    name, given = command.volume, command.backup
    if isinstance(command, commands.StartVolumeOperation) and (
        command.operation != "backup" or command.force
    ):
        require(identity, RouteClass.ADMIN, "any operation but a backup to the existing repository")
    if isinstance(command, commands.StartVolumeOperation) and command.accept_size:
        require(identity, RouteClass.ADMIN, "accepting a backup's size, which resumes retention")
    if given is not None and (given.repository or given.secret or given.env_secret):
        require(identity, RouteClass.ADMIN, "choosing a repository or its secrets")
    stack = name.partition("_")[0]
    writers = data_map.list_writers(store, name) if "_" in name and stack in identity.stacks else []
    if {user.service.spec.labels.get(STACK_LABEL) for user in writers} != {stack}:
        raise HttpError(
            404, f"volume {name} not found among the stack's own volumes that a service writes to"
        )
    for other in data_map.list_siblings(store, name) if given is None else ():
        if not other.startswith(f"{stack}_") and managed.find_backup(store, other):
            require(identity, RouteClass.ADMIN, f"a backup that includes the shared volume {other}")
    return stack


PERMISSION_OF: dict[type[Any], str] = {
    **dict.fromkeys((commands.CreateOneOff, commands.RenewOneOff), "run"),
    **dict.fromkeys((commands.StartVolumeOperation, commands.ListVolumeBackups), "backup"),
}
STACK_OF: dict[type[Any], FindStack] = {
    **dict.fromkeys((commands.StartVolumeOperation, commands.ListVolumeBackups), _by_volume),
    **dict.fromkeys((commands.ApplyStack, commands.RollBackStack, commands.RemoveStack), _by_name),
    **dict.fromkeys((commands.CreateService, commands.PlanService, commands.CreateNetwork), _by_spec),
    **dict.fromkeys((commands.CreateSecret, commands.CreateConfig), _by_spec),
    **dict.fromkeys(
        (
            commands.UpdateService,
            commands.RollBackService,
            commands.RollBackToRevision,
            commands.RemoveService,
            commands.SetRegistryAuth,
            commands.PauseUpdate,
            commands.RetryService,
            commands.RecoverService,
            commands.AbandonRun,
            commands.RunJob,
            commands.CreateOneOff,
            commands.RenewOneOff,
        ),
        _by_row(Service, "service"),
    ),
    ControlServices: _by_services,
    commands.CommitImage: lambda _store, _identity, command: find_uploading_stack(command.image.repository),
    commands.RemoveImage: lambda _store, _identity, command: find_uploading_stack(command.name),
    commands.RemoveNetwork: _by_row(Network, "network"),
    **dict.fromkeys(
        (commands.UpdateSecretLabels, commands.RemoveSecret, commands.AddSecretVersion),
        _by_row(Secret, "owner"),
    ),
    **dict.fromkeys(
        (commands.UpdateConfigLabels, commands.RemoveConfig, commands.AddConfigVersion),
        _by_row(Config, "owner"),
    ),
}
