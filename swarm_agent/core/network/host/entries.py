"""What netd has to know of a plan: the entries of the state files, as the daemon writes them. Checks and restores them, too."""

from __future__ import annotations

from collections.abc import Container

import msgspec

from swarm_agent.core.network.kernel.differences import MISSING, NAMES, Difference
from swarm_agent.core.network.model.contract import NODE_NETNS, NODE_NETWORK_ID
from swarm_agent.core.network.model.plan import LocalTask, Names, NodePlan, OverlayPlan, Plan
from swarm_agent.core.network.state_files import (
    HOSTS,
    RESOLV,
    NamesEntry,
    NetworkEntry,
    ResolverEntry,
    StateFiles,
    TaskEntry,
)


def of_overlay(overlay: OverlayPlan) -> NetworkEntry:
    subnets = tuple((one.subnet, one.subnet6) for one in overlay.subnets)
    return NetworkEntry(
        overlay.network_id, overlay.netns, overlay.mtu, subnets=subnets, locked=overlay.guarded
    )


def of_node(node: NodePlan) -> NetworkEntry:
    return NetworkEntry(
        NODE_NETWORK_ID,
        NODE_NETNS,
        node.mtu,
        default_gateway=node.gateway,
        hairpin=False,
        isolated=True,
        locked=node.guarded,
    )


def of_names(network_id: str, names: Names) -> NamesEntry:
    return NamesEntry(network_id, *msgspec.structs.astuple(names))


def of_task(task: LocalTask) -> TaskEntry:
    return TaskEntry(
        task.task_id, task.address, task.networks, task.servers, task.internal, task.beside, task.stack
    )


def resolver(node: NodePlan) -> ResolverEntry:
    """Where the name server answers."""
    return ResolverEntry(((NODE_NETNS, node.gateway),))


def restore(files: StateFiles, current: Plan, intact: Container[str] = ()) -> list[Difference]:
    """Write what is missing or wrong, and say what it was. The entry of a task is only restored if it is missing: its container was attached with what
    is there. ``intact``: ids of networks whose names need no check."""
    found = []
    networks = {network_id: of_overlay(overlay) for network_id, overlay in current.overlays.items()}
    if current.node is not None:
        networks[NODE_NETWORK_ID] = of_node(current.node)
        if files.put_resolver(resolver(current.node)):
            found.append(Difference(NAMES, "address of the name server", "was missing or wrong"))
    for network_id, network in networks.items():
        if files.put(network_id, network):
            found.append(Difference(NAMES, f"settings of network {network_id}", "were missing or wrong"))
    for network_id, names in current.names.items():
        if network_id in intact:
            continue
        before, wanted = files.get(NamesEntry, network_id), of_names(network_id, names)
        if before != wanted:
            files.put(network_id, wanted)
            found += _names(names.name, before, wanted)
    for task_id, task in current.tasks.items():
        if files.get(TaskEntry, task_id) is None:
            files.put(task_id, of_task(task))
            found.append(
                Difference(NAMES, f"networks whose names task {task_id} can resolve", "were missing")
            )
    return found


def forget(files: StateFiles, wanted: Plan, attached: Container[str] = ()) -> None:
    """Drop the entries of what is not in the plan. ``attached``: tasks that will be."""
    for network_id in files.keys(NetworkEntry):
        if network_id not in wanted.overlays and (network_id != NODE_NETWORK_ID or wanted.node is None):
            files.drop(NetworkEntry, network_id)
    for network_id in files.keys(NamesEntry):
        if network_id not in wanted.names:
            files.drop(NamesEntry, network_id)
    for task_id in files.keys(TaskEntry):
        if task_id not in wanted.tasks and task_id not in attached:
            files.drop(TaskEntry, task_id)
    # Mounted files otherwise stay until their container is removed: `docker cp` needs them after its exit.
    if wanted.node is None:
        for task_id in {*files.list_mounted(RESOLV), *files.list_mounted(HOSTS)}:
            forget_task(files, task_id)


def forget_task(files: StateFiles, task_id: str) -> None:
    files.drop(TaskEntry, task_id)
    files.drop_mounted(RESOLV, task_id)
    files.drop_mounted(HOSTS, task_id)


def _names(network: str, before: NamesEntry | None, wanted: NamesEntry) -> list[Difference]:
    if before is None:
        return [Difference(NAMES, f"names of network {network}", "were missing")]
    differing = [
        name
        for name in sorted(before.names.keys() | wanted.names.keys())
        if before.names.get(name) != wanted.names.get(name)
    ]
    return [
        Difference(
            NAMES,
            f"name {name} of network {network}",
            f"resolved to {', '.join(before.names[name]) or 'nothing'}" if name in before.names else MISSING,
        )
        for name in differing
    ] or [Difference(NAMES, f"reverse DNS records of network {network}", "were wrong")]
