"""Measures one path, run inside some namespace; prints one number.

wire.py sink PORT                  serves the three below until it is killed; says "ready"
wire.py stream HOST PORT SECONDS   Gbit/s over one TCP connection, as counted by the receiver
wire.py connect HOST PORT SECONDS  TCP connections opened, greeted and closed per second
wire.py ping HOST PORT SECONDS     median round trip of one byte over a connection, in microseconds
wire.py dns SERVER NAME SECONDS    answers per second, with 64 questions under way
"""

from __future__ import annotations

import socket
import statistics
import struct
import sys
import threading
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))  # it runs by its path, and nothing is installed

from swarm_agent.network.dns import dnswire

SIZE = 1 << 20


def family(host: str) -> int:
    return socket.AF_INET6 if ":" in host else socket.AF_INET


def connect(host: str, port: int) -> socket.socket:
    sock = socket.create_connection((host, port), 5)
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return sock


def serve(sock: socket.socket) -> None:
    with sock:
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        sock.sendall(b"!")
        wish, buffer = sock.recv(1), bytearray(SIZE)
        if wish == b"p":
            while sock.recv(1):
                sock.sendall(b"p")
        elif wish == b"s":
            begun, total = time.monotonic(), 0
            while got := sock.recv_into(buffer):
                total += got
            sock.sendall(struct.pack("!d", total * 8 / (time.monotonic() - begun) / 1e9))


def sink(port: int) -> None:
    server = socket.create_server(("::", port), family=socket.AF_INET6, backlog=1024, dualstack_ipv6=True)
    print("ready", flush=True)

    def take() -> None:
        while True:
            serve(server.accept()[0])

    for _ in range(8):  # in advance: starting one takes longer than greeting a client
        threading.Thread(target=take, daemon=True).start()
    threading.Event().wait()


def stream(host: str, port: int, seconds: float) -> float:
    data = bytes(SIZE)
    with connect(host, port) as sock:
        sock.recv(1)
        sock.sendall(b"s")
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            sock.sendall(data)
        sock.shutdown(socket.SHUT_WR)
        found: float = struct.unpack("!d", sock.recv(8))[0]
        return found


def connections(host: str, port: int, seconds: float) -> float:
    begun, count = time.monotonic(), 0
    while time.monotonic() < begun + seconds:
        with connect(host, port) as sock:
            sock.recv(1)
        count += 1
    return count / (time.monotonic() - begun)


def ping(host: str, port: int, seconds: float) -> float:
    took = []
    with connect(host, port) as sock:
        sock.recv(1)
        sock.sendall(b"p")
        end = time.monotonic() + seconds
        while (begun := time.perf_counter()) and time.monotonic() < end:
            sock.sendall(b"x")
            sock.recv(1)
            took.append(time.perf_counter() - begun)
    return statistics.median(took) * 1e6


def dns(server: str, name: str, seconds: float) -> float:
    question, count = dnswire.query(1, name, dnswire.A), 0
    with socket.socket(family(server), socket.SOCK_DGRAM) as sock:
        sock.settimeout(2)
        sock.connect((server, 53))
        for _ in range(64):
            sock.send(question)
        begun = time.monotonic()
        while time.monotonic() < begun + seconds:
            sock.recv(512)
            sock.send(question)
            count += 1
        return count / (time.monotonic() - begun)


def main() -> None:
    what, first = sys.argv[1:3]
    if what == "sink":
        sink(int(first))
        return
    second, seconds = sys.argv[3], float(sys.argv[4])
    if what == "dns":
        print(dns(first, second, seconds))
        return
    measure = {"stream": stream, "connect": connections, "ping": ping}[what]
    print(measure(first, int(second), seconds))


main()
