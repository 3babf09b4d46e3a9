"""Refuses a new service whose volumes would end with each task, because an upgrade is unfinished.

Under the recommended defaults, the previous release named such volumes in the spec. Nodes now keep them, but
only once the swarm and the node are upgraded. This module goes with the support for the previous release.
"""

from __future__ import annotations

import contextlib
from collections.abc import Mapping, Sequence

from swarm_agent.core.api.backend import Reader, get_unscoped
from swarm_agent.core.control.tasks import lost_node
from swarm_agent.core.objects import features, kept_volumes
from swarm_agent.core.objects.errors import FailedPrecondition
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.constraints import BadConstraint, node_matches
from swarm_agent.core.objects.spec.specs import ServiceSpec
from swarm_agent.core.store import View
from swarm_agent.data.api.image_facts import read_image_facts


async def check_new_services(
    backend: Reader, specs: Sequence[ServiceSpec], logins: Mapping[str, str], stack: str = ""
) -> None:
    """Raise FailedPrecondition. ``specs``: those with the recommended defaults; existing services pass."""
    store = get_unscoped(backend).store
    new = (spec for spec in specs if not store.services.has("name", (spec.name or "").lower()))
    remedies = [
        (spec, text) for spec in new if not defaults.is_job(spec) and (text := _find_remedy(store, spec))
    ]
    if not remedies:
        return
    images = await read_image_facts(backend, [spec for spec, _ in remedies], logins, stack=stack)
    for spec, remedy in remedies:
        facts = images.get(defaults.get_image(spec))
        if paths := kept_volumes.list_unkept(spec.labels, spec.task_template, facts.volumes if facts else ()):
            raise FailedPrecondition(
                f"service {spec.name} would lose the data of {', '.join(paths)} with each task: mount a "
                f"named volume there, or {remedy}"
            )


def _find_remedy(view: View, spec: ServiceSpec) -> str:
    """Return how to finish the upgrade; "" if every node that may run the service keeps its volumes."""
    if view.cluster is None or not features.is_upgraded(view.cluster.feature_level):
        return features.ADVICE
    constraints, hosts = defaults.constraints(spec.task_template), []
    older = (node for node in view.nodes.all() if not features.is_upgraded(node.feature_level))
    with contextlib.suppress(BadConstraint):  # the validation reports it
        hosts = [n.description.hostname for n in older if not lost_node(n) and node_matches(constraints, n)]
    return f"upgrade the agent on {', '.join(sorted(hosts))}" if hosts else ""
