"""Chooses the node for new data. Services of a stack that share a volume start on one, to share its files.

Once a node reports the volume, claims and the preference for that node take over. Until then:

1. A volume joins the services of a stack that mount it, if one of them has a single task.
   Services without a stack are joined if they have the recommended defaults.
   A project's data folder always joins them, and their replicas. So does a volume with backups, in any stack.
   Services that are joined directly or through others form a group.
2. The task goes to a node where a task has its new data folder, else to one that has a volume of the group,
   else to one with a task of the group.
3. The first task goes to the node that suits most services of the group, then to their stack's home
   (``node_ranking``). It waits until the nodes have checked the group's host paths.
"""

from __future__ import annotations

from swarm_agent.core.control.scheduler.feasibility import (
    Preferences,
    Requirements,
    demand_of,
    local_volumes,
    static_refusal,
    unmet,
)
from swarm_agent.core.control.scheduler.rejections import refusal_of
from swarm_agent.core.control.scheduler.usage import FAILURES_THAT_COUNT, ClusterUsage
from swarm_agent.core.control.tasks import get_mounts
from swarm_agent.core.objects.spec.project_files import list_data_volumes
from swarm_agent.core.objects.spec.specs import STACK_LABEL
from swarm_agent.core.objects.stored.records import Node, Revision, Task
from swarm_agent.core.store import View
from swarm_agent.data.map import data_map, homes, node_ranking
from swarm_agent.data.map.data_map import PlaceEvidence
from swarm_agent.data.placement.host_paths import PathFilter, build_filter


def choose_common_node(
    view: View, usage: ClusterUsage, task: Task, requirements: Requirements, preferences: Preferences
) -> Node | None:
    """Apply the rules above. Return None if the task is to be scheduled as usual."""
    stack, own = task.service_labels.get(STACK_LABEL, ""), view.revisions.get(task.revision_id)
    folders = list_backed_up(view, task)
    has_home = bool(homes.list_members(view, filter(None, [view.services.get(task.service_id)])))
    is_free = not (stack or has_home) or task.failures >= FAILURES_THAT_COUNT
    if own is None or (is_free and not folders):
        return None
    folders |= {name for name in list_data_volumes(own.template) if name not in usage.volumes}
    if not folders and (preferences.held or preferences.preferred):
        return None
    if len(group := homes.list_sharing(view, stack, own)) == 1 and not folders and not has_home:
        return None
    existing = {name for one in group for name in local_volumes(one) if name in usage.volumes}
    holders = {id_ for name in existing for id_ in data_map.locate(view, name, PlaceEvidence.REPORT)}
    if first := _find_placed(
        view, usage, [one for one in group if folders.intersection(homes.list_volume_names(view, one))]
    ):
        holders = set()
    if not first and (group[1:] or folders):
        first = _find_placed(view, usage, group)
    nodes = filter(None, map(usage.rows.get, holders or ([first] if first else usage.up)))
    feasible = [node for node in nodes if not refusal_of(usage, requirements, preferences, node)]
    if len(feasible) <= 1:
        return next(iter(feasible), None)
    demands, paths = [demand_of(one, view) for one in group], _list_filters(view, group)

    def penalize(node: Node) -> tuple[int, int, int]:
        unsuited = sum(bool(static_refusal(demand, node)) for demand in demands)
        unsuited += sum(node.id not in one.nodes for one in paths)
        failures = usage.failures(node.id, task.revision_id, task.created_at)
        return unsuited, failures, unmet(preferences, node.id, usage)

    services = [service for one in group if (service := view.services.get(one.service_id))]
    return node_ranking.rank_nodes(view, usage, feasible, services=services, penalty=penalize)[0]


def list_backed_up(view: View, task: Task) -> set[str]:
    """Return the task's volumes whose several writers must use one copy, for its backups or moves."""
    return {name for name in get_mounts(view, task) if homes.needs_one_copy(view, name)}


def _find_placed(view: View, usage: ClusterUsage, group: list[Revision]) -> str:
    """Return the id of a node that has a task of these revisions, or ""."""
    tasks = (t for one in group for t in view.tasks.by("service", one.service_id) if t.revision_id == one.id)
    return next((t.node_id for t in tasks if t.node_id in usage.up), "")


def awaits_paths(view: View, task: Task, preferences: Preferences) -> bool:
    """Whether the group's node depends on a host path that the nodes are still checking."""
    stack, own = task.service_labels.get(STACK_LABEL, ""), view.revisions.get(task.revision_id)
    if own is None or not stack or preferences.held or preferences.preferred:
        return False
    return any(one.is_checking for one in _list_filters(view, homes.list_sharing(view, stack, own)[1:]))


def _list_filters(view: View, group: list[Revision]) -> list[PathFilter]:
    return [found for one in group if (found := build_filter(view, view.services.get(one.service_id), one))]
