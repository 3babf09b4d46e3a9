"""The keys under which services are found by what their start waits for. Pure."""

from __future__ import annotations

from swarm_agent.core.objects.errors import InvalidSpec
from swarm_agent.core.objects.labels.options import PREFIX, options
from swarm_agent.core.objects.spec.specs import STACK_LABEL
from swarm_agent.core.objects.stored.records import Service

BACKUP_FIRST = f"{PREFIX}backup-first"  # also the key of the services with this label
NEEDS = "needs "  # and a lower-case name: the key of the services with any condition on it
_DEPENDS_ON = f"{PREFIX}depends-on"


def list_index_keys(service: Service) -> set[str]:
    """Return the lower-case names that the conditions ``completed`` may stand for, and the other keys."""
    labels = service.spec.labels
    keys = {BACKUP_FIRST} if BACKUP_FIRST in labels else set()
    if _DEPENDS_ON not in labels:
        return keys
    try:
        depends_on = options({_DEPENDS_ON: labels[_DEPENDS_ON]}).depends_on
    except InvalidSpec:  # an index must accept every stored row
        return keys
    prefixes = ("", f"{stack}_") if (stack := labels.get(STACK_LABEL)) else ("",)
    for one in depends_on:
        for name in ((prefix + one.service).lower() for prefix in prefixes):
            keys |= {name, NEEDS + name} if one.condition == "completed" else {NEEDS + name}
    return keys
