"""Finds the nodes on which a task has its host paths and devices, or may have a directory created.

For each path, the first rule that applies decides:

1. A directory was created for global services, and only such services use it: every node gets it once.
2. A node has or had the path, or it may not be created: the task runs where it is, or waits.
3. A node is creating it: the task waits for that node.
4. A node within the constraints may have it, but has not reported: the task waits.
5. The node that the scheduler chooses creates it, unless that would bring back a known parent directory.

A task is assigned only after its node's report is stored, so no data is written to an unrecorded directory.
"""

from __future__ import annotations

import contextlib
from collections.abc import Collection, Iterable, Iterator
from dataclasses import dataclass

from msgspec.structs import replace

from swarm_agent.core.control.scheduler.feasibility import Preferences, on_nodes
from swarm_agent.core.control.scheduler.pipeline import NodeCheck, PlacementFilter, PlacementRequest
from swarm_agent.core.control.scheduler.usage import NodeUsage, takes_tasks
from swarm_agent.core.control.transaction import Transaction
from swarm_agent.core.objects.enums import NodeState
from swarm_agent.core.objects.labels.host_paths import list_parents, list_paths, normalise_source
from swarm_agent.core.objects.labels.options import options
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.constraints import node_matches
from swarm_agent.core.objects.spec.host_mounts import list_fixed_binds
from swarm_agent.core.objects.stored.path_records import HOST_PATH, HostPath
from swarm_agent.core.objects.stored.records import Node, Reason, Revision, Service
from swarm_agent.core.objects.volumes import is_within
from swarm_agent.core.store import PendingView, View
from swarm_agent.core.store.policies import find_policy

MAX_NAMED = 3  # nodes or paths in a message


@dataclass(frozen=True)
class PathFilter(NodeCheck):
    code = HOST_PATH

    nodes: frozenset[str]  # that pass
    text: str  # why the others do not
    preferred: frozenset[str] = frozenset()
    is_checking: bool = False  # a report that may change the result is expected soon

    def accepts(self, node: Node, _use: NodeUsage) -> bool:
        return node.id in self.nodes

    def explain(self, nodes: int) -> str:
        return self.text or on_nodes("host path not present")(nodes)

    def prefers(self, node_id: str) -> bool:
        return node_id in self.preferred

    def is_provisional(self) -> bool:
        return self.is_checking


class HostPathFilter(PlacementFilter):
    def build_check(self, view: View, service: Service, revision: Revision) -> NodeCheck | None:
        return build_filter(view, service, revision)

    def prepare(self, tx: Transaction, request: PlacementRequest, node: Node) -> Reason | None:
        """Have the node create the host directories that it lacks."""
        service = tx.view.services.get(request.task.service_id) if request.preferences.checks else None
        if service is None or not (records := request_creation(tx.view, service, request.revision, node.id)):
            return None
        for record in records:
            if record != tx.view.tables[HostPath].get(record.id):
                tx.put(record)
        return Reason(code=HOST_PATH, nodes=1, text=describe_creation(tx.view, records[0]))


def replace_filter(preferences: Preferences, paths: PathFilter | None) -> Preferences:
    """Return the preferences with another check of host paths, or with none."""
    checks = (paths if check.code == HOST_PATH else check for check in preferences.checks)
    return preferences._replace(checks=tuple(filter(None, checks)))


def build_filter(
    view: View, service: Service | None, revision: Revision, restored: Collection[str] = ()
) -> PathFilter | None:
    """Return None if the tasks need no host path. ``restored``: directories that a restore will provide."""
    records = [] if service is None else list_records(view, service, revision)
    records = [one for one in records if not any(is_within(one.id, path) for path in restored)]
    if service is None or not records:
        return None
    found = sorted((_judge(view, service, record) for record in records), key=lambda one: len(one.nodes))
    nodes = frozenset.intersection(*(one.nodes for one in found))
    limiting = [one for one in found if not one.nodes] or [
        one for one in found if len(one.nodes) < len(view.nodes)
    ]
    preferred = nodes
    if len(nodes) > 1 and not defaults.is_global(service.spec):
        preferred = frozenset(node.id for node in _list_eligible(view, service) if takes_tasks(node)) & nodes
        for wish in _list_wishes(view, service, revision, records):
            preferred = preferred.intersection(wish) or preferred
    text = "; ".join(one.text for one in limiting[:MAX_NAMED])
    return PathFilter(nodes, text, preferred, any(one.is_checking for one in found))


def list_records(view: View, service: Service, revision: Revision) -> list[HostPath]:
    """Return the records of a revision's paths. A dry run leaves out those that no node checks yet."""
    paths = list_paths(service.spec.labels)
    if revision.id != service.revision_id and service.previous_spec is not None:
        paths |= list_paths(service.previous_spec.labels)
    if not paths:
        return []
    paths &= {*_get_binds(revision), *(device.source for device in revision.devices)}
    stored = view.base if isinstance(view, PendingView) else view
    records = [
        view.tables[HostPath].get(path) or HostPath(id=path)
        for path in sorted(paths)
        if any(stored.services.by(HOST_PATH, path))
    ]
    fixed = list_fixed_binds(revision.template)
    return [one if one.id in fixed else _accept_unmounted(one) for one in records]


def _accept_unmounted(record: HostPath) -> HostPath:
    absent = {id_: state for id_, state in record.absent.items() if not state.unmounted}
    return replace(record, present=(*record.present, *sorted(record.absent.keys() - absent)), absent=absent)


def request_creation(view: View, service: Service, revision: Revision, node_id: str) -> list[HostPath]:
    """Return the records of the directories that the chosen node lacks, with the request to create them."""
    paths = (record.id for record in list_records(view, service, revision) if node_id in record.absent)
    lacking = list(filter(None, map(view.tables[HostPath].get, paths)))
    # Another replica may have chosen a node since the filter was built.
    if any(node_id not in _judge(view, service, record).nodes for record in lacking):
        return lacking
    if defaults.is_global(service.spec):
        return [
            replace(one, creating=tuple(sorted({*one.creating, node_id})), per_node=True) for one in lacking
        ]
    return [replace(one, creating=(node_id,), per_node=False) for one in lacking]


def find_current(view: View, service: Service) -> PathFilter | None:
    revision = view.revisions.get(service.revision_id)
    return None if revision is None else build_filter(view, service, revision)


def lacks_path(view: View, service: Service) -> bool:
    """Whether a path is missing on all available nodes, or on one to which a slot is bound."""
    found = find_current(view, service)
    if found is None:
        return False
    available = {node.id for node in _list_eligible(view, service) if takes_tasks(node)}
    bound = {c.current.node_id for c in view.volume_claims.by("service", service.spec.name) if not c.retired}
    bound |= {task.preset for task in view.tasks.by("service", service.id) if task.status.started_at}
    return not available & found.nodes or bool((available & bound) - found.nodes)


def _get_binds(revision: Revision) -> dict[str, bool]:
    """Return whether each source of a bind mount is writable."""
    binds: dict[str, bool] = {}
    for mount in defaults.container(revision.template).mounts or ():
        with contextlib.suppress(ValueError):  # a volume's name, or a template
            path = normalise_source(mount.source or "")
            binds[path] = binds.get(path) or not mount.read_only
    return binds


def _list_eligible(view: View, service: Service) -> list[Node]:
    constraints = defaults.constraints(service.spec.task_template)
    return [node for node in view.nodes.all() if node_matches(constraints, node)]


def list_users(view: View, path: str) -> list[Service]:
    return [one for one in view.services.by(HOST_PATH, path) if path in list_paths(one.spec.labels)]


def _judge(view: View, service: Service, record: HostPath) -> PathFilter:
    path, is_global = record.id, defaults.is_global(service.spec)
    may_create = (
        path in options(service.spec.labels).created_paths
        and find_policy(view, service.spec.labels) is None
        and not (is_global and any(not defaults.is_global(user.spec) for user in list_users(view, path)))
    )
    nodes = frozenset((*record.present, *record.unchecked))
    if may_create and is_global and record.per_node:
        had = set(record.seen.values())
        new = (id_ for id_ in _list_creators(view, record) if id_ not in record.seen)
        nodes |= {id_ for id_ in new if (n := view.nodes.get(id_)) and n.description.hostname not in had}
        return PathFilter(nodes, _describe(view, record))
    is_complete = len(nodes) + len(record.absent) >= len(view.nodes)
    silent = [
        node
        for node in (() if is_complete else _list_eligible(view, service))
        if node.id not in nodes and node.id not in record.absent
    ]
    is_checking = any(node.status.state != NodeState.DOWN for node in silent)
    if is_checking and not record.present:
        return PathFilter(frozenset(), f"the nodes are checking host path {path}", is_checking=True)
    if record.seen or not may_create or _was_mounted(view, path):
        return PathFilter(nodes, _describe(view, record), is_checking=is_checking)
    return _judge_new(view, service, record)


def _judge_new(view: View, service: Service, record: HostPath) -> PathFilter:
    path, eligible = record.id, {node.id for node in _list_eligible(view, service)}
    creators, errors = _list_creators(view, record), _format_errors(view, record)
    # After a failure, a constraint can choose another node.
    if chosen := [id_ for id_ in record.creating if id_ in eligible or id_ in creators]:
        return PathFilter(creators.intersection(chosen), errors or describe_creation(view, record))
    if unknown := sorted(eligible - {id_ for id_, state in record.absent.items() if state.missing}):
        text = (
            f"host path {path} may be on {_name_nodes(view, unknown)}: "
            "bring back or remove that node, or create the directory on another one"
        )
        return PathFilter(frozenset(record.unchecked), errors or text)
    parents = "; ".join(_describe(view, parent) for parent in _list_known_parents(view, path))
    return PathFilter(creators, errors or parents or _describe(view, record))


def _list_known_parents(view: View, path: str) -> list[HostPath]:
    parents = filter(None, map(view.tables[HostPath].get, list_parents(path)))
    return [parent for parent in parents if parent.seen or parent.creating]


def _list_creators(view: View, record: HostPath) -> frozenset[str]:
    nodes = frozenset(id_ for id_, state in record.absent.items() if not state.error)
    for parent in _list_known_parents(view, record.id):
        nodes &= {*parent.present, *parent.creating}
    return nodes


def _was_mounted(view: View, path: str) -> bool:
    """Whether a task ran with the path before it had a record, as under ``docker stack deploy``."""
    for user in view.services.by(HOST_PATH, path):
        ran = {task.revision_id for task in view.tasks.by("service", user.id) if task.status.started_at}
        for revision in view.revisions.by("service", user.id):
            if (revision.has_run or revision.id in ran) and path in _get_binds(revision):
                return True
    return False


def _list_wishes(
    view: View, service: Service, revision: Revision, records: list[HostPath]
) -> Iterator[Iterable[str]]:
    """Yield sets of nodes that the task should be on, the most important first."""
    if new := [record for record in records if not record.seen]:
        for other in _list_sharing(view, service):
            yield (node.id for node in _list_eligible(view, other))
            for record in filter(None, map(view.tables[HostPath].get, sorted(list_paths(other.spec.labels)))):
                yield (*record.present, *record.creating)
            yield (claim.current.node_id for claim in view.volume_claims.by("service", other.spec.name))
        for record in new:  # most of the path exists where its disk is mounted
            least = min((state.missing for state in record.absent.values() if state.missing), default=0)
            yield (id_ for id_, state in record.absent.items() if state.missing == least)
    elif defaults.replicas(service.spec) <= 1:  # directories of one name may differ between nodes
        written = [one.id for one in records if _get_binds(revision).get(one.id)]
        for user in (service, *(u for path in written for u in list_users(view, path))) if written else ():
            placed = [task for task in view.tasks.by("service", user.id) if task.node_id and not task.preset]
            if placed:
                yield (max(placed, key=lambda t: (bool(t.status.started_at), t.created_at)).node_id,)


def _list_sharing(view: View, service: Service) -> list[Service]:
    """Return the services that new directories connect with this one, also indirectly or by nesting."""
    new = sorted(record.id for record in view.tables[HostPath].all() if not record.seen)
    found, ids = [service], {service.id}
    for one in found:
        own = [path + "/" for path in list_paths(one.spec.labels) if not _is_known(view, path)]
        for path in [p for p in new if any(o.startswith(p + "/") or p.startswith(o) for o in own)]:
            new.remove(path)
            users = [user for user in list_users(view, path) if user.id not in ids]
            found += users
            ids.update(user.id for user in users)
    return found


def _is_known(view: View, path: str) -> bool:
    record = view.tables[HostPath].get(path)
    return record is not None and bool(record.seen)


def describe_creation(view: View, record: HostPath) -> str:
    where = "" if record.per_node or not record.creating else f" on {_name_nodes(view, record.creating)}"
    return f"host path {record.id} is being created{where}"


def _describe(view: View, record: HostPath) -> str:
    subject, errors = f"host path {record.id}", _format_errors(view, record)
    if record.present:
        where = _name_nodes(view, record.present)
        text = f"{subject} is only on {where}: run the task there, or provide the path on another node"
        return f"{text}; {errors}" if errors else text
    if errors:
        return errors
    if not record.seen:
        return f"no available node has {subject}: attach its disk, restore it or create it on a node"
    vanished = [name for id_, name in record.seen.items() if id_ in record.absent]
    if vanished:
        where = ", ".join(sorted(vanished)[:MAX_NAMED])
        return f"{subject} has vanished from {where}: attach its disk or device, or restore or create it"
    where = ", ".join(sorted(record.seen.values())[:MAX_NAMED])
    return f"{subject} was on {where}: bring that node back, or restore or create the path on another one"


def _format_errors(view: View, record: HostPath) -> str:
    for id_, state in record.absent.items():
        if state.unmounted:
            return (
                f"host path {record.id} is empty on {_name_nodes(view, [id_])}, and its disk is not mounted: "
                "mount the disk, or create a file in the directory to start without it"
            )
        if state.error:
            verb = "created" if state.missing else "checked"
            return f"host path {record.id} cannot be {verb} on {_name_nodes(view, [id_])}: {state.error}"
    return ""


def _name_nodes(view: View, ids: Collection[str]) -> str:
    names = [
        node.description.hostname + (" (down)" if node.status.state == NodeState.DOWN else "")
        for node in filter(None, map(view.nodes.get, list(ids)[:MAX_NAMED]))
    ]
    return ", ".join(sorted(names)) + (f" and {len(ids) - MAX_NAMED} more" if len(ids) > MAX_NAMED else "")
