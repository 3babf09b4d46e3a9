"""Warns of message brokers that an update would separate from their data. Pure."""

from __future__ import annotations

from swarm_agent.core.objects.databases.servers import recognize
from swarm_agent.core.objects.labels.options import options
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.specs import ServiceSpec, StackSpec
from swarm_agent.data.host_names import slots


def list_renamed_brokers(stack: StackSpec) -> list[str]:
    """Warn of RabbitMQ whose tasks overlap, so that it cannot keep its host name.

    That concerns only images that are not recognized, because a recognized server always stops first.
    """
    return [
        (
            f"service {spec.name} loses its RabbitMQ messages at each update, because the order start-first "
            "gives it a new host name: use stop-first"
        )
        for spec in stack.services
        if _is_renamed_broker(spec)
    ]


def _is_renamed_broker(spec: ServiceSpec) -> bool:
    container = defaults.container(spec.task_template)
    orders = (config.order for config in (spec.update_config, spec.rollback_config) if config)
    if "start-first" not in orders or container.hostname or options(spec.labels).singleton:
        return False
    has_data = any(not mount.read_only for mount in container.mounts or ())
    return (
        has_data and recognize(container, None) is None and slots.needs_name(spec) and slots.is_broker(spec)
    )
