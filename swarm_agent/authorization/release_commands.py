"""The commands that a deployer of named services may send.

This runs before a command does, because its errors would otherwise reveal foreign objects.
``access.policy.releases`` then checks the writes.
"""

from __future__ import annotations

from swarm_agent.access.identities.authentication import AccessRefused
from swarm_agent.access.identities.request_limits import check_spec
from swarm_agent.access.policy.admission import describe_violations
from swarm_agent.access.policy.release_rules import list_spec_violations
from swarm_agent.access.policy.releases import describe_refusal
from swarm_agent.core.api.resolve import resolve_as_docker
from swarm_agent.core.http.server import HttpError
from swarm_agent.core.objects import commands
from swarm_agent.core.objects.commands import AnyCommand
from swarm_agent.core.objects.errors import OutOfSequence
from swarm_agent.core.objects.spec.service_control import ControlServices
from swarm_agent.core.objects.stored.identity_records import Identity
from swarm_agent.core.objects.stored.records import Service
from swarm_agent.core.store import Store
from swarm_agent.stacks.api.service_control.requests import select_services

_ON_A_SERVICE = (
    commands.UpdateService,
    commands.RollBackService,
    commands.RollBackToRevision,
    commands.SetRegistryAuth,
    commands.RetryService,
    commands.RecoverService,
    commands.RunJob,
    commands.AbandonRun,
)


def check_release(store: Store, visible: Store, identity: Identity, command: AnyCommand) -> None:
    """Raise unless the command is about the identity's services only. ``visible``: its scoped store."""
    if isinstance(command, ControlServices):
        own = [one.id for one in select_services(visible, command)]
        if own != [one.id for one in select_services(store, command)]:
            raise AccessRefused(f"{describe_refusal(identity)}: name each of them in full")
        return
    if not isinstance(command, _ON_A_SERVICE):
        raise AccessRefused(describe_refusal(identity))
    service = resolve_as_docker(store, Service, command.service)
    if service.spec.name not in identity.services:
        raise HttpError(404, f"service {command.service} not found")
    if isinstance(command, commands.UpdateService):
        _check_update(identity, service, command)


def _check_update(identity: Identity, service: Service, command: commands.UpdateService) -> None:
    check_spec(command.spec)
    if command.replaces:
        raise AccessRefused(f"{describe_refusal(identity)}: this update would remove a service")
    if command.version < service.spec_version:  # another client's change is no violation, and clients retry
        raise OutOfSequence
    if reasons := list_spec_violations(service.spec, command.spec):
        violations = [f"service {service.spec.name}: {reason}" for reason in reasons]
        raise AccessRefused(describe_violations(describe_refusal(identity), violations))
