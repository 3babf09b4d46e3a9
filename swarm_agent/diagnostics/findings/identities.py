"""Findings about identities that have lost their access without a revocation. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from swarm_agent.core.objects.stored.identity_records import Identity
from swarm_agent.core.store import View
from swarm_agent.status.findings import Finding, finding


def find_inactive(view: View) -> Iterator[Finding]:
    for identity in sorted(view.tables[Identity].all(), key=lambda row: row.id):
        name = identity.id
        if identity.suspended:
            what = f"identity {name} was deleted from the inventory, and is suspended"
            yield finding("IDENTITY_SUSPENDED", "", name, what, identity=name)
        elif count := sum(key.state == "unconfirmed" for key in identity.inactive_keys):
            keys = "1 unconfirmed key" if count == 1 else f"{count} unconfirmed keys"
            what = f"identity {name} has {keys} since the swarm's recovery"
            yield finding("KEY_UNCONFIRMED", "", name, what, identity=name)
