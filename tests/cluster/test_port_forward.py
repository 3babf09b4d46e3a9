"""``swarmctl port-forward`` to real containers."""

import contextlib
import os
import re
import socket
import subprocess
import sys

import pytest

from tests.cluster.network.lab import ROOT, until
from tests.cluster.swarm_lab import SHELL, swarm_lab

pytestmark = [pytest.mark.engine, pytest.mark.host]

SERVER = "busybox hostname >/name; exec busybox httpd -f -h / -p $0"


@pytest.fixture(scope="module")
def lab(tmp_path_factory):
    with swarm_lab(tmp_path_factory.mktemp("lab"), (1, 2)) as made:
        made[1].swarm("swarm", "init", "--advertise-addr", made[1].address)
        token = made[1].swarm("swarm", "join-token", "-q", "worker").strip()
        made[2].swarm("swarm", "join", "--token", token, f"{made[1].address}:2377")
        made[1].ctl("exec", "--allow")
        yield made


def create(lab, name, role, address, *options):
    options = (f"--constraint=node.role=={role}", *options)
    common = ("-d", "--no-resolve-image", f"--name={name}", "--stop-grace-period=0s")
    lab[1].swarm("service", "create", *common, *options, SHELL, "sh", "-c", SERVER, address)
    return lab.running(1, name, 1)[0]


@contextlib.contextmanager
def forward(lab, service, port):
    """Yield the local port and the process."""
    command = (sys.executable, "-m", "swarm_agent.cli", "--socket", lab[1].socket, "port-forward")
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE, "text": True}
    environment = {**os.environ, "PYTHONPATH": str(ROOT)}
    with subprocess.Popen([*command, service, f":{port}"], env=environment, **pipes) as process:
        try:
            yield int(re.match(r"forwarding 127\.0\.0\.1:(\d+) ", process.stdout.readline())[1]), process
        finally:
            process.terminate()


def read_name(port):
    with socket.create_connection(("127.0.0.1", port), 30) as sock, sock.makefile("rb") as reader:
        sock.sendall(b"GET /name HTTP/1.0\r\n\r\n")
        return reader.read().decode().partition("\r\n\r\n")[2].strip()


@pytest.mark.parametrize(
    ("name", "role", "address"), [("loopback", "worker", "127.0.0.1:80"), ("any", "manager", "80")]
)
def test_unpublished_port_is_reached_also_after_an_update(lab, name, role, address):
    create(lab, name, role, address, "--hostname=first")
    with forward(lab, name, 80) as (port, _):
        until(lambda: read_name(port) == "first", "the first task")
        lab[1].swarm("service", "update", "-d", "--hostname=second", name)
        until(lambda: read_name(port) == "second", "the second task", 60)
    assert f"forwarded port 80 of task {name}.1" in lab[1].ctl("audit")


@pytest.mark.parametrize("role", ["manager", "worker"])
@pytest.mark.parametrize(
    ("name", "options", "cause"),
    [("closed", (), "does not listen on TCP port 9323"), ("host", ("--network=host",), "the host's network")],
)
def test_ports_of_the_host_are_not_reached(lab, role, name, options, cause):
    """The lab's agents serve their metrics on this port."""
    create(lab, f"{name}-{role}", role, "8099", *options)
    with forward(lab, f"{name}-{role}", 9323) as (port, process):
        with pytest.raises(ConnectionResetError):
            read_name(port)
        assert cause in process.stderr.readline()
