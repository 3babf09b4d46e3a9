"""Warns of databases that a deployment would separate from their data. Pure.

A database is recognized by the path of its volume, so derived and renamed images count too.
Images that keep their data in ``/data`` are recognized by their name.
"""

from __future__ import annotations

from swarm_agent.core.objects.databases.catalogue import BY_IMAGE
from swarm_agent.core.objects.databases.server_data import is_database_path
from swarm_agent.core.objects.databases.servers import get_image_name, recognize
from swarm_agent.core.objects.kept_volumes import complete_spec, list_kept
from swarm_agent.core.objects.labels.options import options
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.specs import ServiceSpec, StackSpec
from swarm_agent.core.store import View
from swarm_agent.data.host_names import slots


def list_replaced_volumes(view: View, stack: StackSpec) -> list[str]:
    """Warn of each deployed database that would get another volume, as when two projects share a name."""
    deployed = {service.spec.name: complete_spec(service) for service in view.services.all()}
    warnings = []
    for spec in (one for one in stack.services if one.name in deployed):
        old, new = _map_data(deployed[spec.name]), _map_data(spec)
        # Nodes add an image's volumes, so only a mount at their path replaces them.
        kept = {one.source for one in list_kept(spec.name, deployed[spec.name].task_template).values()}
        left = [one for one in sorted(old.keys() - new.keys()) if one not in kept or old[one] in new.values()]
        if left and (added := sorted(new.keys() - old.keys())):
            warnings.append(
                f"database {spec.name} would switch to {', '.join(added)}, but its data stays in "
                f"{', '.join(left)}. To keep using that data, keep the earlier mount. If this is a "
                "different project, give its stack another name"
            )
    return warnings


def _map_data(spec: ServiceSpec) -> dict[str, str | None]:
    """Return the target of each volume and host path that has a database's files."""
    container = defaults.container(spec.task_template)
    writable = [one for one in container.mounts or () if one.source and not one.read_only]
    found = list(filter(is_database_path, writable))
    if not found and get_image_name(container) in BY_IMAGE:
        found = writable
    return {one.source or "": one.target for one in found}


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
