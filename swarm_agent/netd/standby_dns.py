"""Answers containers' UDP queries while ``swarm-agent-net`` restarts; otherwise they would be refused.

    python -m swarm_agent.netd.standby_dns [STATE_DIR]

Prints a line once it serves, and exits when its standard input closes. Every release binds with SO_REUSEADDR,
and Linux delivers to the socket that was bound last, so no cooperation from netd is needed.
"""

from __future__ import annotations

import asyncio
import contextlib
import random
import socket
import sys
from pathlib import Path

from swarm_agent.core.netd.container_dns import ContainerDNS
from swarm_agent.core.network.dns.dnsserver import IP_FREEBIND, Forwarder, NameServer
from swarm_agent.core.network.dns.resolver import Zone
from swarm_agent.core.network.kernel import namespaces
from swarm_agent.core.network.state_files import DEFAULT_FOLDER, StateFiles

HANDOVER_S = 0.25  # for queries that the previous server has received but not answered


async def serve(files: StateFiles) -> None:
    zone, forwarder = Zone(files, random.Random()), Forwarder()
    server = NameServer(zone, forwarder)
    listeners = files.get_resolver().listen
    forwarder.own = {address for _, address in listeners}
    zone.reload()

    def receive(udp: socket.socket) -> None:
        data, source = udp.recvfrom(65535)

        def reply(response: bytes) -> None:
            udp.sendto(response, source)

        server.datagram(data, source, reply)

    async with contextlib.AsyncExitStack() as stack:
        containers = ContainerDNS(files, zone, forwarder, standby=True)
        stack.push_async_callback(containers.close)
        await containers.refresh()
        for netns, address in listeners:
            if not namespaces.usable(netns):
                continue
            with namespaces.entered(netns):
                udp = stack.enter_context(socket.socket(type=socket.SOCK_DGRAM | socket.SOCK_NONBLOCK))
            udp.setsockopt(socket.SOL_IP, IP_FREEBIND, 1)
            udp.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            udp.bind((address, 53))
            asyncio.get_running_loop().add_reader(udp, receive, udp)
            stack.callback(asyncio.get_running_loop().remove_reader, udp)
        await asyncio.sleep(HANDOVER_S)
        sys.stdout.write("ready\n")
        sys.stdout.flush()
        closed = asyncio.create_task(asyncio.to_thread(sys.stdin.read))
        while not closed.done():
            zone.reload()
            await asyncio.wait([closed], timeout=HANDOVER_S)
        await asyncio.sleep(HANDOVER_S)
        await server.close()


if __name__ == "__main__":
    asyncio.run(serve(StateFiles(Path(sys.argv[1]) if sys.argv[1:] else DEFAULT_FOLDER)))
