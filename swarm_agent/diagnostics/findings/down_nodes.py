"""The finding about a node that is down, and its remedies. Pure."""

from __future__ import annotations

from msgspec.structs import replace

from swarm_agent.core.objects import features
from swarm_agent.core.objects.enums import NodeState
from swarm_agent.core.objects.stored import conditions
from swarm_agent.core.objects.stored.departure_records import LOST
from swarm_agent.core.objects.stored.records import Node
from swarm_agent.core.store import View, rehearsal
from swarm_agent.data.findings import managed_volumes
from swarm_agent.status import closed_ports
from swarm_agent.status.findings import CODES, Finding, finding


def build_finding(view: View, node: Node, reference: str, now: int) -> Finding:
    """``reference``: the node's name, or its id if several nodes have that name."""
    host = _get_name(node)
    which = "the node" if reference == host else f"the node {node.id}, one of several with this name,"
    what = ": ".join(filter(None, (f"{which} is {get_state(view, node)}", get_cause(node))))
    due = managed_volumes.describe_due_failovers(view, node.id, now)
    remedies = list_remedies(view, node)
    if due and not _may_be_locked(view, node):
        remedies[0] = f"wait: {due}"
    found = replace(finding("NODE_DOWN", host, "node", what, since=node.status.since), do="; ".join(remedies))
    is_explained = node.get_condition(conditions.SHUTTING_DOWN) or node.departure
    return (
        found if is_explained or rehearsal.is_production_node(view, node.id) else add_firewalls(view, found)
    )


def add_firewalls(view: View, found: Finding) -> Finding:
    """Add the managers' firewalls to the finding about a lost node, if they refuse its session."""
    if not (closed := closed_ports.describe_closed_sessions(view)):
        return found
    remedy = "to open the ports between the hosts, set swarm_agent_open_ports to true and run the playbook"
    return replace(
        found,
        what=f"{found.what}; {closed}, to which nodes connect",
        do=f"{remedy} swarm.cluster.site. If the node does not return, {found.do}",
    )


def find_node(view: View, found: Finding) -> Node | None:
    """Return the node of a finding ``NODE_DOWN``; None if it has returned since."""
    named = [*view.nodes.by("hostname", found.node.lower()), view.nodes.get(found.node)]
    down = (node for node in named if node and node.status.state == NodeState.DOWN)
    return max(down, key=lambda node: node.status.since, default=None)


def get_state(view: View, node: Node) -> str:
    return "locked or down" if _may_be_locked(view, node) else "down"


def get_cause(node: Node) -> str:
    return "its host was shut down" if node.get_condition(conditions.SHUTTING_DOWN) else node.status.message


def list_remedies(view: View, node: Node, *, is_due: bool = False) -> list[str]:
    """Return what to do, and then where the alternatives are. ``is_due``: all of its data fails over."""
    host = _get_name(node)
    if rehearsal.is_production_node(view, node.id):
        return [f"leave {host} as it is, because it belongs to production and not to this rehearsal"]
    if node.departure and node.departure.mode == LOST and not node.departure.has_returned:
        return ["follow its removal with swarmctl node status"]
    if_gone = "if the host is gone for good, see swarmctl help NODE_DOWN"
    if any(other is not node for other in view.nodes.by("hostname", host.lower())):
        if_gone += f", and use the id {node.id}"
    if features.is_too_old(node):
        return [f"start {host} if it is off. {features.describe_too_old(node)}", if_gone]
    if _may_be_locked(view, node):
        unlock = f"docker swarm unlock on {host} once it runs, because autolock locks a manager that restarts"
        return [unlock, if_gone]
    if is_due:
        return [f"nothing, but if you can start {host} before then, no write is lost", if_gone]
    return [CODES["NODE_DOWN"].do.format(node=host), if_gone]


def _may_be_locked(view: View, node: Node) -> bool:
    """A locked manager cannot connect, so the leader cannot distinguish it from one that is off."""
    return node.role == "manager" and view.cluster is not None and bool(view.cluster.unlock.key)


def _get_name(node: Node) -> str:
    return node.description.hostname or node.id
