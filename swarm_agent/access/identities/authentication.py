"""Decides whether a credential is valid now. Pure.

Rules, in order:

1. A manager that has had no leader for ``MAX_STALE_S`` may have missed a revocation, and accepts nobody.
2. The key is not revoked.
3. The identity exists and has the key.
4. Neither the identity nor the key is suspended, and the key needs no confirmation after a recovery.
5. The identity has not expired.
"""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Final

from swarm_agent.core.objects.errors import PermissionDenied
from swarm_agent.core.objects.stored.identity_records import (
    CLIENT_TRUST_ID,
    ClientCredential,
    ClientTrust,
    Identity,
)
from swarm_agent.core.store import View

MAX_STALE_S: Final = 45.0


class AccessRefused(PermissionDenied):
    """An identity may not make this request."""

    code = ""  # no gRPC prefix: Docker has no such error


class AccessUnchecked(AccessRefused):
    """This manager cannot check the identity until it has a leader again."""


def authenticate(view: View, credential: ClientCredential, now: int, stale_s: float = 0.0) -> Identity:
    """Return the credential's identity. ``stale_s``: the age of ``view``. Raises AccessRefused."""
    name = credential.name
    if stale_s >= MAX_STALE_S:
        raise AccessUnchecked(
            f"this manager has had no leader for {stale_s:.0f} s and cannot check identity {name}. Use "
            "another manager, or use this manager's socket as root"
        )
    if revoked_at := get_trust(view).revoked.get(credential.fingerprint):
        raise AccessRefused(f"this key of identity {name} was revoked on {format_time(revoked_at)}")
    identity: Identity | None = view.tables[Identity].get(name)
    if identity is None or (key := identity.find_key(credential.fingerprint)) is None:
        raise AccessRefused(f"this swarm has no identity {name} with this key")
    if identity.suspended:
        raise AccessRefused(describe_suspension(f"identity {name}"))
    if key.state == "suspended":
        raise AccessRefused(describe_suspension(f"this key of identity {name}"))
    if key.state == "unconfirmed":
        raise AccessRefused(
            f"this key of identity {name} is unconfirmed, because the swarm was recovered from older state "
            f"that may lack its revocation. An admin can run: swarmctl identity confirm {name} --key "
            f"{key.fingerprint}"
        )
    if now >= identity.expires:
        raise AccessRefused(
            f"identity {name} expired on {format_time(identity.expires)}: an admin can extend it"
        )
    return identity


def describe_suspension(subject: str) -> str:
    return (
        f"{subject} is suspended, because it was deleted from the inventory. An admin can list it in "
        "swarm_identities again and run the playbook swarm.cluster.site"
    )


def get_trust(view: View) -> ClientTrust:
    """Return the stored row, or an empty one with version 0."""
    return view.tables[ClientTrust].get(CLIENT_TRUST_ID) or ClientTrust(id=CLIENT_TRUST_ID)


def format_time(at: int) -> str:
    return f"{datetime.fromtimestamp(at // 10**9, UTC):%Y-%m-%d %H:%M:%S} UTC"
