"""Finds the services, stacks, hosts and identities that each required action concerns.

Each function applies the rule of this release, and leaves out what the previous one already treated alike.
It yields the name of a subject with a detail, which may be empty.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterator

from swarm_agent.core.control import slot_volumes
from swarm_agent.core.control.orchestrator import protection
from swarm_agent.core.control.scheduler import start_order
from swarm_agent.core.control.scheduler.feasibility import options_of
from swarm_agent.core.control.tasks import get_mounts
from swarm_agent.core.objects import kept_volumes, volumes
from swarm_agent.core.objects.databases import directories, servers
from swarm_agent.core.objects.databases.server_data import may_be_server
from swarm_agent.core.objects.images import is_uploaded
from swarm_agent.core.objects.labels import readiness
from swarm_agent.core.objects.labels.options import ENCRYPTED, LOGS, PREFIX, ROUTE_ERRORS, START_TIMEOUT
from swarm_agent.core.objects.labels.recommended import is_recommended
from swarm_agent.core.objects.labels.volume_options import DATABASES, BackupPolicy
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.hidden_values import hide_labels
from swarm_agent.core.objects.spec.specs import STACK_LABEL, Mount
from swarm_agent.core.objects.stored.records import Service
from swarm_agent.data.host_names import slots
from swarm_agent.diagnostics.upgrade.observed import ObservedSwarm

Subjects = Iterator[tuple[str, str]]


def _name(service: Service) -> str:
    return service.spec.name or ""


def _list_written(swarm: ObservedSwarm, service: Service) -> dict[str, Mount]:
    mounts = get_mounts(swarm.view, slot_volumes.sketch_task(service, 1))
    return {name: mount for name, mount in mounts.items() if not mount.read_only}


def _list_shared(swarm: ObservedSwarm) -> set[str]:
    return {one["Name"] for one in swarm.volumes if {copy["State"] for copy in one["Copies"]} == {"shared"}}


def find_firewalls(swarm: ObservedSwarm) -> Subjects:
    return ((name, " and ".join(host.firewalls)) for name, host in swarm.hosts.items() if host.firewalls)


def _get_encryption(swarm: ObservedSwarm) -> tuple[str | None, bool | None]:
    """Return the swarm's label, and the choice of the inventory's managers."""
    stated = (host.encrypts for host in swarm.hosts.values() if host.is_manager and host.encrypts is not None)
    return (swarm.spec.labels or {}).get(ENCRYPTED), next(stated, None)


def find_encrypting(swarm: ObservedSwarm) -> Subjects:
    label, wanted = _get_encryption(swarm)
    begins = label != "true" and (label != "false" if wanted is None else wanted)
    return ((name, "") for name in swarm.nodes.values() if begins)


def find_decrypting(swarm: ObservedSwarm) -> Subjects:
    return ((name, "") for name in swarm.nodes.values() if _get_encryption(swarm) == ("true", False))


def find_waiting(swarm: ObservedSwarm) -> Subjects:
    """A service waits already for a managed volume, or for a named one with the affinity ``require``.

    The previous release reports neither writes nor network file systems, so all local data counts.
    """
    shared, managed = _list_shared(swarm), {one["Name"] for one in swarm.volumes if one.get("Owner")}
    for service in filter(slot_volumes.is_tracked, swarm.services):
        awaited = {
            name: kept_volumes.normalize(mount.target)
            for name, mount in _list_written(swarm, service).items()
            if slot_volumes.waits_for_data(service, mount)
            if name not in shared and not volumes.is_shared(None, name, mount)
        }
        is_required = options_of(service).volume_affinity == "require"
        if managed & awaited.keys() or (is_required and kept_volumes.list_local_data(service.spec)):
            continue
        for name, path in awaited.items():
            is_kept = path in service.kept_paths
            yield _name(service), f"its files in {path}" if is_kept else volumes.describe_data(name)


def find_servers(swarm: ObservedSwarm) -> Subjects:
    shared = _list_shared(swarm)
    users: defaultdict[object, list[tuple[str, str]]] = defaultdict(list)
    for task in (one for one in swarm.tasks if one["Status"]["State"] == "running"):
        service = swarm.view.services.get(task["ServiceID"])
        if service is None or defaults.is_job(service.spec):
            continue
        sketch = slot_volumes.sketch_task(service, task.get("Slot", 0))
        for directory, mount in directories.resolve_opened(service.spec.task_template, sketch, None).items():
            source, data = mount.source or "", directory.describe(mount)
            is_shared = source in shared or volumes.is_shared(None, source, mount)
            users[directory, None if is_shared else task["NodeID"]].append((_name(service), data))
            if is_shared and not options_of(service).singleton:
                yield _name(service), f"{data} is on shared storage"
    for found in users.values():
        yield from ((name, f"{data} has {len(found)} servers") for name, data in found if len(found) > 1)
    for service in filter(directories.is_server, swarm.services):
        if start_order.get_stated_order(service.spec) == start_order.START_FIRST:
            yield _name(service), "its order is start-first"


def find_unguarded(swarm: ObservedSwarm) -> Subjects:
    return ((name, "") for name, host in swarm.hosts.items() if not host.states_source_guard)


def find_kept(swarm: ObservedSwarm) -> Subjects:
    return ((_name(service), path) for service in swarm.services for path in service.kept_paths)


def find_named(swarm: ObservedSwarm) -> Subjects:
    for service in swarm.services:
        spec = service.spec
        had_name = is_recommended(spec) or (options_of(service).volume is not None and slots.is_broker(spec))
        if slots.keeps_name(service, (), ()) and not (had_name or slots.has_own_name(spec.task_template)):
            yield _name(service), ""


def find_starting_first(swarm: ObservedSwarm) -> Subjects:
    """The previous release shows ``stop-first`` also for an ``update_config`` that has no order."""
    for service in swarm.services:
        stated = start_order.get_stated_order(service.spec)
        is_free = start_order.may_start_first(service.spec) and not service.kept_paths
        if is_free and stated != start_order.START_FIRST:
            yield _name(service), "unless its update_config states stop-first" if stated else ""


def find_routed(swarm: ObservedSwarm) -> Subjects:
    return ((_name(service), "") for service in swarm.services if options_of(service).routes)


def find_checked(swarm: ObservedSwarm) -> Subjects:
    for service in swarm.services:
        chosen, is_stated = options_of(service), {readiness.LABEL, ROUTE_ERRORS} <= service.spec.labels.keys()
        if chosen.routes and chosen.route_errors != "ignore" and not is_stated:
            yield _name(service), ""


def _list_managed(swarm: ObservedSwarm) -> Iterator[Service]:
    """Yield the services with volume labels. The rules for them need cronsim, which 0.1 has not installed."""
    for service in swarm.services:
        if any(name.startswith(f"{PREFIX}volume.") for name in service.spec.labels):
            yield service


def _list_backups(swarm: ObservedSwarm) -> Iterator[tuple[Service, str, BackupPolicy]]:
    """Yield the volumes for whose backups the swarm chooses the method, each with the resulting policy."""
    for service in _list_managed(swarm):
        from swarm_agent.data.backups.control import backups  # noqa: PLC0415 - see _list_managed

        for name, mount in _list_written(swarm, service).items():
            if policy := backups.resolve_volume_policy(swarm.view, service, name, mount):
                settings = backups.find_settings(service, name, mount)
                stated = backups.build_policy(swarm.view, service, settings=settings)
                if stated is not None and stated.consistency == "auto":
                    yield service, volumes.describe_data(name), policy


def find_stopped(swarm: ObservedSwarm) -> Subjects:
    return ((_name(one), data) for one, data, policy in _list_backups(swarm) if policy.consistency == "stop")


def find_dumped(swarm: ObservedSwarm) -> Subjects:
    for service, data, policy in _list_backups(swarm):
        server = servers.recognize(defaults.container(service.spec.task_template), None)
        product = policy.database or (server.product if server else "")
        if product in DATABASES and product not in ("sqlite", "none"):
            yield _name(service), data


def find_unmovable(swarm: ObservedSwarm) -> Subjects:
    for service in _list_managed(swarm):
        from swarm_agent.data.backups.control import backups  # noqa: PLC0415 - see _list_managed

        for name, mount in _list_written(swarm, service).items():
            is_awaited = volumes.is_directory(name) and slot_volumes.waits_for_data(service, mount)
            if is_awaited and not backups.has_no_standby(service, name, mount):
                yield _name(service), volumes.describe_data(name)


def find_offline(swarm: ObservedSwarm) -> Subjects:
    return ((name, "") for name, host in swarm.hosts.items() if host.has_wheels)


def find_stacks(swarm: ObservedSwarm) -> Subjects:
    return ((stack, "") for service in swarm.services if (stack := service.spec.labels.get(STACK_LABEL)))


def find_private(swarm: ObservedSwarm) -> Subjects:
    for service in swarm.services:
        if options_of(service).port_addresses or options_of(service).publish_addresses:
            yield _name(service), ""


def find_protected(swarm: ObservedSwarm) -> Subjects:
    return ((_name(service), "") for service in swarm.services if protection.runs_once(swarm.view, service))


def find_identities(swarm: ObservedSwarm) -> Subjects:
    return ((one["Name"], "") for one in swarm.identities)


def find_keys(swarm: ObservedSwarm) -> Subjects:
    return ((one["Name"], "") for one in swarm.identities if one["Keys"])


def find_unpinned(swarm: ObservedSwarm) -> Subjects:
    pins = {name: host.feature_level for name, host in swarm.hosts.items() if host.is_manager}
    return ((name, "") for name in pins if not any(pins.values()))


def find_shared_keys(swarm: ObservedSwarm) -> Subjects:
    used = {route.certificate for service in swarm.services for route in options_of(service).routes}
    for one in swarm.policies:
        listed = one["Policy"].get("secrets") or ()
        yield from ((one["Stack"], f"secret {name}") for name in listed if f"secret:{name}" in used)


def find_hidden(swarm: ObservedSwarm) -> Subjects:
    """Only the names of labels are shown, because their values may be secret."""
    for service in swarm.services if any(one["Role"] == "viewer" for one in swarm.identities) else ():
        for labels in (service.spec.labels, defaults.container(service.spec.task_template).labels or {}):
            hidden = (name for name, value in hide_labels(labels).items() if value != labels[name])
            yield from ((_name(service), name) for name in hidden if not name.startswith(PREFIX))


def find_implied(swarm: ObservedSwarm) -> Subjects:
    return ((name, variable) for name, host in swarm.hosts.items() for variable in host.implied)


def find_rotating(swarm: ObservedSwarm) -> Subjects:
    hosts = sorted(name for name, host in swarm.hosts.items() if not host.has_log_setting)
    for service in swarm.services if hosts and swarm.spec.task_defaults.log_driver is None else ():
        if service.spec.task_template.log_driver is None and LOGS not in service.spec.labels:
            yield _name(service), f"on {', '.join(hosts)}"


def find_health_checks(swarm: ObservedSwarm) -> Subjects:
    """Only a container's status shows the check of an image."""
    for service in (one for one in swarm.services if START_TIMEOUT not in one.spec.labels):
        check = defaults.container(service.spec.task_template).healthcheck
        is_stated = check is not None and bool(check.test) and check.test != ("NONE",)
        if is_stated or any("health" in one.get("Status", "") for one in swarm.containers[service.id]):
            yield _name(service), ""


def find_tags(swarm: ObservedSwarm) -> Subjects:
    for service in swarm.services:
        spec, container = service.spec, defaults.container(service.spec.task_template)
        has_data = any(not mount.read_only and mount.type != "tmpfs" for mount in container.mounts or ())
        kept, keeps = is_recommended(spec) and has_data, may_be_server(container)
        if STACK_LABEL in spec.labels and kept != keeps and not is_uploaded(defaults.get_image(spec)):
            yield _name(service), "no longer follows its tag" if keeps else "now follows its tag"


def find_old_proxies(swarm: ObservedSwarm) -> Subjects:
    """The releases are those of ``is_fixed`` in the proxy's configuration."""
    for name, host in swarm.hosts.items():
        if found := re.search(r"version ((\d+)\.(\d+)\.(\d+))", host.haproxy):
            version = tuple(map(int, found.groups()[1:]))
            if not ((2, 8, 15) <= version < (2, 9) or (3, 0, 9) <= version < (3, 1) or version >= (3, 2)):
                yield name, f"HAProxy {found[1]}"
