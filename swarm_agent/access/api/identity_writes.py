"""Changes identities, and signs their certificates."""

from __future__ import annotations

from collections.abc import Callable

from msgspec.structs import replace

from swarm_agent.access.identities import changes, keys
from swarm_agent.access.identities.authentication import get_trust
from swarm_agent.core.api.backend import Leader
from swarm_agent.core.api.leader.writes import set_result
from swarm_agent.core.ca.client_credentials import compute_fingerprint
from swarm_agent.core.http.server import Response, json_response
from swarm_agent.core.objects.commands import (
    ConfirmKey,
    IssueCertificate,
    RemoveIdentity,
    RevokeKeys,
    SetIdentity,
    WithdrawIdentity,
)
from swarm_agent.core.store import Group


async def set_(backend: Leader, command: SetIdentity) -> Response:
    return await _commit(backend, lambda: changes.declare(backend.store, command, backend.now()))


async def remove(backend: Leader, command: RemoveIdentity) -> Response:
    return await _commit(backend, lambda: changes.remove(backend.store, command.name, backend.now()))


async def withdraw(backend: Leader, command: WithdrawIdentity) -> Response:
    return await _commit(backend, lambda: changes.withdraw(backend.store, command.name, command.owner))


async def confirm(backend: Leader, command: ConfirmKey) -> Response:
    return await _commit(backend, lambda: changes.confirm(backend.store, command.name, command.fingerprint))


async def revoke(backend: Leader, command: RevokeKeys) -> Response:
    return await _commit(
        backend, lambda: changes.revoke(backend.store, command.name, command.fingerprint, backend.now())
    )


async def issue(backend: Leader, command: IssueCertificate) -> Response:
    """Return the certificate, that of its CA, and the key's fingerprint."""
    key = keys.parse_request(command.csr)
    fingerprint = compute_fingerprint(key)
    while True:
        store = backend.store
        identity, trust = changes.find_identity(store, command.name), get_trust(store)
        if not trust.ca_cert:
            ca_cert, ca_key = keys.make_ca(backend.certificates)
            trust = replace(trust, ca_cert=ca_cert, ca_key=ca_key)
        change = changes.add_certificate(store, identity, trust, fingerprint, command.host, backend.now())
        certificate = keys.sign_client(trust, identity.id, key, backend.certificates)
        set_result(
            backend, response := json_response((certificate.decode(), trust.ca_cert.decode(), fingerprint))
        )
        if (await backend.propose((Group("identities", change.writes),))).accepted[0]:
            return response


async def _commit(backend: Leader, decide: Callable[[], changes.IdentityChange]) -> Response:
    await backend.read_barrier()  # a deposed leader must not report a revocation as unnecessary
    while True:
        change = decide()
        set_result(
            backend, response := json_response({"Changes": change.changes, "Warnings": change.warnings})
        )
        if not change.writes or (await backend.propose((Group("identities", change.writes),))).accepted[0]:
            return response
