"""What the managers take over of what a node says of itself: cut to the limits, and without what it has no say in. Pure.

A node in wrong hands can lie about itself (docs/security.md). It must not be able to make managers or other nodes work or store without end, nor to claim what
belongs to others.
"""

from __future__ import annotations

import ipaddress
import math
import re
from collections.abc import Iterable
from typing import Any

import msgspec

from swarm_agent.core.objects.examination import Examination, Trouble
from swarm_agent.core.objects.limits import (
    ADDRESSES,
    DESCRIPTION_UNITS,
    HELLO_UNITS,
    LISTED,
    LONGEST_PAUSE_S,
    LONGEST_RESTART_S,
    TEXT,
    UNITS_A_SECOND,
    UNITS_AT_ONCE,
)
from swarm_agent.core.objects.stored.conditions import NodeCondition
from swarm_agent.core.objects.stored.pool_records import PoolState
from swarm_agent.core.objects.stored.records import (
    AnonymousVolume,
    ContainerStatus,
    HostFirewall,
    Node,
    NodeDescription,
    TaskStatus,
)
from swarm_agent.core.objects.stored.replica_records import ImageLayout
from swarm_agent.core.rpc.messages import (
    CheckReport,
    Described,
    Hello,
    NetworksWanted,
    PathsChecked,
    Statuses,
    Up,
    UsageReport,
    VolumeReports,
)

_CONTROL = re.compile(r"[\x00-\x08\x0b-\x1f\x7f-\x9f]")  # a terminal would obey some of them
_MOST: dict[str, int] = dict.fromkeys(("addresses", "subnets", "held_ports"), ADDRESSES)
_WORDS = re.compile(r"[\w +=:,./-]{0,128}", re.ASCII)
_MAX_ZONES = 32
_MAX_CONDITIONS = 16
_MAX_PATHS = 64  # of a container's volumes
_MAX_CODE = 64  # characters of a cause code
_MAX_PARTS = 2000  # of a network view that is resumed
_MOST_NUMBER = 1 << 62
_KEY_BYTES = 32  # of WireGuard
_BROADCAST = ipaddress.IPv4Address("255.255.255.255")


def text(said: str) -> str:
    """A text of bounded length, without what a terminal would obey."""
    return _CONTROL.sub("", said[:TEXT])


def line(said: str) -> str:
    """The same, without line ends: what follows one could pass for a line of ours."""
    return text(said).replace("\n", " ")


def description(said: NodeDescription, node: Node, others: Iterable[Node]) -> NodeDescription:
    """``node``: the record of the one that says it; ``others``: all nodes."""
    changes: dict[str, Any] = {}
    for name in NodeDescription.__struct_fields__:
        value = getattr(said, name)
        kept = _kept(name, value)
        if kept is not value:
            changes[name] = kept
    if said.conditions:
        changes["conditions"] = tuple(
            NodeCondition(type=line(one.type), message=line(one.message))
            for one in said.conditions[:_MAX_CONDITIONS]
        )
    if said.pool is not None:
        changes["pool"] = _bound_pool(said.pool)
    if said.anonymous_volumes:
        changes["anonymous_volumes"] = tuple(map(_bound_volume, said.anonymous_volumes[:LISTED]))
    if said.firewall is not None:
        changes["firewall"] = _bound_firewall(said.firewall)
    key, port = said.tunnel_key, said.tunnel_port
    stolen = key != node.description.tunnel_key and _is_taken(
        key, node.id, others
    )  # another node's place in encrypted networks
    if key and (stolen or len(key) != _KEY_BYTES or not 0 < port < 1 << 16):
        changes |= {"tunnel_key": b"", "tunnel_port": 0}
    return msgspec.structs.replace(said, **changes) if changes else said


def _bound_volume(said: AnonymousVolume) -> AnonymousVolume:
    values = msgspec.structs.asdict(said)
    return AnonymousVolume(**{name: _kept(name, value) for name, value in values.items()})


def _bound_firewall(said: HostFirewall) -> HostFirewall:
    """Users run commands that are built from its words, so those must have no meaning for a shell."""
    words = {
        said.name,
        *said.zones,
        *(w for r in said.rules for w in (r.action, r.protocol, r.zone, r.origin)),
    }
    is_valid = (
        len(said.rules) <= LISTED and len(said.zones) <= _MAX_ZONES and all(map(_WORDS.fullmatch, words))
    )
    if said.name in ("ufw", "firewalld") and is_valid:
        return msgspec.structs.replace(said, error=line(said.error))
    name = "ufw" if said.name == "ufw" else "firewalld"
    return HostFirewall(name=name, error="the node's report is invalid", is_obeyed=said.is_obeyed)


def _bound_pool(pool: PoolState) -> PoolState:
    older = {line(name): min(n, (1 << 63) - 1) for name, n in _kept("volumes", pool.older).items()}
    unexpected = {
        line(name): msgspec.structs.replace(
            found, numbers=tuple(sorted({n for n in found.numbers if 0 < n < 1 << 63})[-LISTED:])
        )
        for name, found in _kept("unexpected", pool.unexpected).items()
    }
    absent = tuple((line(name), number) for name, number in _kept("absent", pool.absent))
    return msgspec.structs.replace(
        pool, fault=line(pool.fault), older=older, unexpected=unexpected, absent=absent
    )


def _kept(name: str, value: Any) -> Any:
    if isinstance(value, str):
        cut = line(value)
        return value if cut == value else cut
    if isinstance(value, bool) or not isinstance(value, int | tuple | dict):
        return value
    if isinstance(value, int):
        return value if 0 <= value <= _MOST_NUMBER else 0
    most = _MOST.get(name, LISTED)
    if len(value) <= most:
        return value
    return value[:most] if isinstance(value, tuple) else dict(list(value.items())[:most])


def _is_taken(key: bytes, node_id: str, others: Iterable[Node]) -> bool:
    return any(other.id != node_id and other.description.tunnel_key == key for other in others)


def limit_hello(hello: Hello) -> Hello:
    """A node that lists too many parts of a network view receives the whole view instead."""
    return hello if len(hello.networks) <= _MAX_PARTS else msgspec.structs.replace(hello, networks={})


def is_address(said: str) -> bool:
    """Whether others may be told to send tunnelled packets there."""
    try:
        address = ipaddress.IPv4Address(said)
    except ValueError:
        return False
    return not (address.is_multicast or address.is_unspecified or address == _BROADCAST)


def status(said: TaskStatus) -> TaskStatus:
    """A task's status with bounded texts."""
    bounded = msgspec.structs.replace(
        said,
        message=text(said.message),
        message_code=line(said.message_code[:_MAX_CODE]),
        err=text(said.err),
        err_code=line(said.err_code[:_MAX_CODE]),
        ports=said.ports[:ADDRESSES],
        container=said.container and _bound_paths(said.container),
    )
    return said if bounded == said else bounded


def _bound_paths(said: ContainerStatus) -> ContainerStatus:
    if not (said.image_paths or said.anonymous_paths or said.layout):
        return said
    return msgspec.structs.replace(
        said,
        image_paths=tuple(map(line, said.image_paths[:_MAX_PATHS])),
        anonymous_paths=tuple(map(line, said.anonymous_paths[:_MAX_PATHS])),
        layout=said.layout
        and ImageLayout(
            volumes=tuple(map(line, said.layout.volumes[:_MAX_PATHS])),
            directories=tuple(map(line, said.layout.directories[:_MAX_PATHS])),
        ),
    )


def examination(said: Examination, *, by_manager: bool) -> Examination:
    """What a node found out about itself. Only managers have a state to compare."""
    troubles = tuple(
        Trouble(code=line(one.code), entry=line(one.entry), what=line(one.what), task_id=line(one.task_id))
        for one in said.troubles[:LISTED]
    )
    port = said.port
    if port is not None:
        answers = {address: line(why) for address, why in port.answers.items() if is_address(address)}
        backends = tuple(filter(is_address, port.backends))
        listeners = {address: line(text) for address, text in port.listeners.items() if address in answers}
        port = msgspec.structs.replace(
            port, holder=line(port.holder), answers=answers, backends=backends, listeners=listeners
        )
    state = line(said.state) if by_manager else ""
    return msgspec.structs.replace(said, troubles=troubles, state=state, port=port)


def pause(seconds: float) -> float:
    """For how long an agent that announces its restart may be silent."""
    return min(max(0.0, seconds), LONGEST_PAUSE_S) if math.isfinite(seconds) else 0.0


def limit_restart(seconds: float) -> float:
    """Limit the time that a node requests for a planned restart."""
    return min(max(0.0, seconds), LONGEST_RESTART_S) if math.isfinite(seconds) else 0.0


def units(message: Up) -> int:
    """What a message costs its node, as it may cause work for others."""
    match message:
        case Statuses(items):
            return len(items)
        case UsageReport(sample):
            return (
                1 + len(sample.tasks) + (len(sample.routes) + len(sample.targets) + len(sample.streaks)) // 10
            )
        case CheckReport(found):
            return DESCRIPTION_UNITS + len(found.troubles)
        case VolumeReports(reports):
            return 1 + len(reports)
        case Described() | PathsChecked():
            return DESCRIPTION_UNITS
        case Hello() | NetworksWanted():
            return HELLO_UNITS
        case _:
            return 1


class Pace:
    """How fast one node's messages are taken: ``UNITS_AT_ONCE``, and then ``UNITS_A_SECOND``."""

    def __init__(self, now: float) -> None:
        self._left = float(UNITS_AT_ONCE)
        self._at = now

    def spend(self, units: int, now: float) -> float:
        """Take so many units. Returns for how many seconds to read nothing more from this node."""
        self._left = min(float(UNITS_AT_ONCE), self._left + (now - self._at) * UNITS_A_SECOND) - units
        self._at = now
        return max(0.0, -self._left / UNITS_A_SECOND)
