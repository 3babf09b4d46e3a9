"""The stored identities of API clients. Times are nanoseconds since the epoch."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final, Literal

import msgspec
from msgspec.structs import replace

from swarm_agent.core.objects.base import Record

IdentityRole = Literal["viewer", "deployer", "admin"]
KeyState = Literal["active", "suspended", "unconfirmed"]
ROLES: Final[tuple[IdentityRole, ...]] = ("viewer", "deployer", "admin")
ALL_STACKS: Final = "*"  # for viewers; includes objects without a stack
CLIENT_TRUST_ID: Final = "clienttrust"


class ClientCredential(msgspec.Struct, frozen=True, gc=False):
    """What a connection has proved: it holds a key, which was given to the identity of this name."""

    name: str
    fingerprint: str


class IdentityKey(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False):
    fingerprint: str  # "SHA256:...", as ssh-keygen -l shows it
    ssh: str = ""  # "TYPE BASE64"; "" for the key of a certificate
    added_at: int = 0
    # Level 15. An SSH key that has no owner and was not added by hand is from before that level.
    state: KeyState = "active"
    owners: tuple[str, ...] = ()  # the inventories that list this SSH key
    by_hand: bool = False


class Identity(Record, frozen=True, kw_only=True, tag="identity"):
    """``id`` is its name."""

    role: IdentityRole
    stacks: tuple[str, ...] = ()  # sorted; an admin has none
    # Level 15. Sorted names in place of stacks, and those of them that may have access to their hosts.
    services: tuple[str, ...] = ()
    privileged_services: tuple[str, ...] = ()
    expires: int
    keys: tuple[IdentityKey, ...] = ()  # the active ones
    # The keys that are not active.
    inactive_keys: tuple[IdentityKey, ...] = ()
    owners: tuple[str, ...] = ()  # level 15: the inventories that list it
    suspended: bool = False  # level 15: its last owner has deleted its entry

    @property
    def all_keys(self) -> tuple[IdentityKey, ...]:
        return self.keys + self.inactive_keys

    def find_key(self, fingerprint: str) -> IdentityKey | None:
        return next((key for key in self.all_keys if key.fingerprint == fingerprint), None)

    def with_keys(self, keys: Iterable[IdentityKey]) -> Identity:
        """Return the identity with exactly these keys, each in the field for its state."""
        given = tuple(keys)
        active = tuple(key for key in given if key.state == "active")
        return replace(self, keys=active, inactive_keys=tuple(key for key in given if key.state != "active"))

    def unconfirm_keys(self) -> Identity:
        """Return the identity as it continues from older state, which may lack a revocation."""
        return self.with_keys(
            (*self.inactive_keys, *(replace(key, state="unconfirmed") for key in self.keys))
        )

    @property
    def is_admin(self) -> bool:
        return self.role == "admin"

    def covers(self, stack: str | None) -> bool:
        """Whether it may see the objects of a stack. ``stack``: None for objects without one."""
        return self.is_admin or ALL_STACKS in self.stacks or stack in self.stacks


class ClientTrust(Record, frozen=True, kw_only=True, tag="clienttrust"):
    """The CA of identities' certificates, and the revoked keys, which outlive their identities."""

    ca_cert: bytes = b""  # PEM; empty until the first certificate is issued
    ca_key: bytes = b""
    hosts: tuple[str, ...] = ()  # names and addresses at which clients expect a manager
    revoked: dict[str, int] = {}  # when, by fingerprint

    def __repr__(self) -> str:
        return f"ClientTrust(version={self.version})"
