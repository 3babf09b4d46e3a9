"""Connects to a TCP port of a container, for ``swarmctl port-forward``.

The socket is created in the container's network namespace, so the port needs no publishing and the image no
program. It connects only to an address on which that namespace listens, and never to the host's network.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import socket
from collections.abc import Iterable
from pathlib import Path

from swarm_agent.core.agent.engine.engine_client import Engine
from swarm_agent.core.network.dns.resolvconf import ENGINE_RESOLVER
from swarm_agent.core.network.kernel import namespaces
from swarm_agent.core.network.kernel.bound_sockets import BoundSocket, read_sockets
from swarm_agent.core.objects.errors import Unavailable
from swarm_agent.core.objects.wording import join_names
from swarm_agent.core.rpc.messages import ContainerPort

TIMEOUT_S = 4.0  # of each step; a manager waits ten seconds for the node
MAX_NAMED = 8
_LOOPBACK = {"0.0.0.0": ("127.0.0.1",), "::": ("::1", "127.0.0.1")}  # a container may have no IPv6 address


def choose_addresses(bound: Iterable[BoundSocket], port: int) -> list[str]:
    """Return the addresses to try, in order. Raises Unavailable if nothing listens on the port."""
    own = sorted(one for one in bound if one.protocol == "tcp" and one.address != ENGINE_RESOLVER)
    listening = [one.address.removeprefix("::ffff:") for one in own if one.port == port]
    if not listening:
        others = [str(number) for number in dict.fromkeys(one.port for one in own)]
        hint = f", only on {join_names(others, MAX_NAMED)}" if others else ""
        raise Unavailable(f"the task does not listen on TCP port {port}{hint}")
    return list(dict.fromkeys(to for address in listening for to in _LOOPBACK.get(address, (address,))))


async def connect_port(engine: Engine, target: ContainerPort) -> socket.socket:
    """Return a connected, non-blocking socket. Raises SwarmError."""
    found = await engine.call("GET", f"/containers/{target.container_id}/json", timeout_s=TIMEOUT_S)
    pid = found["State"]["Pid"]
    bound = await read_sockets([pid]) if pid else {}
    if pid not in bound:
        raise Unavailable("the task's container is not running")
    namespace = Path(f"/proc/{pid}/ns/net")
    try:
        if namespace.samefile("/proc/thread-self/ns/net"):  # noqa: ASYNC240 - /proc does not block
            raise Unavailable("the task uses the host's network, whose ports cannot be forwarded: use ssh -L")
        *first, last = choose_addresses(bound[pid], target.port)
        async with asyncio.timeout(TIMEOUT_S):
            for address in first:
                with contextlib.suppress(OSError):
                    return await _connect(namespace, address, target.port)
            return await _connect(namespace, last, target.port)
    except OSError as err:
        cause = os.strerror(err.errno) if err.errno else f"no response within {TIMEOUT_S:g} s"
        raise Unavailable(f"cannot connect to port {target.port} of the task: {cause}") from err


async def _connect(namespace: Path, address: str, port: int) -> socket.socket:
    with namespaces.entered_at(namespace):
        sock = socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET)
    try:
        sock.setblocking(False)
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        sock.bind((address, 0))  # fails unless the address is the container's own
        await asyncio.get_running_loop().sock_connect(sock, (address, port))
    except BaseException:
        sock.close()
        raise
    return sock
