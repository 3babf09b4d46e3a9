# SPDX-License-Identifier: Apache-2.0
"""Send probes to other hosts' ports, and observe those that arrive.

The observer binds no port, so it works beside a running agent and cannot get in the way of a new one. It
reads copies of packets at two points: a packet socket gets them before the host's firewall ("arrived"), and
raw sockets after it ("accepted").

A TCP probe is an ordinary connection attempt. A UDP probe is a VXLAN packet whose id is the run's token.
"""

from __future__ import annotations

import contextlib
import ctypes
import errno
import json
import os
import re
import select
import selectors
import socket
import struct
import subprocess
import threading
import time
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from .routes import is_local

CONNECT_TIMEOUT_S = 4.0  # three SYN packets
COMMAND_TIMEOUT_S = 20
UDP_REPEATS = 5
UDP_INTERVAL_S = 0.05
MAX_CONNECTIONS = 256
MAX_OBSERVATIONS = 50_000

_ETH_P_IP = 0x0800
_SO_ATTACH_FILTER = 26
_CLONE_NEWNET = 0x40000000
_SYN = 0x02
_SYN_AND_ACK = 0x12
_SENDER = re.compile(rb"swarm-probe (\d+);")
# To a locally administered address, with the EtherType for experiments.
_FRAME_HEADER = bytes.fromhex("020000000002 020000000001 88b5")


# --- observing


def start_observer(token: int, tcp_ports: list[int], lifetime_s: float) -> None:
    """Leave a process that observes probes until ``collect`` or the end of its lifetime. Raises OSError."""
    with contextlib.ExitStack() as stack:
        points = {}
        for point, family, kind, protocol in (
            ("arrived", socket.AF_PACKET, socket.SOCK_DGRAM, socket.htons(_ETH_P_IP)),
            ("accepted", socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_TCP),
            ("accepted", socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_UDP),
        ):
            sock = stack.enter_context(socket.socket(family, kind | socket.SOCK_NONBLOCK, protocol))
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 22)
            _attach_filter(sock, token, tcp_ports)
            points[sock] = point
        control = stack.enter_context(socket.socket(socket.AF_UNIX))
        control.bind(_name_control(token))
        control.listen()
        if os.fork():
            return
        try:
            os.setsid()
            os.chdir("/")
            for standard in range(3):  # SSH waits for them to be closed
                os.dup2(os.open(os.devnull, os.O_RDWR), standard)
            _observe(points, control, time.monotonic() + lifetime_s)
        finally:
            os._exit(0)


def collect(token: int) -> list[list[Any]]:
    """End the observer. Returns [point, protocol, port, source address, source port or UDP sender]."""
    with socket.socket(socket.AF_UNIX) as sock:
        sock.settimeout(COMMAND_TIMEOUT_S)
        sock.connect(_name_control(token))
        with sock.makefile("rb") as stream:
            seen: list[list[Any]] = json.load(stream)
    return seen


def _name_control(token: int) -> str:
    return f"\0swarm-probe-{token}"


def _attach_filter(sock: socket.socket, token: int, tcp_ports: list[int]) -> None:
    """Let the kernel discard all but probes, so that a busy host's traffic does not displace them."""
    count = len(tcp_ports)
    program = [  # classic BPF: operation, jump if true, jump if false, operand
        (0xB1, 0, 0, 0),  # X = length of the IP header
        (0x30, 0, 0, 9),  # A = protocol
        (0x15, 0, 2, socket.IPPROTO_UDP),
        (0x40, 0, 0, 12),  # A = VXLAN id
        (0x15, count + 6, count + 5, token << 8),
        (0x15, 0, count + 4, socket.IPPROTO_TCP),
        (0x50, 0, 0, 13),  # A = flags
        (0x54, 0, 0, _SYN_AND_ACK),
        (0x15, 0, count + 1, _SYN),
        (0x48, 0, 0, 2),  # A = destination port
        *((0x15, count - index, 0, port) for index, port in enumerate(tcp_ports)),
        (0x06, 0, 0, 0),  # discard
        (0x06, 0, 0, 256),  # keep so many bytes
    ]
    code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *step) for step in program))
    sock.setsockopt(
        socket.SOL_SOCKET, _SO_ATTACH_FILTER, struct.pack("HP", len(program), ctypes.addressof(code))
    )


def _observe(points: dict[socket.socket, str], control: socket.socket, deadline: float) -> None:
    seen: set[tuple[Any, ...]] = set()
    while (left := deadline - time.monotonic()) > 0 and len(seen) < MAX_OBSERVATIONS:
        ready = select.select([*points, control], [], [], left)[0]
        if ready == [control]:  # no packet is waiting
            with control.accept()[0] as client:
                credentials = client.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12)
                if struct.unpack("iII", credentials)[1] == os.geteuid():
                    client.settimeout(COMMAND_TIMEOUT_S)
                    client.sendall(json.dumps(sorted(seen)).encode())
                    return
        for sock in points.keys() & ready:
            with contextlib.suppress(BlockingIOError, struct.error):
                if probe := _parse_packet(sock.recv(256)):
                    seen.add((points[sock], *probe))


def _parse_packet(packet: bytes) -> tuple[str, int, str, int] | None:
    first, protocol, address = struct.unpack_from("!B8xB2x4s", packet)
    source_port, port = struct.unpack_from("!HH", packet, (first & 0xF) * 4)
    if protocol == socket.IPPROTO_TCP:
        return "tcp", port, socket.inet_ntoa(address), source_port
    sender = _SENDER.search(packet)
    return ("udp", port, socket.inet_ntoa(address), int(sender[1])) if sender else None


# --- sending


def send(token: int, sender: int, source: str, probes: list[dict[str, Any]]) -> list[dict[str, Any]]:
    """Send probes, each with ``address``, ``protocol``, ``port`` and ``tunnel``, and return the results.

    ``source`` is this host's data address. A probe that could not be made gets an ``error``.
    """
    probes = [dict(probe) for probe in probes]
    frame = _FRAME_HEADER + f"swarm-probe {sender};".encode().ljust(46)
    source = source if is_local(source) else "0.0.0.0"
    udp = [probe for probe in probes if probe["protocol"] == "udp"]
    if tunnelled := [probe for probe in udp if probe["tunnel"]]:
        try:
            _send_through_tunnel(token, frame, source, tunnelled)
        except (OSError, subprocess.SubprocessError) as error:
            for probe in tunnelled:
                probe["error"] = str(error)
    datagram = struct.pack("!II", 0x08000000, token << 8) + frame
    _send_datagrams(datagram, source, [probe for probe in udp if not probe["tunnel"]])
    tcp = [probe for probe in probes if probe["protocol"] == "tcp"]
    for first in range(0, len(tcp), MAX_CONNECTIONS):
        _connect(tcp[first : first + MAX_CONNECTIONS])
    return probes


def _send_datagrams(datagram: bytes, source: str, probes: list[dict[str, Any]]) -> None:
    for _repeat in range(UDP_REPEATS):
        for probe in probes:
            # A socket of its own, because packets that wait for ARP would fill a shared one.
            with socket.socket(socket.AF_INET, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK) as sock:
                sock.bind((source, 0))
                with contextlib.suppress(OSError):  # no route, or dropped by this host: it does not arrive
                    sock.sendto(datagram, (probe["address"], probe["port"]))
        time.sleep(UDP_INTERVAL_S)


def _send_through_tunnel(token: int, frame: bytes, source: str, probes: list[dict[str, Any]]) -> None:
    """A member lets only the kernel send to the VXLAN port, so use a device in a temporary namespace."""
    with ThreadPoolExecutor(1) as namespace:  # the namespace and its device end with this thread
        thread = namespace.submit(_unshare_network).result()
        device = f"probe netns {thread} type vxlan id {token} local {source} dstport {probes[0]['port']}"
        _run_batch("ip", [f"link add {device} nolearning"])
        remotes = [f"fdb append 00:00:00:00:00:00 dev probe dst {probe['address']}" for probe in probes]
        namespace.submit(_send_frames, frame, remotes).result()


def _unshare_network() -> int:
    if ctypes.CDLL(None, use_errno=True).unshare(_CLONE_NEWNET):
        raise OSError(ctypes.get_errno(), "cannot create a network namespace")
    return threading.get_native_id()


def _send_frames(frame: bytes, remotes: list[str]) -> None:
    _run_batch("bridge", remotes)
    _run_batch("ip", ["link set probe up"])
    with socket.socket(socket.AF_PACKET, socket.SOCK_RAW) as sock:
        sock.settimeout(COMMAND_TIMEOUT_S)
        for _repeat in range(UDP_REPEATS):
            sock.sendto(frame, ("probe", 0))
            time.sleep(UDP_INTERVAL_S)


def _run_batch(program: str, lines: Iterable[str]) -> None:
    done = subprocess.run(  # pylint: disable=ansible-bad-function
        [program, "-batch", "-"],
        input="".join(f"{line}\n" for line in lines),
        capture_output=True,
        text=True,
        timeout=COMMAND_TIMEOUT_S,
        check=False,
    )
    if done.returncode:
        raise OSError(f"{program} failed: {' '.join(done.stderr.split())}")


def _connect(probes: list[dict[str, Any]]) -> None:
    """Add ``source``, ``source_port`` and ``response``: connected, refused or none."""
    responses = {0: "connected", errno.ECONNREFUSED: "refused"}
    with contextlib.ExitStack() as stack:
        selector = stack.enter_context(selectors.DefaultSelector())
        for probe in probes:
            sock = stack.enter_context(socket.socket(type=socket.SOCK_STREAM | socket.SOCK_NONBLOCK))
            sock.bind(("0.0.0.0", 0))  # keeps the port known after a refusal
            code = sock.connect_ex((probe["address"], probe["port"]))
            probe["source"], probe["source_port"] = sock.getsockname()
            probe["response"] = responses.get(code, "none")
            if code == errno.EINPROGRESS:
                selector.register(sock, selectors.EVENT_WRITE, (sock, probe))
        deadline = time.monotonic() + CONNECT_TIMEOUT_S
        while selector.get_map() and (left := deadline - time.monotonic()) > 0:
            for key, _events in selector.select(left):
                sock, probe = key.data
                probe["response"] = responses.get(sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR), "none")
                selector.unregister(sock)
