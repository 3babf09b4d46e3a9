"""The wire format of rtnetlink, as far as this project speaks it: message kinds, attributes, and what links, routes and rules look like. Pure; standard
library only, because netd uses it too."""

from __future__ import annotations

import errno
import socket
import struct
from dataclasses import dataclass
from typing import Final

AF_BRIDGE: Final = 7
NETLINK_ROUTE: Final = 0
NETLINK_SOCK_DIAG: Final = 4
NETLINK_NETFILTER: Final = 12

RTM_NEWLINK, RTM_DELLINK, RTM_GETLINK, RTM_SETLINK = 16, 17, 18, 19
RTM_NEWADDR, RTM_DELADDR, RTM_GETADDR = 20, 21, 22
RTM_NEWROUTE, RTM_DELROUTE, RTM_GETROUTE = 24, 25, 26
RTM_NEWNEIGH, RTM_DELNEIGH, RTM_GETNEIGH = 28, 29, 30
RTM_NEWRULE, RTM_DELRULE, RTM_GETRULE = 32, 33, 34

RTM_NEWNSID, RTM_GETNSID = 88, 90
NETNSA_NSID, NETNSA_FD = 1, 3

NLM_F_REQUEST, NLM_F_ACK, NLM_F_DUMP = 0x1, 0x4, 0x300
NLM_F_REPLACE, NLM_F_EXCL, NLM_F_CREATE = 0x100, 0x200, 0x400
NLMSG_ERROR, NLMSG_DONE = 2, 3
NLA_F_NESTED, NLA_TYPE_MASK = 0x8000, 0x3FFF

IFLA_ADDRESS, IFLA_IFNAME, IFLA_MTU, IFLA_LINK, IFLA_MASTER, IFLA_PROTINFO = 1, 3, 4, 5, 10, 12
IFLA_LINKINFO, IFLA_NET_NS_FD, IFLA_CARRIER, IFLA_LINK_NETNSID = 18, 28, 33, 37
IFLA_INFO_KIND, IFLA_INFO_DATA, IFLA_INFO_SLAVE_DATA = 1, 2, 5
VETH_INFO_PEER = 1
IFLA_VXLAN_ID, IFLA_VXLAN_LOCAL, IFLA_VXLAN_LEARNING, IFLA_VXLAN_PROXY, IFLA_VXLAN_PORT = 1, 4, 7, 11, 15
IFLA_BRPORT_MODE, IFLA_BRPORT_LEARNING, IFLA_BRPORT_ISOLATED, IFLA_BRPORT_LOCKED = 4, 8, 33, 39
IFLA_GROUP = 27
IFF_UP = 1

IFA_ADDRESS, IFA_LOCAL = 1, 2
IFA_F_NODAD = 0x02
RTA_DST, RTA_OIF, RTA_GATEWAY, RTA_PREFSRC, RTA_TABLE = 1, 4, 5, 7, 15
RTNH_F_ONLINK = 4
RT_SCOPE_UNIVERSE, RT_SCOPE_LINK = 0, 253
RTN_UNICAST, RTN_LOCAL = 1, 2
NDA_DST, NDA_LLADDR = 1, 2
NTF_SELF, NTF_MASTER, NTF_STICKY = 0x02, 0x04, 0x40
NUD_NOARP, NUD_PERMANENT = 0x40, 0x80
FRA_PRIORITY, FRA_FWMARK, FRA_TABLE, FRA_FWMASK, FRA_PROTOCOL = 6, 10, 15, 16, 21
FR_ACT_TO_TBL = 1

PROTOCOL: Final = 83
"""The routing protocol number of our routes and rules, which distinguishes them from all others."""

MAIN_TABLE: Final = 254
LOCAL_TABLE: Final = 255


class NetlinkError(OSError):
    """The kernel refused a message. ``errno`` is its reason; the text describes the request."""

    def __init__(self, code: int, what: str) -> None:
        super().__init__(code, f"{what}: {errno.errorcode.get(code, code)}")


@dataclass(frozen=True, slots=True)
class Message:
    """One request: ``act`` and ``entry`` describe it in error texts, such as "add" and "route 10.0.0.0/8 on eth0".

    ``ignore``: errnos which mean that there was nothing to do; ``on``: the links that the entry needs; ``revives``: links that the request makes or
    brings up: whatever needs them was gone, too; ``was``: in what the link differed from what it is set to.
    """

    kind: int
    flags: int
    body: bytes
    act: str
    entry: str
    ignore: tuple[int, ...] = ()
    on: tuple[str, ...] = ()
    revives: tuple[str, ...] = ()
    was: str = ""

    @property
    def what(self) -> str:
        return f"{self.act} {self.entry}"


@dataclass(frozen=True, slots=True)
class Link:
    """A link as reported by the kernel. Those from ``vni`` to ``lower`` apply to VXLAN links only."""

    index: int
    name: str
    up: bool
    mtu: int
    mac: str
    master: int
    carrier: bool
    kind: str
    vni: int = 0
    local: str = ""
    port: int = 0
    lower: int = -1  # id, in this namespace, of the one through which its packets leave; -1: this one
    peer: int = 0  # of a veth link: the index of its other end, in its own namespace
    locked: bool = False  # of a bridge port: it accepts only the MACs that are bound to it
    group: int = 0


@dataclass(frozen=True, slots=True)
class Route:
    """One unicast route of IPv4 or IPv6. An empty ``gateway`` means that the destination is on the link; ``local``: that it is this host."""

    destination: str  # with its prefix length
    device: str
    gateway: str = ""
    source: str = ""
    onlink: bool = False
    table: int = MAIN_TABLE
    local: bool = False


@dataclass(frozen=True, slots=True)
class RoutingRule:
    """A routing rule: packets with mark ``mark`` are routed by table ``table``."""

    priority: int
    mark: int
    table: int
    ipv6: bool = False


def attribute(kind: int, data: bytes) -> bytes:
    return struct.pack("=HH", 4 + len(data), kind) + data + b"\0" * (-len(data) % 4)


def nested(kind: int, *parts: bytes) -> bytes:
    return attribute(kind | NLA_F_NESTED, b"".join(parts))


def attributes(data: bytes) -> dict[int, bytes]:
    """Attributes of a message by type. The last one of a type wins; a truncated tail is ignored."""
    found: dict[int, bytes] = {}
    at = 0
    while at + 4 <= len(data):
        length, kind = struct.unpack_from("=HH", data, at)
        if length < 4 or at + length > len(data):
            break
        found[kind & NLA_TYPE_MASK] = data[at + 4 : at + length]
        at += (length + 3) & ~3
    return found


def compute_checksum(data: bytes) -> int:
    """Return the Internet checksum (RFC 1071) of an even number of bytes."""
    total: int = sum(struct.unpack(f"!{len(data) // 2}H", data))
    total = (total >> 16) + (total & 0xFFFF)
    return ~(total + (total >> 16)) & 0xFFFF


def items(data: bytes) -> list[bytes]:
    """The contents of the attributes of a list, in order."""
    found, at = [], 0
    while at + 4 <= len(data):
        (length,) = struct.unpack_from("=H", data, at)
        if length < 4 or at + length > len(data):
            break
        found.append(data[at + 4 : at + length])
        at += (length + 3) & ~3
    return found


def mac_of(address: str) -> str:
    """The MAC address of our endpoint with this IPv4 address. Because it can be computed, other hosts need no ARP."""
    return "02:42:" + ":".join(f"{part:02x}" for part in socket.inet_aton(address))


def derive_link_local(mac: str) -> str:
    """The IPv6 link-local address that the kernel gives a link with this MAC (EUI-64), with its prefix."""
    raw = mac_bytes(mac)
    return address_of(bytes([0xFE, 0x80, *[0] * 6, raw[0] ^ 2, *raw[1:3], 0xFF, 0xFE, *raw[3:]])) + "/64"


def mac_bytes(text: str) -> bytes:
    return bytes.fromhex(text.replace(":", ""))


def text_of(data: bytes) -> str:
    return data.split(b"\0", 1)[0].decode()


def name_bytes(text: str) -> bytes:
    return text.encode() + b"\0"


def u32(value: int) -> bytes:
    return struct.pack("=I", value)


def ifinfo(index: int = 0, flags: int = 0, change: int = 0, family: int = 0) -> bytes:
    return struct.pack("=BxHiII", family, 0, index, flags, change)


def family_of(address: str) -> int:
    return socket.AF_INET6 if ":" in address else socket.AF_INET


def pack_ip(address: str) -> bytes:
    return socket.inet_pton(family_of(address), address)


def address_of(data: bytes) -> str:
    return socket.inet_ntop(socket.AF_INET if len(data) == 4 else socket.AF_INET6, data)


def split_prefix(prefix: str) -> tuple[bytes, int]:
    address, _, length = prefix.partition("/")
    packed = pack_ip(address)
    return packed, int(length or 8 * len(packed))


def read_link_name(data: bytes) -> str:
    """Decode only the name of a link, which the kernel sends as the first of about forty attributes."""
    name = attributes(data[16:36]).get(IFLA_IFNAME) or attributes(data[16:]).get(IFLA_IFNAME, b"")
    return name.rstrip(b"\0").decode(errors="replace")


def read_link(data: bytes) -> Link:
    _, _, index, flags, _ = struct.unpack_from("=BxHiII", data)
    parts = attributes(data[16:])
    info = attributes(parts.get(IFLA_LINKINFO, b""))
    kind = text_of(info.get(IFLA_INFO_KIND, b""))
    vxlan = attributes(info.get(IFLA_INFO_DATA, b"")) if kind == "vxlan" else {}
    local = vxlan.get(IFLA_VXLAN_LOCAL, b"")
    return Link(
        index=index,
        name=text_of(parts.get(IFLA_IFNAME, b"")),
        up=bool(flags & IFF_UP),
        mtu=struct.unpack("=I", parts.get(IFLA_MTU, b"\0" * 4))[0],
        mac=parts.get(IFLA_ADDRESS, b"").hex(":"),
        master=struct.unpack("=I", parts.get(IFLA_MASTER, b"\0" * 4))[0],
        carrier=parts.get(IFLA_CARRIER, b"\0") == b"\1",
        kind=kind,
        vni=struct.unpack("=I", vxlan.get(IFLA_VXLAN_ID, b"\0" * 4))[0],
        local=socket.inet_ntoa(local) if local else "",
        port=struct.unpack("!H", vxlan.get(IFLA_VXLAN_PORT, b"\0\0"))[0],
        lower=struct.unpack("=i", parts.get(IFLA_LINK_NETNSID, b"\xff" * 4))[0],
        peer=struct.unpack("=I", parts.get(IFLA_LINK, b"\0" * 4))[0],
        locked=attributes(info.get(IFLA_INFO_SLAVE_DATA, b"")).get(IFLA_BRPORT_LOCKED) == b"\1",
        group=struct.unpack("=I", parts.get(IFLA_GROUP, b"\0" * 4))[0],
    )
