"""Restarts by the playbooks leave failure detection intact after Ctrl-C, and work with autolock."""

import os
import signal
from concurrent.futures import ThreadPoolExecutor

import pytest

from devtools.hosts.shell import wait_for
from devtools.hosts.swarm import SOCKET, play_until, seconds_until

RESTART = "Restart services with an outdated program, unit or configuration"
DROP_INS = "/run/systemd/system/swarm-agent.service.d"
SLOW_START = f"{DROP_INS}/slow.conf"


def get_state(swarm, number, via=1):
    return swarm.nodes(via)[swarm.hosts.name(number)]["Status"]["State"]


def wait_for_all(swarm):
    wait_for("all nodes", lambda: swarm.docker(1, "node", "ls", check=False).count("Ready") == 3, timeout=120)


def is_locked(swarm, number):
    return "Swarm: locked" in swarm.docker(number, "info", check=False)


def interrupt_restart(swarm, inventory, has_begun):
    """Run site.yml with a changed setting, and press Ctrl-C once ``has_begun`` is true."""

    def interrupt(group):
        try:
            wait_for("a restart", has_begun, timeout=120)
        finally:
            os.killpg(group, signal.SIGINT)

    stopped = play_until(
        inventory, "-e", "swarm_agent_log_level=error", at=RESTART, then=interrupt, patience=15
    )
    assert stopped.code != 0, stopped.said
    assert swarm.get(2, "/swarm")["Spec"]["Dispatcher"]["HeartbeatPeriod"] == 5 * 10**9


@pytest.fixture
def unlock_key(swarm):
    swarm.docker(1, "swarm", "update", "--autolock=true")
    key = swarm.docker(1, "swarm", "unlock-key", "-q")
    yield key
    for number in (1, 2, 3):
        swarm.hosts.ssh(number, f"echo {key} | docker swarm unlock", check=False)
    wait_for_all(swarm)
    swarm.docker(1, "swarm", "update", "--autolock=false")


@pytest.mark.usefixtures("reconverge")
def test_other_host_is_down_quickly_after_ctrl_c(swarm, inventory):
    def get_process():
        return swarm.hosts.ssh(1, "systemctl show --property MainPID swarm-agent")

    before = get_process()
    interrupt_restart(swarm, inventory, lambda: get_process() != before)
    wait_for_all(swarm)
    swarm.hosts.kill(3)
    try:
        # Slow hosts stretch the usual 3.5 s to 28 s at most. With the long period it took 200 s.
        seconds = seconds_until("the node to be down", lambda: get_state(swarm, 3, 2) == "down", timeout=60)
        print(f"down {seconds:.1f} s after the power cut")
    finally:
        swarm.hosts.start(3)
        wait_for_all(swarm)


@pytest.mark.usefixtures("reconverge")
def test_slow_restart_of_the_leader_does_not_mark_it_down(swarm, run):
    leader = swarm.leader(1)
    witness, states = leader % 3 + 1, set()
    swarm.hosts.ssh(
        leader, f"mkdir -p {DROP_INS}; printf '[Service]\\nExecStartPre=sleep 45\\n' >{SLOW_START}"
    )
    try:
        with ThreadPoolExecutor(1) as pool:
            result = pool.submit(run, "site", host=leader, swarm_agent_log_level="error")

            def observe():
                words = ("node", "inspect", "-f", "{{.Status.State}}", swarm.hosts.name(leader))
                states.add(swarm.docker(witness, *words, check=False))
                return result.done()

            wait_for("the playbook", observe, timeout=400, every=2)
            assert "not announced" not in result.result()
        assert "code=exited" in swarm.hosts.ssh(leader, "systemctl show --property ExecStartPre swarm-agent")
    finally:
        swarm.hosts.ssh(leader, f"rm {SLOW_START}; systemctl daemon-reload")
    assert "ready" in states
    assert "down" not in states


def test_reboot_unlocks_a_manager_also_after_an_interrupted_run(swarm, run, unlock_key):
    swarm.hosts.ssh(3, "systemctl restart swarm-agent")
    assert is_locked(swarm, 3)
    with ThreadPoolExecutor(1) as pool:
        result = pool.submit(run, "reboot", "-vvv", host=3, cluster_timeout=150)
        wait_for(
            "shutdown", lambda: result.done() or swarm.hosts.name(3) not in swarm.hosts.running(), timeout=180
        )
        if not result.done():
            swarm.hosts.start(3)
        assert unlock_key not in result.result()
    node = swarm.nodes(3)[swarm.hosts.name(3)]
    assert (node["Status"]["State"], node["Spec"]["Availability"]) == ("ready", "active")


def test_site_advises_to_unlock_and_then_restarts_with_autolock(swarm, run, unlock_key, reconverge):
    command = f"docker -H unix://{SOCKET} swarm unlock"
    swarm.hosts.ssh(3, "systemctl restart swarm-agent")
    assert command in run("site", host=3, code=2)
    swarm.hosts.ssh(3, f"echo {unlock_key} | {command}")
    wait_for_all(swarm)
    assert unlock_key not in run("site", "-vvv", swarm_agent_log_level="error")
    assert not any(is_locked(swarm, number) for number in (1, 2, 3))
