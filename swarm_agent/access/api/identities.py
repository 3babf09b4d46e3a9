"""``/swarm-agent/identities``. ``access.api.identity_writes`` carries changes out."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Annotated, TypeVar

import msgspec

from swarm_agent.access.identities import changes, keys
from swarm_agent.core.api.answers import ApiAnswer
from swarm_agent.core.api.backend import Backend, Reader
from swarm_agent.core.api.leader.execute import at_leader
from swarm_agent.core.api.views import time_text
from swarm_agent.core.api.write_keys import KEY_HEADER
from swarm_agent.core.http.server import HttpError, Request, Response, json_response
from swarm_agent.core.objects.commands import (
    ConfirmKey,
    IssueCertificate,
    RemoveIdentity,
    RevokeKeys,
    SetIdentity,
    WithdrawIdentity,
)
from swarm_agent.core.objects.spec.normalise import parse_json
from swarm_agent.core.objects.stored.identity_records import Identity, IdentityRole

MAX_BODY = 1 << 20
LAST_YEAR = 2100

T = TypeVar("T")


class _Json(msgspec.Struct, frozen=True, rename="pascal", forbid_unknown_fields=True):
    pass


class IdentityRequest(_Json, frozen=True):
    """Fields that are left out keep their value. Expires is a date, which means its start in UTC, or an
    RFC 3339 time. SSHKeys replaces all SSH keys. With Owner, the name of an inventory, it only suspends
    those that this owner no longer lists. Services replaces Stacks and PrivilegedServices."""

    role: IdentityRole | None = None
    stacks: tuple[str, ...] | None = None
    services: tuple[str, ...] | None = None
    privileged_services: tuple[str, ...] | None = None
    expires: str | None = None
    ssh_keys: Annotated[tuple[str, ...], msgspec.Meta(max_length=changes.MAX_KEYS)] | None = msgspec.field(
        default=None, name="SSHKeys"
    )
    owner: str | None = None


class WithdrawRequest(_Json, frozen=True):
    """Owner is the name of the inventory that no longer lists the identity."""

    owner: str


class ConfirmRequest(_Json, frozen=True):
    """Key is a fingerprint."""

    key: str


class ClientCertificateRequest(_Json, frozen=True):
    """CSR is PEM. Host is the name or address that the client will connect to; by default this manager's."""

    csr: Annotated[str, msgspec.Meta(max_length=16_384)] = msgspec.field(name="CSR")
    host: str = ""


class RevokeRequest(_Json, frozen=True):
    """Key is a fingerprint. Without it, all keys of the identity are revoked."""

    key: str = ""


class IdentityKeyView(ApiAnswer, frozen=True, kw_only=True):
    """``Type``: certificate or ssh. ``State``: active, suspended or unconfirmed."""

    type: str
    fingerprint: str
    added_at: str
    state: str


class IdentityView(ApiAnswer, frozen=True, kw_only=True):
    name: str
    role: str
    stacks: tuple[str, ...]
    services: tuple[str, ...]
    privileged_services: tuple[str, ...]
    expires: str
    expired: bool
    suspended: bool
    owners: tuple[str, ...]
    keys: list[IdentityKeyView]


class IdentityChangedView(ApiAnswer, frozen=True, kw_only=True):
    changes: list[str]
    warnings: list[str]


class ClientCertificateView(ApiAnswer, frozen=True, kw_only=True):
    """``CA`` verifies the managers. ``Port``: that of this manager's ``api_addr``."""

    certificate: str
    ca: str = msgspec.field(name="CA")
    fingerprint: str
    host: str
    port: int


async def list_(backend: Reader, request: Request) -> Response:
    """A viewer or deployer sees only itself."""
    own = request.identity
    rows = [own] if own is not None and not own.is_admin else backend.store.tables[Identity].all()
    return json_response([_describe(row, backend.now()) for row in sorted(rows, key=lambda row: row.id)])


async def parse_set(backend: Reader, request: Request, wanted: str) -> SetIdentity:  # noqa: ARG001
    given = await _read(request, wanted, IdentityRequest)
    ssh_keys = None if given.ssh_keys is None else tuple(map(keys.parse_ssh_key, given.ssh_keys))
    expires = 0 if given.expires is None else _parse_expiry(given.expires)
    if given.owner is not None:
        changes.check_owner(given.owner)
    owner, privileged = given.owner or "", given.privileged_services
    return SetIdentity(wanted, given.role, given.stacks, expires, ssh_keys, owner, given.services, privileged)


async def parse_withdraw(backend: Reader, request: Request, wanted: str) -> WithdrawIdentity:  # noqa: ARG001
    owner = (await _read(request, wanted, WithdrawRequest)).owner
    changes.check_owner(owner)
    return WithdrawIdentity(wanted, owner)


async def parse_confirm(backend: Reader, request: Request, wanted: str) -> ConfirmKey:  # noqa: ARG001
    fingerprint = (await _read(request, wanted, ConfirmRequest)).key
    return ConfirmKey(wanted, fingerprint)


async def parse_remove(backend: Reader, request: Request, wanted: str) -> RemoveIdentity:  # noqa: ARG001
    changes.check_name(wanted)
    return RemoveIdentity(wanted)


async def parse_revoke(backend: Reader, request: Request, wanted: str) -> RevokeKeys:  # noqa: ARG001
    return RevokeKeys(wanted, (await _read(request, wanted, RevokeRequest)).key)


async def issue(backend: Backend, request: Request, wanted: str) -> Response:
    """The leader signs, and this manager adds how it is reached."""
    given = await _read(request, wanted, ClientCertificateRequest)
    keys.parse_request(given.csr.encode())
    host = given.host or backend.node_addr
    if not keys.is_host(host):
        raise HttpError(400, f"Host {host[:80]!r} is neither a host name nor an IP address")
    port, server_ca = backend.describe_tls_port(host)
    response = await at_leader(
        backend, request, IssueCertificate(wanted, given.csr.encode(), host), request.header(KEY_HEADER)
    )
    if response.status >= 400:
        return response
    certificate, client_ca, fingerprint = msgspec.json.decode(response.body, type=tuple[str, str, str])
    view = ClientCertificateView(
        certificate=certificate, ca=client_ca + server_ca, fingerprint=fingerprint, host=host, port=port
    )
    return json_response(view, 201)


def _describe(identity: Identity, now: int) -> IdentityView:
    return IdentityView(
        name=identity.id,
        role=identity.role,
        stacks=identity.stacks,
        services=identity.services,
        privileged_services=identity.privileged_services,
        expires=time_text(identity.expires),
        expired=identity.expires <= now,
        suspended=identity.suspended,
        owners=identity.owners,
        keys=[
            IdentityKeyView(
                type="ssh" if key.ssh else "certificate",
                fingerprint=key.fingerprint,
                added_at=time_text(key.added_at),
                state="suspended" if identity.suspended else key.state,
            )
            for key in sorted(identity.all_keys, key=lambda key: key.added_at)
        ],
    )


def _parse_expiry(text: str) -> int:
    try:
        moment = datetime.fromisoformat(text)
    except ValueError:
        moment = None
    if moment is None or not 2000 <= moment.year <= LAST_YEAR:
        raise HttpError(
            400,
            f"the expiry {text[:40]!r} is not a date up to the year {LAST_YEAR}: "
            "write it like 2030-06-30 or 2030-06-30T12:00:00Z",
        )
    return int(moment.replace(tzinfo=moment.tzinfo or UTC).timestamp()) * 10**9


async def _read(request: Request, name: str, into: type[T]) -> T:
    body = parse_json(await request.body(MAX_BODY) or b"{}")
    changes.check_name(name)
    try:
        return msgspec.convert(body, into)
    except msgspec.ValidationError as error:
        raise HttpError(400, f"invalid request: {str(error)[:200]}") from None
