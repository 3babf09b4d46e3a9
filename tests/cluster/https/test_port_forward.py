"""Forwards for a program that binds only its overlay address, in network namespaces of their own."""

import asyncio
import contextlib
import socket
import subprocess
from pathlib import Path

import pytest

from swarm_agent.core.network.kernel.namespaces import entered_at
from swarm_agent.core.network.kernel.port_forward import forward_port

pytestmark = pytest.mark.part("programs")
NODE_ADDRESS, OVERLAY_ADDRESS = "192.0.2.2", "198.51.100.2"


@contextlib.contextmanager
def create_namespace():
    command = ["unshare", "--net", "sh", "-c", "echo; exec cat"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert process.stdout.readline()
        yield process.pid


@contextlib.contextmanager
def configure(pid, *commands):
    with entered_at(Path(f"/proc/{pid}/ns/net")):
        subprocess.run(["ip", "-batch", "-"], input="\n".join(commands), text=True, check=True)
        yield


def test_forward_of_a_second_port_keeps_the_first():
    with create_namespace() as proxy, create_namespace() as task, contextlib.ExitStack() as stack:
        addresses = (f"address add {one}/24 dev eth0" for one in (NODE_ADDRESS, OVERLAY_ADDRESS))
        with configure(task, f"link add eth0 up type veth peer name eth1 netns {proxy}", *addresses):
            servers = {
                port: stack.enter_context(socket.create_server((OVERLAY_ADDRESS, port))) for port in (80, 81)
            }
        for port in servers:
            asyncio.run(forward_port(task, NODE_ADDRESS, port, OVERLAY_ADDRESS))
        with configure(proxy, "address add 192.0.2.1/24 dev eth1", "link set eth1 up"):
            for port, server in servers.items():
                with socket.create_connection((NODE_ADDRESS, port), 10), server.accept()[0] as accepted:
                    assert accepted.getsockname() == (OVERLAY_ADDRESS, port)
