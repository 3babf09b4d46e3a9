"""Sets up WireGuard devices: the kernel's by generic netlink, those of ``wireguard-go`` by the text protocol of its socket.

Owns both formats, and what to send so that a device becomes what it should be (pure: :func:`update`). ``encryption`` decides where the device is and
who its peers are. See linux/wireguard.h, and https://www.wireguard.com/xplatform/ for the text protocol.
"""

from __future__ import annotations

import errno
import functools
import socket
import struct
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Final, NamedTuple, Protocol

from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey
from msgspec import Struct

from swarm_agent.core.network.kernel.netlink import Netlink
from swarm_agent.core.network.kernel.netlink_format import (
    Message,
    attribute,
    attributes,
    items,
    name_bytes,
    nested,
    u32,
)
from swarm_agent.core.network.model.plan import WireGuardPeer

KEEPALIVE_S: Final = 25
"""How often an idle peer is sent a packet. It keeps firewalls open on the way, and makes either end begin the handshake as soon as it knows the other."""
SOCKETS: Final = Path("/run/wireguard")

NETLINK_GENERIC: Final = 16
_GENL_ID_CTRL, _CTRL_CMD_GETFAMILY, _CTRL_ATTR_FAMILY_ID, _CTRL_ATTR_FAMILY_NAME = 0x10, 3, 1, 2
_FAMILY, _VERSION = "wireguard", 1
_GET_DEVICE, _SET_DEVICE = 0, 1
_IFNAME, _PRIVATE_KEY, _PUBLIC_KEY, _LISTEN_PORT, _PEERS = 2, 3, 4, 6, 8
_PEER_KEY, _PEER_FLAGS, _ENDPOINT, _KEEPALIVE, _HANDSHAKE, _ALLOWED_IPS = 1, 3, 4, 5, 6, 9
_REMOVE_ME, _REPLACE_ALLOWED_IPS = 1, 2
_IP_FAMILY, _IP_ADDRESS, _IP_MASK = 1, 2, 3
_PEERS_AT_ONCE: Final = 100  # a list of attributes has at most 64 KiB


class Device(Struct, frozen=True):
    """A device as it is. ``peers`` by public key, ``heard`` likewise: when the last handshake was, seconds since the epoch; 0: never."""

    public_key: bytes
    port: int
    peers: dict[bytes, WireGuardPeer]
    heard: dict[bytes, int]


class DeviceChange(Struct, frozen=True):
    """What to tell a device; what is None or empty stays as it is."""

    private_key: bytes | None = None
    port: int | None = None
    add: dict[bytes, WireGuardPeer] = {}
    remove: tuple[bytes, ...] = ()


def update(
    have: Device, private_key: bytes | None, port: int, peers: dict[bytes, WireGuardPeer], *, following: bool
) -> DeviceChange | None:
    """What makes a device have this key (None: its own), port and these peers; None if it is so already.

    ``following``: leave a peer that was heard the endpoint it was heard from. A host with several addresses may send from another one than the swarm
    knows, and WireGuard answers there.
    """

    def is_right(key: bytes, peer: WireGuardPeer) -> bool:
        known = have.peers.get(key)
        if known is None or known == peer:
            return known is not None
        return following and known.address == peer.address and have.heard[key] > 0

    changed = DeviceChange(
        private_key=None
        if private_key is None or have.public_key == public_key(private_key)
        else private_key,
        port=port if have.port != port else None,
        add={key: peer for key, peer in peers.items() if not is_right(key, peer)},
        remove=tuple(sorted(key for key in have.peers if key not in peers)),
    )
    return changed if changed != DeviceChange() else None


@functools.lru_cache(maxsize=8)
def public_key(private_key: bytes) -> bytes:
    raw = serialization.Encoding.Raw, serialization.PublicFormat.Raw
    return X25519PrivateKey.from_private_bytes(private_key).public_key().public_bytes(*raw)


class Control(Protocol):
    """A way to read and change one device."""

    def read(self) -> Device: ...
    def write(self, changed: DeviceChange) -> None: ...


# --- the kernel's


@functools.cache
def kernel_has_it() -> bool:
    """Whether the kernel has WireGuard; asking loads its module."""
    try:
        with Netlink(NETLINK_GENERIC) as generic:
            _family(generic)
    except OSError:
        return False
    return True


def _family(generic: Netlink) -> int:
    body = struct.pack("=BBH", _CTRL_CMD_GETFAMILY, 1, 0) + attribute(
        _CTRL_ATTR_FAMILY_NAME, name_bytes(_FAMILY)
    )
    kind, answer = generic.ask(_GENL_ID_CTRL, body)
    if kind != _GENL_ID_CTRL:
        raise OSError(errno.EOPNOTSUPP, "this host's kernel has no WireGuard")
    return int(struct.unpack("=H", attributes(answer[4:])[_CTRL_ATTR_FAMILY_ID])[0])


class KernelControl:
    """Must be made, and used, in the device's namespace."""

    def __init__(self, name: str) -> None:
        self._name = name

    def read(self) -> Device:
        with Netlink(NETLINK_GENERIC) as generic:
            return read_device(generic.dump(_family(generic), _request(_GET_DEVICE, self._name)))

    def write(self, changed: DeviceChange) -> None:
        with Netlink(NETLINK_GENERIC) as generic:
            family = _family(generic)
            generic.do(
                *(
                    Message(family, 0, body, "set up", f"WireGuard device {self._name}")
                    for body in set_requests(self._name, changed)
                )
            )


def _request(command: int, name: str) -> bytes:
    return struct.pack("=BBH", command, _VERSION, 0) + attribute(_IFNAME, name_bytes(name))


def set_requests(name: str, changed: DeviceChange) -> Iterator[bytes]:
    """The bodies of the messages that make this change."""
    head = _request(_SET_DEVICE, name)
    if changed.private_key is not None:
        head += attribute(_PRIVATE_KEY, changed.private_key)
    if changed.port is not None:
        head += attribute(_LISTEN_PORT, struct.pack("=H", changed.port))
    peers = [_removed(key) for key in changed.remove]
    peers += [_added(key, peer) for key, peer in changed.add.items()]
    for start in range(0, max(1, len(peers)), _PEERS_AT_ONCE):
        some = peers[start : start + _PEERS_AT_ONCE]
        yield head + (nested(_PEERS, *some) if some else b"")
        head = _request(_SET_DEVICE, name)


def _removed(key: bytes) -> bytes:
    return nested(0, attribute(_PEER_KEY, key), attribute(_PEER_FLAGS, u32(_REMOVE_ME)))


def _added(key: bytes, peer: WireGuardPeer) -> bytes:
    allowed = nested(
        0,
        attribute(_IP_FAMILY, struct.pack("=H", socket.AF_INET)),
        attribute(_IP_ADDRESS, socket.inet_aton(peer.address)),
        attribute(_IP_MASK, b"\x20"),
    )
    return nested(
        0,
        attribute(_PEER_KEY, key),
        attribute(_PEER_FLAGS, u32(_REPLACE_ALLOWED_IPS)),
        attribute(_ENDPOINT, _sockaddr(peer)),
        attribute(_KEEPALIVE, struct.pack("=H", KEEPALIVE_S)),
        nested(_ALLOWED_IPS, allowed),
    )


def _sockaddr(peer: WireGuardPeer) -> bytes:
    return (
        struct.pack("=H", socket.AF_INET)
        + struct.pack("!H", peer.port)
        + socket.inet_aton(peer.endpoint)
        + bytes(8)
    )


def read_device(answers: Iterable[bytes]) -> Device:
    """The device that the kernel describes. A peer with many addresses may come in several pieces; ours have one."""
    own, port = bytes(32), 0
    peers: dict[bytes, WireGuardPeer] = {}
    heard: dict[bytes, int] = {}
    for answer in answers:
        parts = attributes(answer[4:])
        own = parts.get(_PUBLIC_KEY, own)
        port = struct.unpack("=H", parts[_LISTEN_PORT])[0] if _LISTEN_PORT in parts else port
        for item in items(parts.get(_PEERS, b"")):
            peer = attributes(item)
            key = peer[_PEER_KEY]
            end = peer.get(_ENDPOINT, b"")
            allowed = [attributes(one) for one in items(peer.get(_ALLOWED_IPS, b""))]
            address = next((socket.inet_ntoa(one[_IP_ADDRESS]) for one in allowed if _is_host(one)), "")
            endpoint = socket.inet_ntoa(end[4:8]) if len(end) == 16 else ""
            peers[key] = WireGuardPeer(endpoint, int.from_bytes(end[2:4], "big"), address)
            heard[key] = struct.unpack_from("=q", peer.get(_HANDSHAKE, bytes(8)))[0]
    return Device(own, port, peers, heard)


def _is_host(allowed: dict[int, bytes]) -> bool:
    return len(allowed.get(_IP_ADDRESS, b"")) == 4 and allowed.get(_IP_MASK) == b"\x20"


# --- that of wireguard-go


class UserspaceControl:
    """Its socket is in the file system, so it does not matter in which namespace the device is."""

    def __init__(self, name: str, folder: Path = SOCKETS) -> None:
        self._path = folder / f"{name}.sock"

    def read(self) -> Device:
        return parse_device(self._ask("get=1\n\n"))

    def write(self, changed: DeviceChange) -> None:
        self._ask(set_text(changed))

    def answers(self) -> bool:
        """Whether the program runs."""
        try:
            self.read()
        except OSError:
            return False
        return True

    def _ask(self, text: str) -> str:
        with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM | socket.SOCK_CLOEXEC) as program:
            program.settimeout(10)
            program.connect(str(self._path))
            program.sendall(text.encode())
            answer = b""
            while not answer.endswith(b"\n\n"):
                more = program.recv(1 << 16)
                if not more:
                    raise OSError(f"wireguard-go exited during a request to {self._path}")
                answer += more
        found = answer.decode()
        error = found.rstrip("\n").rpartition("errno=")[2]
        if error != "0":
            raise OSError(abs(int(error)), "wireguard-go refused the settings of its device")
        return found


def set_text(changed: DeviceChange) -> str:
    """The request that makes this change."""
    lines = ["set=1"]
    if changed.private_key is not None:
        lines.append(f"private_key={changed.private_key.hex()}")
    if changed.port is not None:
        lines.append(f"listen_port={changed.port}")
    for key in changed.remove:
        lines += [f"public_key={key.hex()}", "remove=true"]
    for key, peer in changed.add.items():
        lines += [
            f"public_key={key.hex()}",
            f"endpoint={peer.endpoint}:{peer.port}",
            f"persistent_keepalive_interval={KEEPALIVE_S}",
            "replace_allowed_ips=true",
            f"allowed_ip={peer.address}/32",
        ]
    return "\n".join(lines) + "\n\n"


class _Seen(NamedTuple):
    """A peer, as its lines are read."""

    key: bytes
    lines: dict[str, str]


def parse_device(text: str) -> Device:
    """The device that wireguard-go describes."""
    own: dict[str, str] = {}
    seen: list[_Seen] = []
    for line in text.split("\n"):
        name, _, value = line.partition("=")
        if name == "public_key":
            seen.append(_Seen(bytes.fromhex(value), {}))
        elif name == "private_key":
            own[name] = value
        else:
            (seen[-1].lines if seen else own)[name] = value
    private = bytes.fromhex(own.get("private_key", ""))
    return Device(
        public_key=public_key(private) if any(private) else bytes(32),
        port=int(own.get("listen_port", "0")),
        peers={peer.key: _peer(peer.lines) for peer in seen},
        heard={peer.key: int(peer.lines.get("last_handshake_time_sec", "0")) for peer in seen},
    )


def _peer(lines: dict[str, str]) -> WireGuardPeer:
    endpoint, _, port = lines.get("endpoint", ":0").rpartition(":")
    return WireGuardPeer(endpoint, int(port), lines.get("allowed_ip", "").removesuffix("/32"))
