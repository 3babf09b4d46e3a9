"""Decides whether a new task starts before the task that it replaces has stopped. Pure.

For an update or a rollback, the first rule that applies decides:

1. A strict singleton stops first, and so does a database server with data. So does a service whose new task
   would wait for the old one's node, where only one of them fits.
2. The spec states the order.
3. A routed service without a ``rollback_config`` rolls back in its update order, so that it loses no request.
4. A routed service starts first if nothing keeps two of its tasks from running at once, unless its updates
   are stated to stop first.
5. Any other service stops first, as in Docker Swarm.
"""

from __future__ import annotations

from swarm_agent.core.control import impairment, slot_volumes
from swarm_agent.core.objects.databases.directories import is_server
from swarm_agent.core.objects.labels.options import options
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.specs import ServiceSpec
from swarm_agent.core.objects.stored.records import Service, Task

START_FIRST, STOP_FIRST = "start-first", "stop-first"


def choose_settings(service: Service, *, back: bool) -> defaults.Update:
    """Return the settings of an update or, with ``back``, of a rollback."""
    settings = defaults.update(service.spec.rollback_config if back else service.spec.update_config)
    order = choose_order(service, back=back)
    return settings if order == settings.order else settings._replace(order=order)


def choose_order(service: Service, *, back: bool = False) -> str:
    """Return the order of an update or, with ``back``, of a rollback."""
    spec, wanted = service.spec, options(service.spec.labels)
    if wanted.singleton or is_server(service) or _blocks_itself(service):
        return STOP_FIRST
    if stated := get_stated_order(spec, back=back):
        return stated
    if not wanted.routes:
        return STOP_FIRST
    if back and spec.rollback_config is None:
        return choose_order(service)
    is_free = not service.kept_paths and may_start_first(spec) and get_stated_order(spec) != STOP_FIRST
    return START_FIRST if is_free else STOP_FIRST


def _blocks_itself(service: Service) -> bool:
    """Return whether the old task would keep the new one from its data. A label is the user's own choice."""
    spec, placement = service.spec, service.spec.task_template.placement
    ports = (spec.endpoint_spec.ports if spec.endpoint_spec else None) or ()
    has_port = any(defaults.publish_mode(port) == "host" and port.published_port for port in ports)
    is_alone = has_port or (placement is not None and placement.max_replicas == 1)
    return is_alone and not options(spec.labels).volume_affinity and slot_volumes.waits_for_data(service)


def get_stated_order(spec: ServiceSpec, *, back: bool = False) -> str:
    """Return the order that the user has chosen, or ""."""
    config = spec.rollback_config if back else spec.update_config
    return (config and config.order) or ""


def may_start_first(spec: ServiceSpec) -> bool:
    """Return whether the service has a route, and its spec lets a new task run beside the old one."""
    wanted, template = options(spec.labels), spec.task_template
    if not wanted.routes or defaults.is_job(spec):
        return False
    ports = (spec.endpoint_spec.ports if spec.endpoint_spec else None) or ()
    reserved = template.resources and template.resources.reservations
    obstacles = (
        any(not mount.read_only for mount in defaults.container(template).mounts or ()),
        any(defaults.publish_mode(port) == "host" for port in ports),
        any(network.target == "host" for network in template.networks or ()),
        wanted.singleton or wanted.volume is not None,
        wanted.devices or (reserved and reserved.generic_resources),
        template.placement and template.placement.max_replicas,
        any(one.hard and not one.together for one in wanted.affinities),
    )
    return not any(obstacles)


def starts_first(service: Service, task: Task) -> bool:
    """Whether ``task`` must run before the task that it replaces is stopped."""
    if options(service.spec.labels).singleton:
        return False
    if task.replaces:
        return task.cause == impairment.CAUSE or moves_start_first(service)
    status = service.update_status
    back = status is not None and status.state.startswith("rollback")
    return choose_order(service, back=back) == START_FIRST


def moves_start_first(service: Service) -> bool:
    """Whether a replacement starts before the old task stops.

    It does if updates do. Otherwise the service needs several replicas, no stated order, and neither writable
    mounts nor kept volumes, which an additional task could damage.
    """
    spec = service.spec
    if choose_order(service) == START_FIRST:
        return True
    if options(spec.labels).singleton or get_stated_order(spec) or service.kept_paths:
        return False
    mounts = defaults.container(spec.task_template).mounts or ()
    return defaults.replicas(spec) > 1 and all(m.read_only or m.type == "tmpfs" for m in mounts)
