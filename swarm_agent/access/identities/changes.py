"""Checks and applies changes to identities. Pure: each function returns the writes of one group.

Rules:

1. An admin has no stacks. The other roles have at least one, and only a viewer may have all.
2. An identity expires.
3. A key belongs to one identity.
4. A revoked key is never accepted again, even after its identity is removed. Declaring it is not an error,
   so that an outdated inventory can still be applied.
5. The client CA is deleted with the last identity.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Final, NamedTuple

from msgspec.structs import replace

from swarm_agent.access.identities.authentication import format_time, get_trust
from swarm_agent.core.objects.commands import SetIdentity
from swarm_agent.core.objects.errors import AlreadyExists, NotFound, UserError
from swarm_agent.core.objects.stored.identity_records import (
    ALL_STACKS,
    ClientTrust,
    Identity,
    IdentityKey,
)
from swarm_agent.core.store import Delete, Put, View
from swarm_agent.core.store.policies import get_policy

MAX_IDENTITIES: Final = 500
MAX_KEYS: Final = 50  # of one identity
MAX_STACKS: Final = 200
MAX_HOSTS: Final = 100
_NAME: Final = re.compile(r"[a-z0-9][a-z0-9._@-]{0,62}")
_STACK: Final = re.compile(r"[a-zA-Z0-9][a-zA-Z0-9_.-]{0,62}")


class IdentityChange(NamedTuple):
    writes: tuple[Put | Delete, ...] = ()
    changes: tuple[str, ...] = ()
    warnings: tuple[str, ...] = ()


def check_name(name: str) -> None:
    if not _NAME.fullmatch(name):
        raise UserError(
            f"{name[:70]!r} is not the name of an identity: use up to 63 lower-case letters, digits and "
            ". _ @ -, beginning with a letter or digit"
        )


def find_identity(view: View, name: str) -> Identity:
    identity: Identity | None = view.tables[Identity].get(name)
    if identity is None:
        raise NotFound(f"there is no identity {name}; see swarmctl identity ls")
    return identity


def declare(view: View, command: SetIdentity, now: int) -> IdentityChange:
    """Create an identity, or change the fields that the command gives."""
    old: Identity | None = view.tables[Identity].get(command.name)
    base = old or _create(view, command)
    role = command.role or base.role
    stacks = command.stacks if command.stacks is not None else () if role == "admin" else base.stacks
    new = replace(base, role=role, stacks=tuple(sorted(set(stacks))), expires=command.expires or base.expires)
    _check_stacks(new)
    trust, warnings = get_trust(view), []
    if command.ssh_keys is not None:
        warnings += [
            f"the SSH key {key.fingerprint} of {new.id} was revoked on {format_time(at)} and stays revoked: "
            "replace it with a new key"
            for key in command.ssh_keys
            if (at := trust.revoked.get(key.fingerprint))
        ]
        wanted = {key.fingerprint: key for key in command.ssh_keys if key.fingerprint not in trust.revoked}
        kept = tuple(key for key in new.keys if not key.ssh or wanted.pop(key.fingerprint, None) is not None)
        new = _add_keys(view, replace(new, keys=kept), wanted.values(), now)
    if new.expires <= now:
        warnings.append(f"identity {new.id} expired on {format_time(new.expires)}")
    warnings += [
        f"stack {stack} has no policy, so the deployer {new.id} cannot change it: see swarmctl policy set"
        for stack in new.stacks
        if new.role == "deployer" and get_policy(view, stack) is None
    ]
    if new == old:
        return IdentityChange(warnings=tuple(warnings))
    # Writing the trust row too keeps a concurrent change from taking or revoking the same key.
    writes = (Put(new, new.version), Put(trust, trust.version))
    return IdentityChange(writes, _describe(old, new), tuple(warnings))


def add_certificate(
    view: View, identity: Identity, trust: ClientTrust, fingerprint: str, host: str, now: int
) -> IdentityChange:
    """``trust``: the stored row, with a CA. ``host``: where the client will connect."""
    if identity.expires <= now:
        raise UserError(f"identity {identity.id} expired on {format_time(identity.expires)}: extend it first")
    if fingerprint in trust.revoked:
        raise UserError("this key was revoked: make a new one")
    if host not in trust.hosts:
        if len(trust.hosts) >= MAX_HOSTS:
            raise UserError(
                f"certificates have already been issued for {MAX_HOSTS} addresses, which is the limit: use "
                "one of those addresses"
            )
        trust = replace(trust, hosts=(*trust.hosts, host))
    new = _add_keys(view, identity, [IdentityKey(fingerprint=fingerprint)], now)
    return IdentityChange((Put(new, new.version), Put(trust, trust.version)))


def revoke(view: View, name: str, fingerprint: str, now: int) -> IdentityChange:
    """Revoke one key or, without ``fingerprint``, all keys of an identity."""
    identity, trust = find_identity(view, name), get_trust(view)
    revoked = [key.fingerprint for key in identity.keys if fingerprint in ("", key.fingerprint)]
    if not revoked:
        if fingerprint and fingerprint not in trust.revoked:
            raise NotFound(f"identity {name} has no such key; see swarmctl identity ls --keys")
        return IdentityChange()
    identity = replace(identity, keys=tuple(key for key in identity.keys if key.fingerprint not in revoked))
    trust = replace(trust, revoked=trust.revoked | dict.fromkeys(revoked, now))
    writes = (Put(identity, identity.version), Put(trust, trust.version))
    return IdentityChange(writes, tuple(f"revoked key {one}" for one in revoked))


def remove(view: View, name: str, now: int) -> IdentityChange:
    """Remove an identity and revoke its keys."""
    identity, trust = find_identity(view, name), get_trust(view)
    trust = replace(trust, revoked=trust.revoked | {key.fingerprint: now for key in identity.keys})
    if len(view.tables[Identity]) == 1:
        trust = replace(trust, ca_cert=b"", ca_key=b"", hosts=())
    writes = (Delete("identity", name, identity.version), Put(trust, trust.version))
    return IdentityChange(writes, (f"removed identity {name}",))


def _create(view: View, command: SetIdentity) -> Identity:
    if command.role is None or not command.expires:
        raise UserError(f"identity {command.name} is new, so it needs a role and an expiry")
    if len(view.tables[Identity]) >= MAX_IDENTITIES:
        raise UserError(f"a swarm has at most {MAX_IDENTITIES} identities: remove one first")
    return Identity(id=command.name, role=command.role, expires=command.expires)


def _check_stacks(identity: Identity) -> None:
    stacks = identity.stacks
    if identity.is_admin:
        if stacks:
            raise UserError("an admin has root access to all hosts, and cannot be limited to stacks")
        return
    if not 1 <= len(stacks) <= MAX_STACKS:
        raise UserError(f"a {identity.role} needs between 1 and {MAX_STACKS} stacks")
    if ALL_STACKS in stacks:
        if identity.role != "viewer" or len(stacks) > 1:
            raise UserError(
                f"the stack name {ALL_STACKS} is allowed only for viewers, and not together with other names"
            )
        return
    for stack in stacks:
        if not _STACK.fullmatch(stack):
            raise UserError(f"{stack[:70]!r} is not the name of a stack; patterns are not supported")
        if identity.role == "deployer" and "_" in stack:
            raise UserError(
                f"a deployer cannot be given the stack {stack}, because its name has an underscore"
            )


def _add_keys(view: View, identity: Identity, keys: Iterable[IdentityKey], now: int) -> Identity:
    added = tuple(replace(key, added_at=now) for key in keys)
    owners = {key.fingerprint: row.id for row in view.tables[Identity].all() for key in row.keys}
    for key in added:
        if owner := owners.get(key.fingerprint):
            raise AlreadyExists(f"the key {key.fingerprint} already belongs to identity {owner}")
    if len(identity.keys) + len(added) > MAX_KEYS:
        raise UserError(f"an identity has at most {MAX_KEYS} keys: revoke those that are no longer used")
    return replace(identity, keys=identity.keys + added)


def _describe(old: Identity | None, new: Identity) -> tuple[str, ...]:
    if old is None:
        return (f"created identity {new.id}",)
    before, after = ({key.fingerprint for key in row.keys} for row in (old, new))
    pairs = (
        ("role", old.role, new.role),
        ("stacks", ", ".join(old.stacks) or "none", ", ".join(new.stacks) or "none"),
        ("expires", format_time(old.expires), format_time(new.expires)),
    )
    return (
        *(f"{name}: {was} -> {now}" for name, was, now in pairs if was != now),
        *(f"added key {one}" for one in sorted(after - before)),
        *(f"removed key {one}" for one in sorted(before - after)),
    )
