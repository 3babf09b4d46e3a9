"""``swarmctl exec`` and ``swarmctl logs`` about tasks on other hosts."""

from __future__ import annotations

import fcntl
import os
import pty
import select
import signal
import struct
import subprocess
import sys
import termios
from collections.abc import Iterator

import pytest

from tests.cluster.network.lab import ROOT, running, until
from tests.cluster.swarm_lab import SHELL, Lab, SwarmHost, swarm_lab

pytestmark = [pytest.mark.engine, pytest.mark.host]

SIZE = 5_000_000


@pytest.fixture(scope="module")
def lab(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Lab]:
    """Two managers and a worker, which runs the service web."""
    with swarm_lab(tmp_path_factory.mktemp("lab")) as made:
        made[1].swarm("swarm", "init", "--advertise-addr", made[1].address)
        for number, role in ((2, "manager"), (3, "worker")):
            token = made[1].swarm("swarm", "join-token", "-q", role).strip()
            made[number].swarm("swarm", "join", "--token", token, f"{made[1].address}:2377")
        says = "echo says $0; echo complains >&2; exec sleep 1000"
        made[1].swarm(
            "service", "create", "-d", "--no-resolve-image", "--name=web", "--replicas=2", "--constraint=node.role==worker",
            "--stop-grace-period=0s", SHELL, "sh", "-c", says,
        )  # fmt: skip
        made.running(1, "web", 2)
        made.first_attempts = [ctl(made[number], "exec", "web.1", "--", "echo", "in") for number in (1, 2)]
        made[1].ctl("exec", "--allow")
        yield made


def ctl(host: SwarmHost, *words: str, data: bytes = b"") -> subprocess.CompletedProcess[bytes]:
    command = (sys.executable, "-m", "swarm_agent.cli", "--socket", host.socket, *words)
    environment = {**os.environ, "PYTHONPATH": str(ROOT)}
    return subprocess.run(command, input=data, capture_output=True, timeout=60, check=False, env=environment)


def test_it_is_forbidden_at_first(lab):
    for done in lab.first_attempts:
        assert (done.returncode, done.stdout) == (2, b"")
        assert b"swarmctl exec --allow" in done.stderr


@pytest.mark.parametrize("number", [1, 2])
def test_a_command_with_input_both_outputs_and_its_exit_code(lab: Lab, number: int) -> None:
    """From the leader, and from a manager that has to ask the leader."""
    script = "cat; echo $WHY >&2; exit 7"
    sent = b"x" * SIZE
    done = ctl(lab[number], "exec", "-e", "WHY=because", "web.2", "--", "sh", "-c", script, data=sent)
    assert (done.returncode, done.stderr) == (7, b"because\n")
    assert done.stdout == sent


def test_a_terminal(lab: Lab) -> None:
    ours, theirs = pty.openpty()

    def resize(height: int, width: int) -> None:
        fcntl.ioctl(theirs, termios.TIOCSWINSZ, struct.pack("HHHH", height, width, 0, 0))

    said = b""

    def says(word: bytes) -> bool:
        nonlocal said
        if select.select([ours], [], [], 0.1)[0]:
            said += os.read(ours, 1000)
        return word in said

    resize(41, 101)
    command = (sys.executable, "-m", "swarm_agent.cli", "--socket", lab[2].socket, "exec", "web", "sh")
    environment = {
        **os.environ,
        "PYTHONPATH": str(ROOT),
        "LINES": "1",
        "COLUMNS": "1",
    }  # a shell's, from before
    shell = subprocess.Popen(
        command, stdin=theirs, stdout=theirs, stderr=theirs, env=environment, start_new_session=True
    )
    try:
        os.write(ours, b"busybox stty size\n")
        until(lambda: says(b"41 101"), "the terminal's size")
        resize(42, 102)
        shell.send_signal(signal.SIGWINCH)  # as a terminal does
        os.write(ours, b"until busybox stty size | busybox grep 42; do sleep 0.1; done\n")
        until(lambda: says(b"42 102"), "its new size")
        # One process prints and waits, so the interrupt cannot fall between two commands.
        os.write(ours, b"(echo sle''eps; exec sleep 100)\n")
        until(lambda: says(b"sleeps"), "a program to interrupt")
        said = b""
        os.write(ours, b"\x03")
        until(lambda: says(b"# "), "the prompt")
        os.write(ours, b"exit 3\n")
        assert shell.wait(30) == 3, "control-C ends what runs there, not the shell or swarmctl"
    finally:
        shell.kill()
        shell.wait()


def test_what_cannot_be_run(lab: Lab) -> None:
    done = ctl(lab[2], "exec", "web.2", "--", "no-such-command")
    assert done.returncode not in (0, 2)
    assert b"no-such-command" in done.stdout + done.stderr
    assert b"task nothing not found" in ctl(lab[2], "exec", "nothing", "--", "sh").stderr


def test_logs_name_task_and_host(lab: Lab) -> None:
    def lines(*words: str) -> list[str]:
        done = ctl(lab[2], "logs", *words)
        assert done.returncode == 0, done.stderr
        return sorted(done.stdout.decode().splitlines())

    host = lab[3].get("/info")["Name"]
    assert lines("web") == [f"web.1@{host} | says sh", f"web.2@{host} | says sh"]
    assert lines("web.2") == [f"web.2@{host} | says sh"]
    (line,) = lines("-t", "--since", "1h", "web.1")
    assert line.split(" ", 1)[1] == f"web.1@{host} | says sh"
    assert lines("--until", "2020-01-01T00:00:00Z", "web") == []


def test_logs_end_quietly(lab: Lab) -> None:
    """When nobody reads them any more, and with control-C."""
    command = (sys.executable, "-m", "swarm_agent.cli", "--socket", lab[2].socket, "logs", "-f", "web")
    environment = {**os.environ, "PYTHONPATH": str(ROOT)}
    reader, writer = os.pipe()
    os.close(reader)
    unread = subprocess.run(
        command, stdout=writer, stderr=subprocess.PIPE, check=False, env=environment, timeout=60
    )
    os.close(writer)
    assert unread.returncode == 128 + signal.SIGPIPE
    note, *errors = unread.stderr.splitlines()
    assert note.startswith(b"note: the log begins at ")
    assert all(line.endswith(b" | complains") for line in errors), unread.stderr
    with running(command, stderr=subprocess.DEVNULL, env=environment) as following:
        assert following.stdout is not None
        assert b" | says sh" in following.stdout.readline()
        following.send_signal(signal.SIGINT)
        assert following.wait(30) == 128 + signal.SIGINT
