"""Checks and applies changes to identities. Pure: each function returns the writes of one group.

Rules:

1. An admin has no stacks. The other roles have either stacks or services, and only a viewer may have all
   stacks. Each list replaces the other, and new services also end the permission for privileged ones.
2. An identity expires.
3. A key belongs to one identity.
4. A revoked key is never accepted again, even after its identity is removed. Declaring it is not an error,
   so that an outdated inventory can still be applied.
5. The client CA is deleted with the last identity.
6. An identity or SSH key belongs to the owners (inventories) that list it. It is suspended when the last one
   stops, and resumes when any lists it again. An owner leaves the keys that were added by hand, but treats
   those from before feature level 15 as its own.
7. Listing an SSH key confirms it after a recovery. Any other key is confirmed by its fingerprint.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping
from typing import Final, NamedTuple

from msgspec.structs import replace

from swarm_agent.access.identities.authentication import describe_suspension, format_time, get_trust
from swarm_agent.access.policy.releases import list_identity_warnings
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
MAX_SERVICES: Final = 200
MAX_HOSTS: Final = 100
MAX_OWNERS: Final = 20  # of one identity
_OWNER: Final = re.compile(r"[a-z0-9]([a-z0-9_.-]{0,38}[a-z0-9])?")
_KEY_VERBS: Final = {"suspended": "resumed", "unconfirmed": "confirmed"}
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


def check_owner(owner: str) -> None:
    if not _OWNER.fullmatch(owner):
        raise UserError("an owner must be up to 40 lower-case letters and digits, with _ . or - between them")


def find_identity(view: View, name: str) -> Identity:
    identity: Identity | None = view.tables[Identity].get(name)
    if identity is None:
        raise NotFound(f"there is no identity {name}; see swarmctl identity ls")
    return identity


def declare(view: View, command: SetIdentity, now: int) -> IdentityChange:
    """Create an identity, or change the fields that the command gives."""
    old: Identity | None = view.tables[Identity].get(command.name)
    base = old or _create(view, command)
    new = replace(base, role=command.role or base.role, expires=command.expires or base.expires)
    new = _set_scope(new, command)
    _check_services(new)
    _check_stacks(new)
    if command.owner:
        new = replace(new, owners=_add_owner(new.owners, command.owner), suspended=False)
    trust, warnings = get_trust(view), []
    former_holders: list[Identity] = []
    if command.ssh_keys is not None:
        warnings += [
            f"the SSH key {key.fingerprint} of {new.id} was revoked on {format_time(at)} and stays revoked: "
            "replace it with a new key"
            for key in command.ssh_keys
            if (at := trust.revoked.get(key.fingerprint))
        ]
        wanted = {key.fingerprint: key for key in command.ssh_keys if key.fingerprint not in trust.revoked}
        former_holders = _release_keys(view, new.id, wanted.keys(), command.owner)
        new = _set_ssh_keys(new, wanted, command.owner, now)
    if new.suspended:
        warnings.append(describe_suspension(f"identity {new.id}"))
    if new.expires <= now:
        warnings.append(f"identity {new.id} expired on {format_time(new.expires)}")
    warnings += [
        f"stack {stack} has no policy, so the deployer {new.id} cannot change it: see swarmctl policy set"
        for stack in new.stacks
        if new.role == "deployer" and get_policy(view, stack) is None
    ]
    warnings += list_identity_warnings(view, new)
    if new == old:
        return IdentityChange(warnings=tuple(warnings))
    # Writing the trust row too keeps a concurrent change from taking or revoking the same key.
    writes = (*(Put(row, row.version) for row in (new, *former_holders)), Put(trust, trust.version))
    moves = (f"took over a key of identity {row.id}" for row in former_holders)
    return IdentityChange(writes, (*_describe(old, new), *moves), tuple(warnings))


def withdraw(view: View, name: str, owner: str) -> IdentityChange:
    """End an owner's declaration of an identity, which suspends it unless another owner lists it."""
    old, trust = find_identity(view, name), get_trust(view)
    if owner not in old.owners:
        return IdentityChange()
    others = tuple(one for one in old.owners if one != owner)
    keys = (_withdraw_key(key, owner) for key in old.all_keys)
    new = replace(old, owners=others, suspended=not others).with_keys(keys)
    return IdentityChange((Put(new, new.version), Put(trust, trust.version)), _describe(old, new))


def confirm(view: View, name: str, fingerprint: str) -> IdentityChange:
    """Accept a key again that a recovery has left unconfirmed."""
    old, trust = find_identity(view, name), get_trust(view)
    if revoked_at := trust.revoked.get(fingerprint):
        raise UserError(f"this key was revoked on {format_time(revoked_at)}: make a new one")
    if (key := old.find_key(fingerprint)) is None:
        raise NotFound(f"identity {name} has no such key; see swarmctl identity ls --keys")
    if old.suspended or key.state == "suspended":
        raise UserError(describe_suspension(f"identity {name}" if old.suspended else "this key"))
    if key.state == "active":
        return IdentityChange()
    new = old.with_keys(replace(one, state="active") if one is key else one for one in old.all_keys)
    return IdentityChange((Put(new, new.version), Put(trust, trust.version)), _describe(old, new))


def add_certificate(
    view: View, identity: Identity, trust: ClientTrust, fingerprint: str, host: str, now: int
) -> IdentityChange:
    """``trust``: the stored row, with a CA. ``host``: where the client will connect."""
    if identity.expires <= now:
        raise UserError(f"identity {identity.id} expired on {format_time(identity.expires)}: extend it first")
    if identity.suspended:
        raise UserError(describe_suspension(f"identity {identity.id}"))
    if holder := next((row for row in view.tables[Identity].all() if row.find_key(fingerprint)), None):
        raise AlreadyExists(f"the key {fingerprint} already belongs to identity {holder.id}")
    if fingerprint in trust.revoked:
        raise UserError("this key was revoked: make a new one")
    if host not in trust.hosts:
        if len(trust.hosts) >= MAX_HOSTS:
            raise UserError(
                f"certificates have already been issued for {MAX_HOSTS} addresses, which is the limit: use "
                "one of those addresses"
            )
        trust = replace(trust, hosts=(*trust.hosts, host))
    new = _limit_keys(identity, [*identity.all_keys, IdentityKey(fingerprint=fingerprint, added_at=now)])
    return IdentityChange((Put(new, new.version), Put(trust, trust.version)))


def revoke(view: View, name: str, fingerprint: str, now: int) -> IdentityChange:
    """Revoke one key or, without ``fingerprint``, all keys of an identity."""
    identity, trust = find_identity(view, name), get_trust(view)
    revoked = [key.fingerprint for key in identity.all_keys if fingerprint in ("", key.fingerprint)]
    if not revoked:
        if fingerprint and fingerprint not in trust.revoked:
            raise NotFound(f"identity {name} has no such key; see swarmctl identity ls --keys")
        return IdentityChange()
    identity = identity.with_keys(key for key in identity.all_keys if key.fingerprint not in revoked)
    trust = replace(trust, revoked=trust.revoked | dict.fromkeys(revoked, now))
    writes = (Put(identity, identity.version), Put(trust, trust.version))
    return IdentityChange(writes, tuple(f"revoked key {one}" for one in revoked))


def remove(view: View, name: str, now: int) -> IdentityChange:
    """Remove an identity and revoke its keys."""
    identity, trust = find_identity(view, name), get_trust(view)
    trust = replace(trust, revoked=trust.revoked | {key.fingerprint: now for key in identity.all_keys})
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


def _set_scope(identity: Identity, command: SetIdentity) -> Identity:
    def choose(given: tuple[str, ...] | None, stored: tuple[str, ...], *, is_reset: bool) -> tuple[str, ...]:
        return tuple(sorted(set(given))) if given is not None else () if is_reset else stored

    stacks = choose(command.stacks, identity.stacks, is_reset=identity.is_admin or bool(command.services))
    services = choose(command.services, identity.services, is_reset=identity.is_admin or bool(command.stacks))
    is_new_list = command.services is not None or not services
    privileged = choose(command.privileged_services, identity.privileged_services, is_reset=is_new_list)
    return replace(identity, stacks=stacks, services=services, privileged_services=privileged)


def _check_services(identity: Identity) -> None:
    if identity.services and identity.stacks:
        raise UserError("an identity has either stacks or services: declare one identity for each")
    if len(identity.services) > MAX_SERVICES:
        raise UserError(f"an identity has at most {MAX_SERVICES} services")
    for name in identity.services:
        if not _STACK.fullmatch(name):
            raise UserError(f"{name[:70]!r} is not the name of a service; patterns are not supported")
    for name in identity.privileged_services:
        if identity.role != "deployer" or name not in identity.services:
            raise UserError(f"the privileged service {name[:70]!r} must be one of a deployer's services")


def _check_stacks(identity: Identity) -> None:
    stacks = identity.stacks
    if identity.is_admin:
        if stacks or identity.services:
            raise UserError(
                "an admin has root access to all hosts, and cannot be limited to stacks or services"
            )
        return
    if not identity.services and not 1 <= len(stacks) <= MAX_STACKS:
        raise UserError(f"a {identity.role} needs between 1 and {MAX_STACKS} stacks, or services")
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


def _add_owner(owners: tuple[str, ...], owner: str) -> tuple[str, ...]:
    if owner not in owners and len(owners) >= MAX_OWNERS:
        raise UserError(f"at most {MAX_OWNERS} owners can declare one identity")
    return tuple(sorted({*owners, owner}))


def _withdraw_key(key: IdentityKey, owner: str) -> IdentityKey:
    """Return a key as it is once ``owner`` does not list it."""
    if not key.ssh or key.by_hand:
        return key
    owners = tuple(one for one in key.owners if one != owner)
    return replace(key, owners=owners, state=key.state if owners else "suspended")


def _set_ssh_keys(identity: Identity, wanted: Mapping[str, IdentityKey], owner: str, now: int) -> Identity:
    """Activate the wanted keys. The other SSH keys are withdrawn by an owner, and otherwise removed."""
    known = {key.fingerprint for key in identity.all_keys}
    added = [
        replace(key, added_at=now, by_hand=True) for key in wanted.values() if key.fingerprint not in known
    ]
    keys = []
    for key in (*identity.all_keys, *added):
        if key.fingerprint not in wanted:
            if owner or not key.ssh:
                keys.append(_withdraw_key(key, owner))
        elif owner:
            keys.append(replace(key, state="active", owners=_add_owner(key.owners, owner), by_hand=False))
        else:
            keys.append(replace(key, state="active", by_hand=key.by_hand or key.state == "suspended"))
    return _limit_keys(identity, keys)


def _release_keys(view: View, name: str, fingerprints: Collection[str], owner: str) -> list[Identity]:
    """Return the other identities that have one of these keys, without it. Raises if one still needs it."""
    changed = []
    for row in view.tables[Identity].all():
        taken = [key for key in row.all_keys if key.fingerprint in fingerprints and row.id != name]
        for key in taken:
            is_free = row.suspended or key.state == "suspended" or key.owners == (owner,)
            if not (key.ssh and is_free):
                raise AlreadyExists(f"the key {key.fingerprint} already belongs to identity {row.id}")
        if taken:
            changed.append(row.with_keys(key for key in row.all_keys if key not in taken))
    return changed


def _limit_keys(identity: Identity, keys: list[IdentityKey]) -> Identity:
    """Give an identity these keys. The oldest suspended ones make room, since they can be added again."""
    suspended = sorted((key for key in keys if key.state == "suspended"), key=lambda key: key.added_at)
    dropped = suspended[: max(len(keys) - MAX_KEYS, 0)]
    if len(keys) - len(dropped) > MAX_KEYS:
        raise UserError(f"an identity has at most {MAX_KEYS} keys: revoke those that are no longer used")
    return identity.with_keys(key for key in keys if key not in dropped)


def _describe(old: Identity | None, new: Identity) -> tuple[str, ...]:
    if old is None:
        return (f"created identity {new.id}",)
    before, after = ({key.fingerprint: key for key in row.all_keys} for row in (old, new))
    kept = [(before[one], after[one]) for one in sorted(before.keys() & after.keys())]
    pairs = (
        ("role", old.role, new.role),
        ("stacks", ", ".join(old.stacks) or "none", ", ".join(new.stacks) or "none"),
        ("services", ", ".join(old.services) or "none", ", ".join(new.services) or "none"),
        ("privileged services", *(", ".join(one.privileged_services) or "none" for one in (old, new))),
        ("expires", format_time(old.expires), format_time(new.expires)),
        ("owners", ", ".join(old.owners) or "none", ", ".join(new.owners) or "none"),
    )
    verb = "suspended" if new.suspended else "resumed"
    return (
        *([f"{verb} identity {new.id}"] if old.suspended != new.suspended else []),
        *(f"{name}: {was} -> {now}" for name, was, now in pairs if was != now),
        *(f"added key {one}" for one in sorted(after.keys() - before.keys())),
        *(f"removed key {one}" for one in sorted(before.keys() - after.keys())),
        *(_describe_key(was, now) for was, now in kept if was != now),
    )


def _describe_key(old: IdentityKey, new: IdentityKey) -> str:
    if old.state == new.state:
        return f"owners of key {new.fingerprint}: {', '.join(new.owners)}"
    return f"{_KEY_VERBS[old.state] if new.state == 'active' else new.state} key {new.fingerprint}"
