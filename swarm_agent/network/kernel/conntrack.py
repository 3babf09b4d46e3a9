"""The kernel's connection tracking: deleting flows through ctnetlink, and timeouts. Blocks."""

from __future__ import annotations

import contextlib
import errno
import logging
import socket
import struct
import time
from collections.abc import Iterator, Sequence
from functools import cache
from pathlib import Path

from swarm_agent.network.kernel import namespaces
from swarm_agent.network.kernel.namespace_handles import NamespaceHandles
from swarm_agent.network.kernel.netlink import Netlink
from swarm_agent.network.kernel.netlink_format import Message, attribute, attributes, nested
from swarm_agent.network.kernel.watch import NETLINK_NETFILTER
from swarm_agent.network.model.changes import Cut
from swarm_agent.network.model.contract import NODE_NETNS
from swarm_agent.network.model.flows import (
    FlowFilter,
    TrackedFlow,
    match_cuts,
    match_draining_ports,
    match_draining_vips,
    match_stale_ports,
    match_stale_vips,
)
from swarm_agent.network.model.plan import Plan
from swarm_agent.objects.ipv6 import NODE_SUBNETS6, Subnets6, ipv4_on

log = logging.getLogger(__name__)

_GET, _DELETE = 0x101, 0x102
_CTA_TUPLE_ORIG, _CTA_ID, _CTA_ZONE = 1, 12, 18
_CTA_PROTOINFO, _CTA_PROTOINFO_TCP, _CTA_PROTOINFO_TCP_STATE = 4, 1, 1
_CTA_STATUS, _IPS_SEEN_REPLY = 3, 2
_TCP_OPEN = range(2, 6)  # SYN_RECV, ESTABLISHED, FIN_WAIT and CLOSE_WAIT
_PROTOCOLS = {6: "tcp", 17: "udp", 132: "sctp"}
# A tuple attribute without its headers: source, destination, protocol, source port, destination port.
# A busy host has too many entries to parse each nested attribute.
_TUPLES = {
    socket.AF_INET: struct.Struct("!12x4s4x4s8xB7xH6xH"),
    socket.AF_INET6: struct.Struct("!12x16s4x16s8xB7xH6xH"),
}
_SNMP, _SNMP6 = Path("/proc/thread-self/net/snmp"), Path("/proc/thread-self/net/snmp6")
_MISSED = {b"NoPorts", b"ForwDatagrams", b"Udp6NoPorts", b"Ip6OutForwDatagrams"}
_UDP_FLOW_S = 300  # longer than a neighbour entry and an idle flow last together
_CLOSE_WAIT = Path("/proc/sys/net/netfilter/nf_conntrack_tcp_timeout_close_wait")
_KERNEL_CLOSE_WAIT_S, CLOSE_WAIT_S = 60, 3600


def adopt(old: Plan, new: Plan) -> None:
    """Take over the namespaces that ``old`` does not describe, as after a restart of the agent."""
    if old.node is None and new.node is not None:
        _extend_half_closed_timeout(None)
        _extend_half_closed_timeout(NODE_NETNS)
        subnets6 = NODE_SUBNETS6 if new.node.ipv6 is not None else ()
        _delete(None, match_stale_ports(new.node, new.ports), subnets6)
    for network_id, overlay in new.overlays.items():
        if old.node is None or network_id not in old.overlays:
            _extend_half_closed_timeout(overlay.netns)
            _delete(overlay.netns, match_stale_vips(overlay), overlay.subnets6)


def _extend_half_closed_timeout(netns: str | None) -> None:
    """Keep the NAT of a half-closed connection until its response arrives. An administrator's value stays."""
    try:
        with _enter(netns):
            if int(_CLOSE_WAIT.read_text()) == _KERNEL_CLOSE_WAIT_S:
                _CLOSE_WAIT.write_text(str(CLOSE_WAIT_S))
    except OSError as error:
        log.warning(f"cannot extend the timeout of half-closed connections: {error}")


def cut(netns: str | None, cuts: Sequence[Cut], subnets6: Subnets6) -> None:
    if cuts and not _is_empty(netns):
        _delete(netns, match_cuts(cuts), subnets6)


def delete_unanswered(plan: Plan) -> None:
    """Delete connection attempts to former backends, so that their retransmissions reach a current one."""
    if plan.node is not None and plan.ports:
        subnets6 = NODE_SUBNETS6 if plan.node.ipv6 is not None else ()
        _delete(None, match_draining_ports(plan.ports), subnets6, only_unanswered=True)
    for overlay in plan.overlays.values():
        if overlay.vips and not _is_empty(overlay.netns):
            _delete(overlay.netns, match_draining_vips(overlay), overlay.subnets6, only_unanswered=True)


def _is_answered(entry: bytes) -> bool:
    return bool(int.from_bytes(attributes(entry[4:])[_CTA_STATUS], "big") & _IPS_SEEN_REPLY)


def list_open() -> list[TrackedFlow]:
    """Return the host's TCP connections that can still carry data. Errors are logged."""
    try:
        with Netlink(NETLINK_NETFILTER) as kernel:
            flows = (found for family in _TUPLES for found in _list_flows(kernel, family, NODE_SUBNETS6))
            return [flow for flow, entry in flows if flow.protocol == "tcp" and _is_open(entry)]
    except OSError as error:
        log.warning(f"cannot list open connections (needs nf_conntrack_netlink): {error}")
        return []


def _is_open(entry: bytes) -> bool:
    value = entry[4:]
    for kind in (_CTA_PROTOINFO, _CTA_PROTOINFO_TCP, _CTA_PROTOINFO_TCP_STATE):
        value = attributes(value).get(kind, b"")
    return bool(value) and value[0] in _TCP_OPEN


def _delete(
    netns: str | None, matches: FlowFilter, subnets6: Subnets6, *, only_unanswered: bool = False
) -> None:
    """Delete matching flows in one pass over a namespace's table (None: the host's). Errors are logged."""
    try:
        with _enter(netns), Netlink(NETLINK_NETFILTER) as kernel:
            for family in _TUPLES if subnets6 else (socket.AF_INET,):
                found = (entry for flow, entry in _list_flows(kernel, family, subnets6) if matches(flow))
                kernel.do(*(_build_deletion(e) for e in found if not (only_unanswered and _is_answered(e))))
    except OSError as error:
        log.warning(f"cannot delete connections to stopped tasks (needs nf_conntrack_netlink): {error}")


def cut_overlay(space: NamespaceHandles, cuts: Sequence[Cut], subnets6: Subnets6) -> None:
    """Like ``cut``. A first backend needs no pass unless datagrams may have missed their virtual IP."""
    now = time.monotonic()
    if any(one.backend for one in cuts):
        space.backend_left_at = now  # its address may become a virtual IP while flows to it remain
    if cuts and (now - space.backend_left_at < _UDP_FLOW_S or _has_missed_datagrams(space.name, subnets6)):
        cut(space.name, cuts, subnets6)


def _has_missed_datagrams(netns: str | None, subnets6: Subnets6) -> bool:
    """An overlay's namespace refuses or routes the datagrams for a virtual IP that no rule translates."""
    try:
        with _enter(netns):
            rows = [line.split() for line in _SNMP.read_bytes().splitlines()]
            words = _SNMP6.read_bytes().split() if subnets6 else []
    except OSError:
        return True
    tables = [*zip(rows[::2], rows[1::2], strict=False), (words[::2], words[1::2])]
    return any(name in _MISSED and n != b"0" for table in tables for name, n in zip(*table, strict=False))


def _is_empty(netns: str | None) -> bool:
    """Listing even no flows takes milliseconds, because the kernel walks one table for all namespaces."""
    with contextlib.suppress(OSError), _enter(netns):
        return namespaces.read_sysctl("net/netfilter/nf_conntrack_count") == "0"
    return False


def _enter(netns: str | None) -> contextlib.AbstractContextManager[None]:
    return contextlib.nullcontext() if netns is None else namespaces.entered(netns)


def _list_flows(
    kernel: Netlink, family: socket.AddressFamily, subnets6: Subnets6
) -> Iterator[tuple[TrackedFlow, bytes]]:
    @cache
    def decode(packed: bytes) -> str:
        address = socket.inet_ntop(family, packed)
        return address if family == socket.AF_INET else ipv4_on(subnets6, address) or address

    unpack = _TUPLES[family].unpack_from
    for entry in kernel.dump(_GET, struct.pack("B3x", family)):
        source, destination, protocol, _, port = unpack(entry, 4)
        if protocol not in _PROTOCOLS:
            continue
        (length,) = struct.unpack_from("=H", entry, 4)
        backend, client, _, backend_port, _ = unpack(entry, 4 + length)
        if backend == destination and client != source:
            continue  # masqueraded egress: the destination port is another machine's
        translated = decode(backend) if backend != destination else ""
        yield TrackedFlow(_PROTOCOLS[protocol], decode(destination), port, translated, backend_port), entry


def _build_deletion(entry: bytes) -> Message:
    found = attributes(entry[4:])
    body = entry[:4] + nested(_CTA_TUPLE_ORIG, found[_CTA_TUPLE_ORIG])
    body += b"".join(attribute(kind, found[kind]) for kind in (_CTA_ID, _CTA_ZONE) if kind in found)
    return Message(_DELETE, 0, body, "delete", "tracked connection", ignore=(errno.ENOENT,))
