"""The changes that lead from one plan of a host's network to another, in an order in which each finds what it needs. Pure.

Invariant: ``changes(old, new)`` contains only what differs, and is empty exactly when the plans are equal. ``reconciler`` applies them one by one; after one
that failed, ``without`` says what may still be assumed.
"""

from __future__ import annotations

import msgspec
from msgspec import Struct

from swarm_agent.core.network.model.contract import PortKey
from swarm_agent.core.network.model.deltas import diff_dicts
from swarm_agent.core.network.model.plan import (
    EncryptionPlan,
    Guards,
    LocalTask,
    Names,
    NodePlan,
    OverlayPlan,
    Plan,
    PortPlan,
    in_order,
)


class Cut(Struct, frozen=True):
    """Remove tracked connections, so that the new rules apply to their next packet. Empty fields match everything.

    With ``allowed``, a port's new list of clients, it removes only the flows that contradict the list: those of
    other clients to ``backend``, or, without a backend, those of listed clients that were not translated.
    """

    protocol: str = ""
    vip: str = ""
    port: int = 0
    backend: str = ""
    allowed: tuple[str, ...] | None = None


class MakeNode(Struct, frozen=True, tag=True):
    """Set up the whole node network, or check and repair all of it."""

    node: NodePlan
    ports: dict[PortKey, PortPlan]


class MakeEncryption(Struct, frozen=True, tag=True):
    """Set up the way out of encrypted tunnels, or check and repair it."""

    encryption: EncryptionPlan


class DropEncryption(Struct, frozen=True, tag=True):
    pass


class SetPeers(Struct, frozen=True, tag=True):
    add: dict[int, str]
    remove: dict[int, str]


class SetKept(Struct, frozen=True, tag=True):
    """Members of a set of node addresses: ``internal``, ``beside`` or ``unrestricted``, as in ``NodePlan``."""

    name: str
    add: tuple[str, ...]
    remove: tuple[str, ...]


class SetAttached(Struct, frozen=True, tag=True):
    """As ``NodePlan.attached``."""

    attached: dict[str, tuple[str, ...]]


class MakeOverlay(Struct, frozen=True, tag=True):
    """Set up the whole overlay, or check and repair all of it."""

    overlay: OverlayPlan


class DropOverlay(Struct, frozen=True, tag=True):
    network_id: str


class SetRemotes(Struct, frozen=True, tag=True):
    network_id: str
    add: dict[str, str]
    remove: dict[str, str]


class SetLocals(Struct, frozen=True, tag=True):
    network_id: str
    add: tuple[str, ...]
    remove: tuple[str, ...]


class SetSources(Struct, frozen=True, tag=True):
    """Entries of ``OverlayPlan.sources``. A changed one is both removed and added."""

    network_id: str
    add: dict[str, str]
    remove: tuple[str, ...]


class SetVips(Struct, frozen=True, tag=True):
    """A virtual IP in ``put`` without backends refuses connections. ``cut`` is applied after the rules have changed. ``by_source``: as in
    ``OverlayPlan``, after the change."""

    network_id: str
    put: dict[str, tuple[str, ...]]
    remove: tuple[str, ...]
    cut: tuple[Cut, ...]
    by_source: tuple[str, ...] = ()


class SetPorts(Struct, frozen=True, tag=True):
    put: dict[PortKey, PortPlan]
    remove: tuple[PortKey, ...]
    cut: tuple[Cut, ...]


class SetNames(Struct, frozen=True, tag=True):
    network_id: str
    names: Names | None


class SetTasks(Struct, frozen=True, tag=True):
    put: tuple[LocalTask, ...]
    remove: tuple[str, ...]


class SetGuards(Struct, frozen=True, tag=True):
    guards: Guards


Change = (
    MakeNode
    | MakeEncryption
    | DropEncryption
    | SetPeers
    | SetKept
    | SetAttached
    | MakeOverlay
    | DropOverlay
    | SetRemotes
    | SetLocals
    | SetSources
    | SetVips
    | SetPorts
    | SetNames
    | SetTasks
    | SetGuards
)


def changes(old: Plan, new: Plan) -> list[Change]:
    """The changes that lead from ``old`` to ``new``, ordered so that each finds what it needs.

    Paths are created before packets are sent along them, and removed when no more are.
    """
    found: list[Change] = []
    late: list[Change] = []
    if new.encryption is not None and new.encryption != old.encryption:
        found.append(MakeEncryption(new.encryption))
    found.extend(_node_changes(old, new))
    if new.guards is not None and new.guards != old.guards:
        found.append(SetGuards(new.guards))
    for network_id, overlay in new.overlays.items():
        before = old.overlays.get(network_id)
        if before is overlay:
            continue
        if before is None or before.shape != overlay.shape:
            found.append(MakeOverlay(overlay))
            late.extend(_overlay_cuts(before, overlay) if before is not None else ())
        else:
            early, after = _overlay_changes(before, overlay)
            found.extend(early)
            late.extend(after)
    for network_id in sorted(new.names.keys() | old.names.keys()):
        names = new.names.get(network_id)
        if _names_differ(old.names.get(network_id), names):
            found.append(SetNames(network_id, names))
    put = tuple(task for task_id, task in new.tasks.items() if old.tasks.get(task_id) != task)
    gone = tuple(task_id for task_id in old.tasks if task_id not in new.tasks)
    if put or gone:
        found.append(SetTasks(put, gone))
    late.extend(DropOverlay(network_id) for network_id in old.overlays if network_id not in new.overlays)
    if old.encryption is not None and new.encryption is None:
        late.append(DropEncryption())
    return found + late


def changes_policy(old: Plan, new: Plan) -> bool:
    """Whether the source guard may have to treat a running task differently."""
    if old.node is None:
        return True
    return old.tasks is not new.tasks and any(
        task.restricted != old.tasks.get(task_id, task).restricted for task_id, task in new.tasks.items()
    )


def _names_differ(old: Names | None, new: Names | None) -> bool:
    if old is new or old is None or new is None or (old.name, old.subnets6) != (new.name, new.subnets6):
        return old is not new
    return any((*diff_dicts(old.names, new.names), *diff_dicts(old.pointers, new.pointers)))


def _node_changes(old: Plan, new: Plan) -> list[Change]:
    if new.node is None:
        return []
    if old.node is None or old.node.shape != new.node.shape:
        return [MakeNode(new.node, new.ports), *(_all_port_cuts(old, new) if old.node is not None else ())]
    found: list[Change] = []
    had, has = old.node.peers, new.node.peers
    add = {number: end for number, end in has.items() if had.get(number) != end}
    remove = {number: end for number, end in had.items() if has.get(number) != end}
    if add or remove:
        found.append(SetPeers(add, remove))
    for name in ("internal", "beside", "unrestricted"):
        was, now = set(getattr(old.node, name)), set(getattr(new.node, name))
        if was != now:
            found.append(SetKept(name, in_order(now - was), in_order(was - now)))
    if old.node.attached != new.node.attached:
        found.append(SetAttached(new.node.attached))
    put, gone = diff_dicts(old.ports, new.ports)
    if put or gone:
        found.append(SetPorts(put, gone, _port_cuts(old.ports, new.ports, (*put, *gone))))
    return found


def cuts(old: Plan, new: Plan) -> list[Change]:
    """Only the tracked connections to remove between two plans, for a host on which everything else is made sure of anyway."""
    found = _all_port_cuts(old, new)
    for network_id, overlay in new.overlays.items():
        if network_id in old.overlays:
            found += _overlay_cuts(old.overlays[network_id], overlay)
    return found


def _all_port_cuts(old: Plan, new: Plan) -> list[Change]:
    found = _port_cuts(old.ports, new.ports, tuple({**old.ports, **new.ports}))
    return [SetPorts({}, (), found)] if found else []


def _overlay_cuts(old: OverlayPlan, new: OverlayPlan) -> list[Change]:
    found = (*_vip_cuts(old, new, tuple({**old.vips, **new.vips})), *_orphans(old, new))
    return [SetVips(new.network_id, {}, (), found, new.by_source)] if found else []


def _loses_address(before: PortPlan, after: PortPlan) -> bool:
    """Whether tracked flows may lead to an address at which the port is no longer served."""
    return bool(after.addresses) and not (before.addresses and set(before.addresses) <= set(after.addresses))


def _port_cuts(
    old: dict[PortKey, PortPlan], new: dict[PortKey, PortPlan], keys: tuple[PortKey, ...]
) -> tuple[Cut, ...]:
    cuts: list[Cut] = []
    nothing = PortPlan(0, ())
    for protocol, number in keys:
        before, after = old.get((protocol, number), nothing), new.get((protocol, number), nothing)
        if before == after:
            continue
        moved = before.target != after.target
        had, has = {*before.backends, *before.draining}, {*after.backends, *after.draining}
        if protocol == "udp":  # a flow sticks to its first backend: cut it when that starts draining
            had, has = set(before.backends), set(after.backends)
            if has and not had:
                cuts.append(Cut("udp", port=number))  # flows that found no backend would never get one
        gone = had if moved or _loses_address(before, after) else had - has
        cuts.extend(Cut(protocol, port=number, backend=backend) for backend in in_order(gone))
        if before.allowed != after.allowed:
            kept = in_order(had - gone) if after.allowed else ()
            refused = ("",) if protocol == "udp" and before.allowed else ()
            cuts.extend(Cut(protocol, "", number, backend, after.allowed) for backend in (*kept, *refused))
    return tuple(cuts)


def _overlay_changes(old: OverlayPlan, new: OverlayPlan) -> tuple[list[Change], list[Change]]:
    early: list[Change] = []
    late: list[Change] = []
    add, removed = diff_dicts(old.remotes, new.remotes)
    if add:
        early.append(SetRemotes(new.network_id, add, {a: old.remotes[a] for a in add if a in old.remotes}))
    only_removed = {address: old.remotes[address] for address in removed}
    if only_removed:
        late.append(SetRemotes(new.network_id, {}, only_removed))
    had, has = set(old.locals), set(new.locals)
    if had != has:
        early.append(SetLocals(new.network_id, in_order(has - had), in_order(had - has)))
    turned = set(old.by_source) ^ set(new.by_source)
    put, gone = diff_dicts(old.vips, new.vips)
    put |= {vip: new.vips[vip] for vip in in_order(turned) if vip in new.vips}
    cut = (*_vip_cuts(old, new, (*put, *gone)), *_orphans(old, new))  # together: each pass reads all flows
    if put or gone or cut:
        early.append(SetVips(new.network_id, put, gone, cut, new.by_source))
    sources, unmapped = diff_dicts(old.sources, new.sources)
    if sources or unmapped:  # after the virtual IPs, to which the responses go
        early.append(
            SetSources(new.network_id, sources, (*unmapped, *(a for a in sources if a in old.sources)))
        )
    return early, late


def _orphans(old: OverlayPlan, new: OverlayPlan) -> tuple[Cut, ...]:
    """A stopping task is no longer a backend but keeps its connections; they are cut when it disappears."""
    left = {*diff_dicts(old.remotes, new.remotes)[1], *old.locals}.difference(new.locals)
    return tuple(Cut("tcp", backend=a) for a in in_order(left) if a not in new.remotes)


def _vip_cuts(old: OverlayPlan, new: OverlayPlan, vips: tuple[str, ...]) -> tuple[Cut, ...]:
    cuts: list[Cut] = []
    for vip in vips:
        before, after = set(old.vips.get(vip, ())), set(new.vips.get(vip, ()))
        if after and not before:
            cuts.append(Cut("udp", vip=vip))  # flows that found no backend would never get one
        for backend in in_order(before - after):
            cuts.append(Cut("udp", vip=vip, backend=backend))
            if vip not in new.vips:  # otherwise a task keeps its connections until it disappears
                cuts.append(Cut("tcp", vip=vip, backend=backend))
    return tuple(cuts)


def without(current: Plan, failed: Change) -> Plan:
    """The assumed state after the change ``failed`` did not succeed: without the affected part, so that the next apply sets it up again."""
    if isinstance(failed, MakeNode | SetPeers | SetKept | SetAttached | SetPorts):
        return msgspec.structs.replace(current, node=None)
    if isinstance(failed, MakeOverlay):
        network_id = failed.overlay.network_id
    elif isinstance(failed, SetRemotes | SetLocals | SetSources | SetVips):
        network_id = failed.network_id
    elif isinstance(failed, SetNames):
        return msgspec.structs.replace(
            current, names={k: v for k, v in current.names.items() if k != failed.network_id}
        )
    elif isinstance(failed, SetTasks):
        return msgspec.structs.replace(current, tasks={})
    elif isinstance(failed, MakeEncryption):
        return msgspec.structs.replace(current, encryption=None)
    elif isinstance(failed, SetGuards):
        return msgspec.structs.replace(current, guards=None)
    else:
        return current  # a network that could not be removed is found by the next full check
    return msgspec.structs.replace(
        current, overlays={k: v for k, v in current.overlays.items() if k != network_id}
    )
