"""Finds our labels where they have no effect: on the wrong object, or with a misspelt prefix. Pure."""

from __future__ import annotations

import difflib
import functools
import re
from collections.abc import Iterable, Iterator

from swarm_agent.core.objects.labels.declarations import BOOKKEEPING
from swarm_agent.core.objects.labels.http_routes import split_label
from swarm_agent.core.objects.labels.options import PREFIX, SERVICE_LABELS, SOCKET_LABEL, SWARM_LABELS
from swarm_agent.core.objects.labels.volume_options import TARGET_PREFIX
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.stored.records import Service
from swarm_agent.core.objects.volumes import MAINTENANCE_LABEL
from swarm_agent.core.store import View
from swarm_agent.status.findings import Finding, finding

_SIMILAR = 0.85
_OWNERS = {
    **dict.fromkeys((*SERVICE_LABELS, SOCKET_LABEL), "service"),
    **dict.fromkeys(SWARM_LABELS, "swarm"),
    MAINTENANCE_LABEL: "node",
}
_FAMILIES = {f"{PREFIX}secret.": "service", f"{PREFIX}config.": "service", TARGET_PREFIX: "swarm"}
_PLACES = {
    "service": "the service (deploy.labels in a Compose file, or --label)",
    "swarm": "the swarm (the module swarm_settings)",
    "node": "a node (docker node update --label-add)",
}


@functools.lru_cache(maxsize=1024)
def _identify(label: str) -> tuple[str, str] | None:
    """Return the label of ours that was meant, and the kind of object that takes it."""
    if label in BOOKKEEPING:  # our own clients write these, and they may resemble an option
        return None
    for separator in re.finditer("[-_./]", label[:20]):
        prefix, key = label[: separator.start()].lower(), label[separator.end() :]
        if difflib.SequenceMatcher(None, re.sub("[^a-z]", "", prefix), "swarmagent").ratio() < _SIMILAR:
            continue
        for family, kind in _FAMILIES.items():
            if (PREFIX + key).startswith(family):
                return PREFIX + key, kind
        route, unnamed = split_label(PREFIX + key)
        if route and unnamed in _OWNERS:
            return PREFIX + key, "service"
        keys = {known[len(PREFIX) :]: known for known in _OWNERS}
        for close in difflib.get_close_matches(key.lower(), keys, n=1, cutoff=_SIMILAR):
            return keys[close], _OWNERS[keys[close]]
    return None


def _find(labels: Iterable[str] | None, kind: str, subject: str, service: str = "") -> Iterator[Finding]:
    for label in sorted(labels or ()):
        meant = _identify(label) if re.search("swarm|agent", label[:20], re.IGNORECASE) else None
        if meant is not None and meant != (label, kind):
            yield finding(
                "LABEL_IGNORED",
                "",
                f"label {label} of {subject}",
                f"label {label} has no effect on {subject}",
                service=service,
                label=meant[0],
                place=_PLACES[meant[1]],
            )


def find_in_service(service: Service) -> Iterator[Finding]:
    name, container = service.spec.name or "", defaults.container(service.spec.task_template)
    yield from _find(service.spec.labels, "service", f"service {name}", name)
    # A label that is in both places works, and Compose files often share one list.
    misplaced = set(container.labels or ()) - set(service.spec.labels)
    yield from _find(misplaced, "container", f"the containers of service {name}", name)
    for mount in container.mounts or ():
        labels = mount.volume_options.labels if mount.volume_options else None
        misplaced = set(labels or ()) - set(service.spec.labels)
        yield from _find(misplaced, "volume", f"volume {mount.source or mount.target}", name)


def find_ineffective(service: Service, wanted: str) -> str:
    """Return the misspelt or misplaced label that stands for the absent label ``wanted``, or ""."""
    if wanted in service.spec.labels:
        return ""
    given = {*service.spec.labels, *(defaults.container(service.spec.task_template).labels or ())}
    return min((label for label in given if _identify(label) == (wanted, "service")), default="")


def find_in_other_objects(view: View) -> Iterator[Finding]:
    if view.cluster is not None:
        yield from _find(view.cluster.spec.labels, "swarm", "the swarm")
    for node in view.nodes.all():
        yield from _find(node.spec.labels, "node", f"node {node.description.hostname}")
    for network in view.networks.all():
        yield from _find(network.spec.labels, "network", f"network {network.spec.name}")
    for secret in view.secrets.all():
        yield from _find(secret.spec.labels, "secret", f"secret {secret.spec.name}")
    for config in view.configs.all():
        yield from _find(config.spec.labels, "config", f"config {config.spec.name}")
