"""Finds the policy that applies to an object, and whether a node can isolate its tasks."""

from __future__ import annotations

from collections.abc import Mapping

from swarm_agent.core.objects import data_mounts, kept_volumes
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.specs import STACK_LABEL
from swarm_agent.core.objects.stored.policy_records import StackPolicy
from swarm_agent.core.objects.stored.records import EnginePlugin, Node, Service, Task
from swarm_agent.core.store import View

GUARD_PLUGIN = EnginePlugin(type="Network", name="source-guard")
"""A node lists this among its engine's plugins while it enforces the source guard."""


def get_policy(view: View, stack: str) -> StackPolicy | None:
    found: StackPolicy | None = view.tables[StackPolicy].get(stack)
    return found


def find_policy(view: View, labels: Mapping[str, str] | None) -> StackPolicy | None:
    """Return the policy of the stack that an object's labels name; None if the object is not restricted."""
    return get_policy(view, (labels or {}).get(STACK_LABEL, ""))


def find_reserving_policy(view: View, name: str) -> StackPolicy | None:
    """Return the policy of the stack to which a name is reserved by its prefix, ignoring case."""
    stack, underscore, _ = name.partition("_")
    return get_policy(view, stack.lower()) if underscore else None


def describe_outsider(view: View, labels: Mapping[str, str] | None, other: Service) -> str:
    """Return what to call ``other`` in a message about an object with these labels; "" if it may be named.

    A restricted stack's deployers must not learn the names of other stacks' services. The result does not
    depend on who asks, because some messages are stored.
    """
    policy = find_policy(view, labels)
    if policy is None or other.spec.labels.get(STACK_LABEL) == policy.id:
        return ""
    return f"a service outside stack {policy.id}"


def has_source_guard(node: Node) -> bool:
    return GUARD_PLUGIN in node.description.plugins


def is_restricted(view: View, task: Task) -> bool:
    return find_policy(view, task.service_labels) is not None


def hides_names(view: View, labels: Mapping[str, str], network_id: str) -> bool:
    """Whether a service with these labels gets no aliases or host names on a network: it could take any."""
    policy = find_policy(view, labels)
    if policy is None:
        return False
    network = view.networks.get(network_id)
    return network is None or (network.spec.labels or {}).get(STACK_LABEL) != policy.id


def list_namesake_volumes(view: View, stack: str) -> set[str]:
    """Return the kept volumes of a present or removed service that has the stack's name, and so its prefix.

    Such a service is from before the policy, or from before its name was reserved.
    """
    names = {claim.volume for claim in view.volume_claims.by("service", stack)}
    for service in view.services.by("name", stack):
        slots = range(1, max(defaults.replicas(service.spec), 1) + 1)
        sources = [one.source for one in data_mounts.list_of_service(service)]
        names.update(source.replace("{{.Task.Slot}}", str(slot)) for source in sources for slot in slots)
    return {name for name in names if kept_volumes.find_service_name(name) == stack}
