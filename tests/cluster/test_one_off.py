"""``swarmctl run SERVICE -- COMMAND`` with real engines, on the manager's node and through a tunnel."""

import contextlib
import os
import pty
import random
import signal
import subprocess
import sys
import termios

import pytest

from tests.cluster.network.lab import ROOT, until
from tests.cluster.swarm_lab import SHELL, swarm_lab

pytestmark = [pytest.mark.engine, pytest.mark.host, pytest.mark.part("cluster-api")]

HOSTS = {"near": 1, "db": 2}  # by service
on_both_hosts = pytest.mark.parametrize("service", HOSTS, ids=["local", "remote"])


@pytest.fixture(scope="module")
def lab(tmp_path_factory):
    with swarm_lab(tmp_path_factory.mktemp("lab"), (1, 2)) as made:
        host = made[1]
        host.swarm("swarm", "init", "--advertise-addr", host.address)
        token = host.swarm("swarm", "join-token", "-q", "worker").strip()
        made[2].swarm("swarm", "join", "--token", token, f"{host.address}:2377")
        host.swarm("secret", "create", "key", "-", input="hush\n")
        host.swarm("network", "create", "-d", "overlay", "back")
        for port, (name, number) in enumerate(HOSTS.items(), 8080):
            host.swarm(
                *(
                    "service",
                    "create",
                    "-d",
                    "--no-resolve-image",
                    "--stop-grace-period=0s",
                    f"--name={name}",
                ),
                *("--network=back", "--secret=key", "--env=A=1", f"--mount=src={name},dst=/data"),
                *(f"--publish=mode=host,published={port},target=80", "--entrypoint=busybox env ENTRY=kept"),
                f"--constraint=node.id=={made.node_id(number)}",
                *(SHELL, "sh", "-c", "echo stored > /data/file; exec sleep 1000"),
            )
        for name in HOSTS:
            made.running(1, name, 1)
        yield made


@contextlib.contextmanager
def start(lab, *words, stream=subprocess.PIPE):
    command = (sys.executable, "-m", "swarm_agent.cli", "--socket", lab[1].socket, "run", *words)
    with subprocess.Popen(command, cwd=ROOT, stdin=stream, stdout=stream, stderr=subprocess.PIPE) as process:
        try:
            yield process
        finally:
            process.kill()


def run(lab, *words, data=b""):
    with start(lab, *words) as process:
        output, errors = process.communicate(data, timeout=120)
    return process.returncode, output, errors


def wait_for_removal(lab):
    def is_removed():
        names = [host.swarm("ps", "-a", "--format={{.Names}}") for host in lab.hosts.values()]
        return "-run-" not in f"{names} {lab[1].get('/services')}"

    until(is_removed, "the removal of all one-off tasks", 120)


def test_command_has_the_services_environment(lab):
    script = "echo $ENTRY $A $B $(cat /run/secrets/key /data/file); echo problem >&2; exit 7"
    code, output, errors = run(lab, "-e", "B={{2}}", "db", "--", "sh", "-c", script)
    assert (code, output) == (7, b"kept 1 {{2}} hush stored\n"), errors
    assert errors.endswith(b"problem\n")
    assert run(lab, "db", "--", "busybox", "nslookup", "-type=a", "tasks.db.")[1].count(b"Name:") == 1
    wait_for_removal(lab)


@on_both_hosts
def test_pipes_are_binary_safe(lab, service):
    data = b"\x10\x11" + random.Random(1).randbytes(8_000_000)  # begins with Docker's detach keys
    code, output, errors = run(lab, service, "--", "cat", data=data)
    assert (code, len(output), output == data) == (0, len(data), True), errors
    assert run(lab, service, "--", "echo", "unread", data=data)[:2] == (0, b"unread\n")


def test_missing_program_fails(lab):
    code, _, errors = run(lab, "--entrypoint=", "db", "--", "absent")
    assert code == 127, errors
    assert b"not found" in errors


@on_both_hosts
def test_terminal_has_its_size(lab, service):
    ours, theirs = pty.openpty()
    termios.tcsetwinsize(theirs, (31, 97))
    script = "echo ready; read line; echo got $line $(busybox stty size); exit 3"
    with (
        open(ours, "r+b", 0) as terminal,
        start(lab, service, "--", "sh", "-c", script, stream=theirs) as process,
    ):
        os.close(theirs)
        assert terminal.readline() == b"ready\r\n"
        terminal.write(b"keys\r")
        assert [terminal.readline(), terminal.readline()] == [b"keys\r\n", b"got keys 31 97\r\n"]
        assert process.wait(60) == 3


def test_terminated_client_removes_its_task(lab):
    with start(lab, "db", "--", "sh", "-c", "echo ready; sleep 1000") as process:
        assert process.stdout.readline() == b"ready\n"
        process.terminate()
        assert process.wait(60) == 128 + signal.SIGTERM
    assert len(lab[1].get("/services")) == len(HOSTS)
    wait_for_removal(lab)


@on_both_hosts
def test_interrupted_output_is_no_success(lab, service):
    host = lab[HOSTS[service]]
    with start(lab, service, "--", "busybox", "head", "-c", "90000000", "/dev/zero") as process:
        assert process.stdout.read(1)
        host.kill_agent()
        host.start_agent()
        errors = process.communicate(timeout=120)[1]
    assert process.returncode == 125, errors
    wait_for_removal(lab)


def test_service_may_be_scaled_to_zero(lab):
    lab[1].swarm("service", "scale", "-d", "db=0")
    try:
        until(lambda: not lab.tasks(1, "db"), "the end of the task")
        assert run(lab, "db", "--", "cat", "/data/file")[:2] == (0, b"stored\n")
    finally:
        lab[1].swarm("service", "scale", "-d", "db=1")
        lab.running(1, "db", 1)
