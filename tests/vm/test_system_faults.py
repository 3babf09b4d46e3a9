"""Faults of the clock and the kernel, which containers as hosts share with their machine."""

import contextlib
import shlex
import subprocess
import time

import pytest

from devtools.hosts.shell import Failure, wait_for
from tests.vm.vm_swarm import MANAGER, NUMBERS, WORKER

PORT = 8092
QUICK_RESTART = "--restart-delay 1s --label swarm-agent.restart.max-delay=1s"
SHORTAGE_S = 60  # so that the agent's periodic checks try to start their programs
AGENT_PID = "systemctl show --property MainPID swarm-agent"
THREAD_LIMIT = "/proc/sys/kernel/threads-max"
# Nothing can fork under the limit, not even sshd, so one process sets it, kills the tasks and restores it.
EXHAUST = """
import os, pathlib, select, sys
limit = pathlib.Path(sys.argv[1])
before = limit.read_text()
try:
    limit.write_text("20")
    for pid in sys.argv[2:]:
        os.kill(int(pid), 9)
    try:
        os.fork() or os._exit(0)
    except BlockingIOError:
        print("exhausted", flush=True)
        select.select([sys.stdin], [], [], 300)
finally:
    limit.write_text(before)
"""


@pytest.fixture(scope="module", autouse=True)
def services(swarm):
    try:
        swarm.create_service("steady", f"--mode global --publish {PORT}:8080")
        swarm.create_service("pinned", f"{QUICK_RESTART} --constraint node.role==worker")
        yield
    finally:
        swarm.remove_services("steady", "pinned", "movable")


def wait_until_complete(swarm):
    swarm.expect("the pinned task", lambda: swarm.list_tasks("pinned"))
    swarm.expect(
        "both tasks at both hosts",
        lambda: all(len(swarm.list_backends(number, PORT) - {None}) == 2 for number in NUMBERS),
    )


def set_clock(swarm, number, hours):
    swarm.ssh(number, f"date --set=@{int(time.time()) + hours * 3600}")


def crash_and_expect_replacement(swarm, when):
    before = swarm.list_tasks("pinned")
    (pid,) = swarm.list_processes("pinned", WORKER)
    swarm.ssh(WORKER, f"kill -KILL {pid}")
    swarm.expect(f"a replacement {when}", lambda: swarm.list_tasks("pinned") - before, timeout=90)


@pytest.mark.parametrize("hours", [3, -3], ids=["forwards", "backwards"])
@pytest.mark.parametrize("number", [WORKER, MANAGER], ids=["worker", "leader"])
def test_clock_jump_stops_no_task_and_no_healing(swarm, number, hours):
    wait_until_complete(swarm)
    steady = swarm.list_tasks("steady")
    with swarm.load(PORT):
        try:
            set_clock(swarm, number, hours)
            crash_and_expect_replacement(swarm, "with the wrong clock")
        finally:
            set_clock(swarm, number, 0)
        crash_and_expect_replacement(swarm, "after the clock was corrected")
    assert swarm.list_tasks("steady") == steady, swarm.describe()


@contextlib.contextmanager
def exhaust_threads(swarm, number, victims):
    remote = shlex.join(["python3", "-c", EXHAUST, THREAD_LIMIT, *map(str, victims)])
    command = [*swarm.hosts.build_ssh_command(number), remote]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout.readline() == "exhausted\n"
        yield


def test_host_without_free_threads_loses_its_crashed_task_and_recovers(swarm):
    wait_until_complete(swarm)
    swarm.create_service("movable", f"{QUICK_RESTART} --replicas 2")
    swarm.expect("a replica on each host", lambda: all(swarm.list_processes("movable", n) for n in NUMBERS))
    pinned, agent = swarm.list_tasks("pinned"), swarm.ssh(WORKER, AGENT_PID)
    victims = swarm.list_processes("movable", WORKER) | swarm.list_processes("pinned", WORKER)
    try:
        with exhaust_threads(swarm, WORKER, victims):
            wait_for(
                "both replicas on the manager",
                lambda: len(swarm.list_processes("movable", MANAGER)) == 2,
                timeout=200,
                every=2,
            )
            time.sleep(SHORTAGE_S)
    except Failure as failure:  # the worker accepts logins only from here on
        raise AssertionError(f"{failure}\n{swarm.describe()}") from None
    # If the engine crashed meanwhile, systemd has given up on restarting it.
    swarm.ssh(WORKER, "systemctl reset-failed && systemctl start containerd docker")
    swarm.expect("the worker to run tasks again", lambda: swarm.list_tasks("pinned") - pinned)
    wait_until_complete(swarm)
    crash_and_expect_replacement(swarm, "after the repair")
    assert swarm.ssh(WORKER, AGENT_PID) == agent, swarm.describe()
