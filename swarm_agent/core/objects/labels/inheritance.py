"""Selects the labels that a job inherits from the service from which it is derived. Pure.

Each label's declaration names its heirs. Labels that are not ours stay behind, because proxies would route to
a task that has them.
"""

from __future__ import annotations

from collections.abc import Container, Mapping

from swarm_agent.core.objects.labels import secret_env
from swarm_agent.core.objects.labels.declarations import OPTIONS
from swarm_agent.core.objects.labels.label_types import LabelHeirs
from swarm_agent.core.objects.labels.options import PREFIX, find_label

AFFINITY = f"{PREFIX}placement.affinity"


def select_inherited(
    labels: Mapping[str, str], heir: LabelHeirs, names: Container[str], variables: Container[str]
) -> dict[str, str]:
    """Return the job's labels. Raises ValueError if one is invalid.

    ``names``: those of the service. ``variables``: those that the job sets itself.
    """
    found = {name: value for name, value in labels.items() if (one := find_label(name)) and heir in one.heirs}
    if secret_env.LABEL in found:
        found[secret_env.LABEL] = secret_env.remove_entries(found[secret_env.LABEL], variables)
    if AFFINITY in found:
        # The job runs beside its service, also while others are down. So only a separation from others holds.
        rules = OPTIONS["placement.affinity"].value.parse(found[AFFINITY])
        apart = (one.service for one in rules if one.hard and not one.together and one.service not in names)
        found[AFFINITY] = ", ".join(f"service!={name}" for name in apart)
    return {name: value for name, value in found.items() if value}
