"""Decides whether a set of nodes can give the services with a ``standby-group`` their standbys. Pure.

They need a pool on one node more than they have standbys and, to fail over automatically, three managers.
Nodes count whether they are up or down, so that an outage refuses nothing.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence
from typing import NamedTuple

from swarm_agent.core.control.changes import AcceptedService
from swarm_agent.core.control.scheduler.feasibility import options_of
from swarm_agent.core.objects.errors import Conflict, FailedPrecondition
from swarm_agent.core.objects.labels.options import options
from swarm_agent.core.objects.labels.volume_options import GROUP_LABEL, VolumePolicy
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.constraints import node_matches
from swarm_agent.core.objects.spec.specs import STACK_LABEL, ServiceSpec
from swarm_agent.core.objects.stored.records import Node, Service
from swarm_agent.core.objects.wording import join_names
from swarm_agent.core.store import View
from swarm_agent.core.store.volume_index import make_group_key
from swarm_agent.data.map import data_map, managed
from swarm_agent.data.placement import fit

MANAGERS = 3
MISSING_HOSTS = Conflict("missing", "hosts", "for standbys")
_PORT = 7948


class ProtectedGroup(NamedTuple):
    """The volumes of a group that get standbys, and the services that run with them."""

    volumes: list[str]
    services: list[Service]
    policy: VolumePolicy


def list_groups(view: View, services: Iterable[Service]) -> list[ProtectedGroup]:
    """Return the groups with standbys to which these services write."""
    found = []
    seen: set[str] = set()
    written = (name for one in services for user in data_map.list_slots(view, one) for name in user.written)
    for name in sorted(set(written)):
        policy = None if name in seen else data_map.find_policy(view, name)
        if policy is None or not policy.standbys:
            continue
        names = data_map.list_group(view, name)
        seen.update(names)
        users = {user.service.id: user.service for user in data_map.list_group_users(view, names)}
        bound = [one for one in users.values() if not defaults.is_global(one.spec) and one.one_off is None]
        volumes = sorted(one for one in names if data_map.wants_standbys(view, one))
        found.append(ProtectedGroup(volumes, sorted(bound, key=lambda one: one.spec.name or ""), policy))
    return found


def list_suitable(view: View, services: Iterable[Service], nodes: Iterable[Node]) -> list[Node]:
    """Return the nodes that meet the lasting requirements of all these services."""
    users = [data_map.resolve_slot(service, 1) for service in services]
    return [node for node in nodes if not fit.describe_move_refusal(view, None, users, node)]


def has_pool(node: Node) -> bool:
    return "btrfs" in node.description.volume_tools


def count_managers(nodes: Iterable[Node]) -> int:
    return sum(node.spec.role == "manager" for node in nodes)


def join_hosts(nodes: Iterable[Node]) -> str:
    return join_names(sorted(node.description.hostname for node in nodes))


def _name_subject(spec: ServiceSpec) -> str:
    stack = spec.labels.get(STACK_LABEL)
    return f"stack {stack}" if stack else f"standby group {spec.labels[GROUP_LABEL]}"


def list_shortfalls(view: View, remaining: Collection[str], *, offers_opt_out: bool = True) -> list[str]:
    """Return why the nodes with these ids could not keep the standbys of each stack; empty if they can.

    Only a loss counts: what all present nodes cannot give either is no reason to keep a node.
    """
    nodes = list(view.nodes.all())
    left = [node for node in nodes if node.id in remaining]
    subjects: dict[str, list[Service]] = {}
    for service in view.services.all():
        if GROUP_LABEL in service.spec.labels and service.one_off is None:
            subjects.setdefault(_name_subject(service.spec), []).append(service)
    found = []
    for subject, services in sorted(subjects.items()):
        losses = (
            text for one in list_groups(view, services) for text in _list_losses(view, one, nodes, left)
        )
        if lacking := list(dict.fromkeys(losses)):
            line = (
                "x-swarm-standbys" if STACK_LABEL in services[0].spec.labels else f"the label {GROUP_LABEL}"
            )
            rest = f", or first deploy it without {line}" if offers_opt_out else " to protect it again"
            found.append(f"the standbys of {subject} need {', and '.join(lacking)}: add hosts{rest}")
    return found


def _list_losses(view: View, group: ProtectedGroup, nodes: list[Node], left: list[Node]) -> Iterator[str]:
    before, after = (len(list_suitable(view, group.services, filter(has_pool, one))) for one in (nodes, left))
    if after < min(before, group.policy.standbys + 1):
        yield f"{group.policy.standbys + 1} suitable nodes with a pool, but {after} would remain"
    if group.policy.failover == "auto" and count_managers(left) < min(count_managers(nodes), MANAGERS):
        yield f"{MANAGERS} managers, but {count_managers(left)} would remain"


def check_spec(view: View, spec: ServiceSpec) -> None:
    check_services(view, [spec])


def check_services(view: View, specs: Iterable[ServiceSpec]) -> None:
    """Refuse new standbys that the hosts cannot provide. ``view``: the swarm before the change.

    A group that has its labels already can always be deployed, because a release may be urgent.
    """
    gaining = list_gaining(view, specs)
    if not gaining:
        return
    nodes = [node for node in view.nodes.all() if not managed.is_evacuating(node)]
    causes: list[str] = []
    steps: list[str] = []
    for spec, policy in gaining:
        cause, more = _find_lacking_pools(spec, policy.standbys + 1, nodes)
        if cause and cause not in causes:
            causes.append(cause)
            steps += more
    managers = count_managers(view.nodes.all())
    if managers < MANAGERS and any(policy.failover == "auto" for _, policy in gaining):
        causes.append(
            f"a swarm needs {MANAGERS} managers to survive the loss of a server, and this one has {managers}"
        )
        steps.append(f"list {MANAGERS} hosts in the inventory's group managers")
    if causes:
        raise FailedPrecondition(
            (
                f"{_name_subject(gaining[0][0])} cannot have standbys yet, so nothing was changed: "
                f"{'; '.join(causes)}. Make these changes, and run the playbook swarm.cluster.site:"
            )
            + "".join(f"\n  {step}" for step in dict.fromkeys(steps))
        ).with_conflicts(MISSING_HOSTS)


def list_warnings(view: View, accepted: AcceptedService) -> list[str]:
    """Warn a service without a group that gets more standbys than the hosts can provide."""
    spec, previous = accepted.service.spec, accepted.service.previous_spec
    policy, known = options(spec.labels).volume, previous and options(previous.labels).volume
    if GROUP_LABEL in spec.labels or not policy or policy.standbys <= (known.standbys if known else 0):
        return []
    cause, steps = _find_lacking_pools(spec, policy.standbys + 1, list(view.nodes.all()))
    text = (
        f"service {spec.name} cannot have its standbys yet: {cause}. Make these changes, and run the playbook"
    )
    return [f"{text} swarm.cluster.site:" + "".join(f"\n  {step}" for step in steps)] if cause else []


def list_gaining(view: View, specs: Iterable[ServiceSpec]) -> list[tuple[ServiceSpec, VolumePolicy]]:
    """Return the services that ask for more than any stored service of their group, with their policies."""
    found = []
    for spec in (one for one in specs if GROUP_LABEL in one.labels):
        stored = view.services.by("volume-group", make_group_key(Service(id="", spec=spec)))
        policy, known = options(spec.labels).volume, (options_of(one).volume for one in stored)
        if policy and not any(one and _covers(one, policy) for one in known):
            found.append((spec, policy))
    return found


def _covers(known: VolumePolicy, wanted: VolumePolicy) -> bool:
    return known.standbys >= wanted.standbys and known.failover in ("auto", wanted.failover)


def _find_lacking_pools(spec: ServiceSpec, needed: int, nodes: list[Node]) -> tuple[str, Iterable[str]]:
    """Return the cause and the steps; "" if the pools suffice.

    Constraints that allow too few nodes are only named by the plan, but the data still needs one pool.
    """
    allowed = [node for node in nodes if node_matches(defaults.constraints(spec.task_template), node)]
    demands = (
        (nodes, needed, ""),
        (allowed, needed if len(allowed) >= needed else min(1, len(allowed)), f" that can run {spec.name}"),
    )
    for candidates, wanted, which in demands:
        if (pools := sum(map(has_pool, candidates))) < wanted:
            cause = f"a volume pool is needed on {wanted} of the nodes{which}, but exists on {pools}"
            return cause, _list_pool_steps(candidates, wanted)
    return "", ()


def _list_pool_steps(nodes: Sequence[Node], wanted: int) -> Iterator[str]:
    if len(nodes) < wanted:
        yield f"give the swarm at least {wanted} active hosts"
    if off := [node for node in nodes if not node.description.volume_tools]:
        yield f"swarm_agent_volumes: true  # in group_vars/all.yml; missing on {join_hosts(off)}"
    if bare := [node for node in nodes if "btrfs" not in node.description.volume_tools]:
        hint = "an example: choose twice your data"
        yield f"swarm_agent_volume_pool_size: 4G  # {hint}; missing on {join_hosts(bare)}"
    ports = sorted({node.description.volume_port or _PORT for node in nodes} or {_PORT})
    yield f"open TCP port {', '.join(map(str, ports))} between the hosts, if a firewall blocks it"
