"""Finds DNS names that lead to services of several stacks. Pure.

A name is ambiguous if some service sees it, on its networks, for services of more than one stack. Services
outside stacks count as one stack. Within a stack, a shared alias is deliberate.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from typing import Final, NamedTuple

from swarm_agent.core.objects.spec.specs import STACK_LABEL
from swarm_agent.core.objects.wording import join_names
from swarm_agent.core.store import View
from swarm_agent.core.store.policies import hides_names
from swarm_agent.status.findings import Finding, finding

_MAX_LISTED: Final = 4


class _Owner(NamedTuple):
    """A service that has a name on a network."""

    service: str
    network: str
    stack: str


def find_ambiguous(view: View) -> Iterator[Finding | None]:
    """One finding for each ambiguous name. None marks places where the caller may pause."""
    owners: defaultdict[str, defaultdict[str, list[_Owner]]] = defaultdict(lambda: defaultdict(list))
    clients: dict[frozenset[str], str] = {}  # one service for each combination of networks
    stacks: defaultdict[str, set[str]] = defaultdict(set)  # by name
    for service in sorted(view.services.all(), key=lambda one: one.spec.name or ""):
        own_name, labels = service.spec.name or "", service.spec.labels
        attachments = {one.target or "": one for one in service.spec.task_template.networks or ()}
        clients.setdefault(frozenset(attachments), own_name)
        for network_id, attachment in attachments.items():
            if (network := view.networks.get(network_id)) is None:
                continue
            owner = _Owner(own_name, network.spec.name or "", labels.get(STACK_LABEL, ""))
            aliases = () if hides_names(view, labels, network_id) else attachment.aliases or ()
            for name in {name.lower() for name in (own_name, *aliases)}:
                owners[network_id][name].append(owner)
                stacks[name].add(owner.stack)
        yield None
    remaining = {name for name, found in stacks.items() if len(found) > 1}
    for networks, client in clients.items():
        for name in sorted({name for id_ in networks for name in remaining & owners[id_].keys()}):
            visible = sorted(owner for id_ in networks for owner in owners[id_].get(name, ()))
            if len({owner.stack for owner in visible}) > 1:
                remaining.remove(name)
                yield _describe(name, client, visible)
        yield None


def _describe(name: str, client: str, owners: list[_Owner]) -> Finding:
    listed = join_names((f"{owner.service} on {owner.network}" for owner in owners), _MAX_LISTED)
    what = f"on the networks of {client}, the name {name} belongs to several stacks: {listed}"
    return finding("NAME_AMBIGUOUS", "", f"name {name}", what)
