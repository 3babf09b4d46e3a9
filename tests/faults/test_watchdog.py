"""The agent under the watchdog of a real systemd."""

import time

import pytest

from tests.faults.catalogue import ENGINE_28, limit_files
from tests.faults.fault_lab import wait_until

pytestmark = [pytest.mark.engine, pytest.mark.host, pytest.mark.part("host-faults")]

SHORTAGE_S = 17  # more than half of WatchdogSec


def test_agent_is_not_restarted_after_a_brief_shortage_of_files(lab):
    def read(name):
        return lab.run(ENGINE_28, f"systemctl show --value -p {name} swarm-agent")

    lab.via, fault, pid = ENGINE_28, limit_files("swarm-agent"), read("MainPID")
    lab.run(ENGINE_28, fault["inject"])
    try:
        time.sleep(SHORTAGE_S)
        last_ping = read("WatchdogTimestampMonotonic")
    finally:
        lab.run(ENGINE_28, fault["repair"])
    wait_until(lambda: read("WatchdogTimestampMonotonic") != last_ping, "the next ping")
    wait_until(lambda: lab.get("/nodes"), "the agent's API")
    lab.create("extra", [f"node.id=={lab.node_ids[ENGINE_28]}"])
    try:
        wait_until(lambda: lab.find_running("extra"), "a new task on the host")
    finally:
        lab.remove_services()
    assert read("MainPID") == pid
