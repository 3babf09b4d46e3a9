"""Which function carries out each of the core's commands, and how a command gets to the leader."""

from __future__ import annotations

import contextlib
import logging
from collections.abc import Awaitable
from typing import cast

from swarm_agent.core.api.backend import Backend, Leader, Reader, get_unscoped
from swarm_agent.core.api.extensions import CommandHandlers
from swarm_agent.core.api.full_disk import check_space
from swarm_agent.core.api.leader import (
    attachment_writes,
    login_writes,
    network_writes,
    node_writes,
    registry_auth,
    retry_writes,
    revision_writes,
    secret_writes,
    service_writes,
    swarm_writes,
)
from swarm_agent.core.api.leader.dry_runs import DryRunLeader
from swarm_agent.core.api.leader.repetition import WriteAttempt
from swarm_agent.core.api.leader.writes import ActingLeader
from swarm_agent.core.api.local_accounts import find_account
from swarm_agent.core.api.query import flag
from swarm_agent.core.api.write_keys import read_key
from swarm_agent.core.http.server import HttpError, Request, Response, error_response
from swarm_agent.core.objects import commands
from swarm_agent.core.objects.commands import AnyCommand
from swarm_agent.core.objects.errors import NotLeading, SwarmError
from swarm_agent.core.objects.remedies import get_syntax, use_syntax
from swarm_agent.core.objects.stored.identity_records import ClientCredential, Identity
from swarm_agent.core.objects.stored.receipt_records import WriteKey
from swarm_agent.core.objects.stored.records import Config, Secret
from swarm_agent.core.rpc.messages import CommandReply, Order

log = logging.getLogger(__name__)

_SECRETS = secret_writes.SecretWrites(Secret)
_CONFIGS = secret_writes.SecretWrites(Config)
COMMANDS: CommandHandlers = {
    commands.UpdateSwarm: swarm_writes.update,
    commands.UpdateNode: node_writes.update,
    commands.RemoveNode: node_writes.remove,
    commands.Note: lambda backend, note: cast("ActingLeader", backend).note(note.did),
    commands.CreateService: service_writes.create,
    commands.UpdateService: service_writes.update,
    commands.RollBackService: service_writes.roll_back,
    commands.RemoveService: service_writes.remove,
    commands.RollBackToRevision: revision_writes.roll_back,
    commands.SetRegistryAuth: registry_auth.replace,
    commands.PauseUpdate: revision_writes.pause,
    commands.RetryService: retry_writes.retry,
    commands.RunJob: revision_writes.run,
    commands.Rebalance: revision_writes.rebalance,
    commands.CreateNetwork: network_writes.create,
    commands.RemoveNetwork: network_writes.remove,
    commands.PruneNetworks: network_writes.prune,
    commands.AttachContainer: attachment_writes.attach,
    commands.DetachContainer: attachment_writes.detach,
    commands.CreateSecret: _SECRETS.create,
    commands.UpdateSecretLabels: _SECRETS.update,
    commands.RemoveSecret: _SECRETS.remove,
    commands.AddSecretVersion: _SECRETS.add_version,
    commands.CreateConfig: _CONFIGS.create,
    commands.UpdateConfigLabels: _CONFIGS.update,
    commands.RemoveConfig: _CONFIGS.remove,
    commands.AddConfigVersion: _CONFIGS.add_version,
    commands.SetLogin: login_writes.set_,
    commands.RemoveLogin: login_writes.remove,
    commands.DryRun: lambda backend, dry: run_dry(DryRunLeader(backend), dry.command),
}


def _run(backend: Leader, command: AnyCommand) -> Awaitable[Response]:
    added, kind = backend.extensions.api.load_manager(), type(command)
    handler = COMMANDS.get(kind) or added.commands.get(kind) or added.questions.get(kind)
    if handler is None:
        raise HttpError(501, f"this agent has no handler for the command {kind.__name__}")
    return handler(backend, command)


def run_dry(backend: DryRunLeader, command: AnyCommand) -> Awaitable[Response]:
    """Run a command's own handler, so that it refuses and responds as it does for the real command."""
    check_space(backend.store, command)
    return _run(cast("Leader", backend), command)


async def _carry_out(backend: Backend, order: Order) -> Response:
    identity = None
    added = backend.extensions.api.load_manager()
    if order.credential is not None:
        identity = added.require_authorizer().authenticate(backend.store, order.credential, backend.now())
    if isinstance(order.command, commands.DraftCommand):
        return await added.serve_draft(backend, order, identity)
    attempt = WriteAttempt(backend, None if isinstance(order.command, commands.DryRun) else order.key)
    return await attempt.run(lambda: _run_as(backend, order, identity, attempt))


async def _run_as(
    backend: Backend, order: Order, identity: Identity | None, attempt: WriteAttempt
) -> Response:
    command, added = order.command, backend.extensions.api.load_manager()
    check_space(backend.store, command)
    if identity is None or identity.is_admin:
        admin = ActingLeader(backend, attempt, order.by, identity, order.account)
        return await admin.run(_run, command, force=order.force)
    authorizer = added.require_authorizer()
    if answer := added.questions.get(type(command)):
        return await answer(authorizer.scope(backend, identity), command)
    authorizer.check_command(backend.store, identity, command)
    return await ActingLeader(backend, attempt, order.by, identity).run(_run, command, force=order.force)


async def at_leader(
    backend: Reader, request: Request, command: AnyCommand, key: str = "", *, force: bool = False
) -> Response:
    """Have the leader, which may be this manager, carry out the command that a client's request asks for.

    ``key``: the request's idempotency key. Only one command of a request may have it.

    Raises:
        NoLeader: no manager leads; nothing was done.
    """
    bound = await read_key(request, key)
    force = force or flag(request, "force")
    sender = request.relayed_for or await _name_sender(backend, request.client, command)
    return await _send(get_unscoped(backend), sender, command, request.credential, bound, force=force)


async def _name_sender(backend: Reader, client: str, command: AnyCommand) -> tuple[str, str]:
    """Return ``Order.by`` and ``Order.account``. Only a deployment needs the latter, which is slow to find."""
    own = get_unscoped(backend).store.nodes.get(backend.node_id)
    host = own.description.hostname if own is not None else backend.node_id
    may_deploy = isinstance(command, commands.ApplyStack | commands.RollBackStack) or (
        isinstance(command, commands.RequestInDraft)
        and command.method == "POST"
        and "/stacks/" in command.target
    )
    account = await find_account(client) if may_deploy else ""
    return f"{client} on {host}", account and f"{account} on {host}"


async def _send(
    backend: Backend,
    sender: tuple[str, str],
    command: AnyCommand,
    credential: ClientCredential | None = None,
    key: WriteKey | None = None,
    *,
    force: bool = False,
) -> Response:
    by, account = sender
    order = Order(command, by, credential, account, key, force, get_syntax())
    if backend.is_leader:
        with contextlib.suppress(NotLeading):  # nothing was done: ask the new leader
            return await _carry_out(backend, order)
    reply = await backend.ask_leader(order)
    return Response(reply.status, reply.body, reply.headers)


async def note(backend: Reader, request: Request, did: str) -> bool:
    """Record in the journal and the audit log that a client did this. Return whether the latter has it."""
    log.info("%s: %s", request.client, did)
    try:
        command = commands.Note(did)
        response = await _send(
            get_unscoped(backend), await _name_sender(backend, request.client, command), command
        )
    except SwarmError as err:
        log.warning("not in the audit log: %s", err)
        return False
    return response.status < 400


async def serve(backend: Backend, order: Order) -> CommandReply:
    """Carry out a command that another manager has sent to this one as the leader. A refusal is a response, too.

    Raises:
        NotLeading: nothing was done.
    """
    with use_syntax(order.syntax):
        try:
            backend.cluster_events()
            answer = await _carry_out(backend, order)
        except NotLeading:
            raise
        except SwarmError as err:
            answer = error_response(err)
    return CommandReply(answer.status, answer.headers, answer.body)
