"""Describes what standbys do for a stack or a listed service: their state, price and limits. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

import msgspec

from swarm_agent.core.control import slot_volumes
from swarm_agent.core.control.changes import AcceptedService
from swarm_agent.core.control.scheduler.feasibility import options_of
from swarm_agent.core.control.stack_members import list_services
from swarm_agent.core.objects.commands import ApplyStack
from swarm_agent.core.objects.errors import FailedPrecondition
from swarm_agent.core.objects.json_types import Json
from swarm_agent.core.objects.kept_volumes import AFFINITY, complete_spec, list_local_data
from swarm_agent.core.objects.labels import backup_scope, http_routes
from swarm_agent.core.objects.labels.volume_options import GROUP_LABEL
from swarm_agent.core.objects.leases import LEASE_S
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.data_peers import PEERS_LABEL, find_peers
from swarm_agent.core.objects.spec.defaults import SECOND
from swarm_agent.core.objects.spec.specs import STACK_LABEL, Mount
from swarm_agent.core.objects.stored.records import Service
from swarm_agent.core.objects.stored.volume_records import ManagedVolume
from swarm_agent.core.objects.volumes import list_binds
from swarm_agent.core.objects.wording import join_names
from swarm_agent.core.store import View
from swarm_agent.core.store.volume_index import make_group_key
from swarm_agent.data.backups.control import backups
from swarm_agent.data.failover import stack_standbys, standby_needs
from swarm_agent.data.failover.standby_needs import ProtectedGroup, join_hosts
from swarm_agent.data.findings import failovers
from swarm_agent.data.findings.managed_volumes import is_broken, list_group_gaps
from swarm_agent.data.map import data_map, managed
from swarm_agent.data.operations import advice
from swarm_agent.shared.durations import duration_text

_MAX_GROUPS = 100  # in a report; each replica may have its own


class StandbyGroupState(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """Volumes that fail over together. ``State``: current, waiting or unprotected. ``Text``: one line.

    ``Waiting``: the services that wait for the failover which ``Text`` describes.
    """

    volumes: list[str]
    node: str
    standbys: list[str]  # the host names of those that could take over
    state: str
    text: str
    waiting: list[str] = []


class StandbyReport(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """``Gaps``: what would not survive a server's loss. ``Excluded``: the same, as the stack declares it."""

    groups: list[StandbyGroupState]
    price: list[str]
    gaps: list[str]
    excluded: list[str]

    def list_warnings(self, *, is_new: bool) -> list[str]:
        """The price and the opt-outs are stated only by the change that adds the standbys."""
        return [*self.price, *self.excluded, *self.gaps] if is_new else self.gaps


def build_report(
    view: View, services: Sequence[Service], now: int, *, is_wanted: bool = False
) -> StandbyReport | None:
    """Return None unless the stack has ``x-swarm-standbys`` (``is_wanted``), or a service has a group."""
    if not (is_wanted or any(GROUP_LABEL in one.spec.labels for one in services)):
        return None
    services = sorted(services, key=lambda one: one.spec.name or "")
    groups = standby_needs.list_groups(view, services)[:_MAX_GROUPS]
    unprotected = [*_list_volumes(view, services, groups), *_list_paths(services)]
    gaps = [
        *(text for text, is_declared in unprotected if not is_declared),
        *_list_confined(view, services, groups),
        *_list_scattered(view, services, groups),
        *_list_assumed_peers(view, services),
        *_list_single_hosts(view, services),
    ]
    return StandbyReport(
        groups=[_describe_group(view, group, now) for group in groups],
        price=list(
            dict.fromkeys([*(t for one in groups for t in _list_price(one)), *_list_restart(view, groups)])
        ),
        gaps=list(dict.fromkeys(gaps)),
        excluded=list(dict.fromkeys(text for text, is_declared in unprotected if is_declared)),
    )


def review(
    before: View, after: View, command: ApplyStack, now: int, changes: Sequence[Json]
) -> tuple[StandbyReport | None, list[str]]:
    """Return a deployment's report and warnings. One that changes nothing repeats no warning."""
    services = list_services(after, command.name)
    is_new = bool(standby_needs.list_gaining(before, command.spec.services))
    if is_new:
        _check_placeable(after, services)
    report = build_report(after, services, now, is_wanted=command.spec.standbys is not None)
    if report is None or (report.groups and not changes):
        return report, []
    return report, report.list_warnings(is_new=is_new)


def list_ended(before: View, after: View, services: Sequence[Service]) -> list[str]:
    """Warn of volumes that stay in use but lose their standbys. ``services``: as in ``before``."""
    protected = (name for group in standby_needs.list_groups(before, services) for name in group.volumes)
    used = (name for name in protected if data_map.list_writers(after, name))
    ended = sorted(name for name in used if not data_map.wants_standbys(after, name))
    if not ended:
        return []
    return [f"this change ends the standbys of {join_names(ended)}, so that data will no longer fail over"]


def describe(report: StandbyReport | None) -> Json:
    """Return the key that a response gets for the report."""
    return {} if report is None else {"Standbys": msgspec.to_builtins(report)}


def list_service_warnings(view: View, accepted: AcceptedService) -> list[str]:
    """For a service that is created or updated on its own."""
    service = accepted.service
    labels, before = service.spec.labels, service.previous_spec
    if not accepted.is_alone or GROUP_LABEL not in labels:
        return []
    report = build_report(view, [service], service.updated_at)
    return report.list_warnings(is_new=before is None or GROUP_LABEL not in before.labels) if report else []


def _check_placeable(view: View, services: Sequence[Service]) -> None:
    """Refuse a new group whose services each have a node, but none in common. Its tasks would never start."""
    nodes = list(view.nodes.all())
    for group in standby_needs.list_groups(view, services):
        has_nodes = all(standby_needs.list_suitable(view, [one], nodes) for one in group.services)
        if has_nodes and not standby_needs.list_suitable(view, group.services, nodes):
            limited = [s for s in group.services if standby_needs.list_suitable(view, [s], nodes) != nodes]
            raise FailedPrecondition(
                f"volumes {join_names(group.volumes)} would fail over together, but no node can run all of "
                f"{_join_services(limited)}: change their constraints, or give one its own {GROUP_LABEL}"
            )


def _join_services(services: Sequence[Service]) -> str:
    return join_names([one.spec.name or "" for one in services])


def _describe_group(view: View, group: ProtectedGroup, now: int) -> StandbyGroupState:
    host = next((host for name in group.volumes for host in data_map.locate(view, name).values()), "")
    records = list(filter(None, map(view.volumes.get, group.volumes)))
    current = managed.list_current_standbys(view, records[0]) if records else []
    hosts = [managed.get_hostname(view, standby.node_id) for standby in current]
    found = list_group_gaps(view, records, group.policy, now)
    gaps = [gap for gap in found if not gap.is_current]
    waiting: list[str] = []
    if any(volume.lost_at or is_broken(view, volume) for volume in records):
        remedy = _describe_failover(view, records, now)
        waiting = sorted({u.service.spec.name or "" for u in data_map.list_group_users(view, group.volumes)})
        waiting = waiting if remedy else []
        state, text = "unprotected", f"the data is unavailable; {remedy or 'see swarmctl doctor'}"
    elif lasting := [gap.text for gap in gaps if not gap.is_first]:
        state, text = "unprotected", f"NOT protected: {'; '.join(lasting)}"
    elif sum(volume.replicated for volume in records) < len(group.volumes):
        step = "the copy into the pool" if host else "the data to be created"
        state, text = "waiting", f"not protected yet: waiting for {step}, and then for the first snapshot"
    elif gaps or not current:
        state, text = "waiting", f"not protected yet: {'; '.join(g.text for g in gaps) or 'no snapshot'}"
    else:
        ages = (max(0, now - standby.snapshot) // SECOND for standby in current)
        state = "current"
        text = "; ".join(
            f"standby {h} is current, {age} s behind" for h, age in zip(hosts, ages, strict=True)
        )
        text += "".join(f", but {gap.text}" for gap in found)
    text = f"{join_names(group.volumes)}{f' on {host}' if host else ''}: {text}"
    return StandbyGroupState(
        volumes=group.volumes, node=host, standbys=hosts, state=state, text=text, waiting=waiting
    )


def _describe_failover(view: View, group: Sequence[ManagedVolume], now: int) -> str:
    """Return when an unavailable group fails over, or the command for that; "" without a standby."""
    if due := failovers.find_due(view, group, now):
        return f"it {due.describe()}"
    volume = failovers.find_promotable(view, group)
    return advice.format_recovery(view, volume, now) if volume else ""


def _list_price(group: ProtectedGroup) -> Iterator[str]:
    policy = group.policy
    loss = f"loses the writes since the last snapshot, which is taken every {duration_text(policy.interval)}"
    slower = "commits on replicated volumes are about half as fast"
    if policy.failover != "auto":
        yield f"a failover waits for your command, and {loss}"
        yield slower
        return
    yield (
        f"a failover begins {duration_text(policy.grace_period)} after a server is lost, and {loss}. If it "
        f"would lose more than {duration_text(policy.max_loss)} of writes, it waits for your command"
    )
    yield f"{slower}, and their writers are stopped whenever the swarm has no leader for {LEASE_S:.0f} s"


def _list_restart(view: View, groups: Sequence[ProtectedGroup]) -> Iterator[str]:
    plain = [
        name
        for group in groups
        for name in group.volumes
        if not ((volume := view.volumes.get(name)) and volume.replicated) and data_map.locate(view, name)
    ]
    if plain:
        yield f"the data of {join_names(plain)} is copied into the pool, which restarts its services once"


def _list_volumes(
    view: View, services: Sequence[Service], groups: Sequence[ProtectedGroup]
) -> Iterator[tuple[str, bool]]:
    """Yield a text for each written volume without a standby, and whether it has opted out."""
    obstacles = stack_standbys.list_obstacles(list(map(complete_spec, services)))
    members = {one.id for group in groups for one in group.services}
    for service in services:
        spec, slots = complete_spec(service), data_map.list_slots(view, service)
        for mount in list_local_data(spec):
            names = [n for user in slots for n, one in user.mounts.items() if one.source == mount.source]
            name = names[0] if len(names) == 1 else mount.source or ""
            if names and data_map.wants_standbys(view, names[0]):
                continue
            if _has_opted_out(view, service, names[0] if names else name, mount):
                yield (
                    f"volume {name} has opted out of standbys, so {_describe_loss(service, mount, members)}",
                    True,
                )
            elif reason := obstacles.get(spec.name):
                yield f"volume {name} has no standby, because {reason}", False
            else:
                who = "only a job writes to it" if defaults.is_job(spec) else f"{spec.name} is in no group"
                yield f"volume {name} has no standby, because {who}: set the label {GROUP_LABEL}", False


def _has_opted_out(view: View, service: Service, name: str, mount: Mount) -> bool:
    """A job has no label, so the volume's other writers count too."""
    uses = (
        (service, mount),
        *((user.service, user.mounts[name]) for user in data_map.list_writers(view, name)),
    )
    return any(backups.has_no_standby(one, name, own) for one, own in uses)


def _describe_loss(service: Service, mount: Mount, members: set[str]) -> str:
    if service.id in members or not slot_volumes.waits_for_data(service, mount):
        return "it starts empty after its server is lost"
    return (
        f"{service.spec.name} waits for that data if its server is lost. To let it start empty instead, set "
        f"{AFFINITY}: ignore"
    )


def _list_paths(services: Sequence[Service]) -> Iterator[tuple[str, bool]]:
    """Like ``_list_volumes``. A global service has its own directory on each node."""
    for service in (one for one in services if not defaults.is_global(one.spec)):
        for mount in list_binds(service.spec.task_template):
            path = mount.source or ""
            if not mount.read_only and not backup_scope.is_system_path(path):
                is_declared = backups.has_no_standby(service, path, mount)
                remedy = "" if is_declared else ", and an automatic failover waits for it: use a named volume"
                yield (
                    f"host path {path} has no standby, so its data is lost with its server{remedy}",
                    is_declared,
                )


def _list_confined(
    view: View, services: Sequence[Service], groups: Sequence[ProtectedGroup]
) -> Iterator[str]:
    """Name the services that only one node can run, and the groups that too few can."""
    nodes = list(view.nodes.all())
    for service in (one for one in services if defaults.is_replicated(one.spec)):
        suitable = standby_needs.list_suitable(view, [service], nodes)
        if len(suitable) == 1 < len(nodes):
            yield (
                f"service {service.spec.name} would not survive the loss of {join_hosts(suitable)}, because "
                "its constraints, platform or host paths allow no other node"
            )
    for group in groups:
        suitable = standby_needs.list_suitable(view, group.services, filter(standby_needs.has_pool, nodes))
        if len(suitable) <= group.policy.standbys:
            yield (
                f"{join_names(group.volumes)} can have only {max(0, len(suitable) - 1)} of "
                f"{group.policy.standbys} standbys, because too few nodes have a volume pool and can run "
                f"{_join_services(group.services)}"
            )


def _list_scattered(
    view: View, services: Sequence[Service], groups: Sequence[ProtectedGroup]
) -> Iterator[str]:
    """The label joins only data that is on one node, because data moves only on request."""
    for group in groups:
        names = sorted({group.volumes[0], *data_map.list_labelled(view, group.volumes[0])})
        nodes = {node_id for name in names for node_id in list(data_map.locate(view, name))[:1]}
        if len(nodes) > 1:
            hosts = join_names(sorted(managed.get_hostname(view, node_id) for node_id in nodes))
            yield (
                f"the data is spread over {hosts}. Losing any of them causes a failover, and their "
                "snapshots are from different times. To bring the data together, run "
                f"{_format_gathering(services)}"
            )


def _list_assumed_peers(view: View, services: Sequence[Service]) -> Iterator[str]:
    """Name the services that ``standby-group`` leaves out only because they look like a cluster."""
    for key in sorted(set(map(make_group_key, services)) - {""}):
        members = sorted(view.services.by("volume-group", key), key=lambda one: one.spec.name or "")
        peers = find_peers(one.spec for one in members)
        assumed = (one for one in members if one.spec.name in peers and not options_of(one).peers)
        if apart := [one for one in assumed if _is_left_out(view, one)]:
            yield (
                f"the volumes of {_join_services(apart)} fail over separately from the other data. These "
                "services have the same image and data path, so they are treated as members of one cluster. "
                f"If they are, set their label {PEERS_LABEL} to alike. If they are not, set it to none, "
                f"deploy, and run {_format_gathering(apart)}"
            )


def _is_left_out(view: View, service: Service) -> bool:
    names = (name for user in data_map.list_slots(view, service) for name in user.written)
    return any(
        data_map.wants_standbys(view, name) and not data_map.list_labelled(view, name) for name in names
    )


def _format_gathering(services: Sequence[Service]) -> str:
    stack = services[0].spec.labels.get(STACK_LABEL)
    return f"swarmctl stack move {stack}" if stack else "swarmctl volume move"


def _list_single_hosts(view: View, services: Sequence[Service]) -> Iterator[str]:
    nodes = list(view.nodes.all())
    proxies = [node for node in nodes if http_routes.is_proxy(node.spec.labels)]
    if len(proxies) == 1 and any(options_of(one).routes for one in services):
        yield (
            f"the routes would not survive the loss of {join_hosts(proxies)}, which is the only proxy host. "
            "Add another host to the inventory's group swarm_proxies, and point the DNS names at both"
        )
    if (managers := standby_needs.count_managers(nodes)) < standby_needs.MANAGERS:
        yield (
            f"nothing fails over after a manager is lost, because the swarm has only {managers}: "
            f"list {standby_needs.MANAGERS} hosts in the inventory's group managers"
        )
