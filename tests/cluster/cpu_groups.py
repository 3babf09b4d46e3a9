"""CPU quotas and weights for the processes of lab hosts, which have no systemd to set them."""

import contextlib
import os
import re
from pathlib import Path

from tests.cluster.network.lab import ROOT, until

CGROUPS = Path("/sys/fs/cgroup")
IS_UNIFIED = (CGROUPS / "cgroup.controllers").exists()
UNIT = ROOT / "roles/swarm_agent/templates/swarm-agent.service.j2"


def move(pids, group):
    for pid in pids:
        with contextlib.suppress(ProcessLookupError):
            (group / "cgroup.procs").write_text(str(pid))


@contextlib.contextmanager
def create_group(name):
    group = (CGROUPS if IS_UNIFIED else CGROUPS / "cpu") / f"swarm-{name}-{os.getpid()}"

    def remove():
        move((group / "cgroup.procs").read_text().split(), group.parent)
        group.rmdir()
        return True

    group.mkdir()
    try:
        yield group
    finally:
        until(remove, "the removal of the cgroup")


@contextlib.contextmanager
def prioritize_agents(lab):
    """Give the agents the CPU weight of their unit. Without it, starting containers starve them."""
    weight = int(re.search(r"^CPUWeight=(\d+)", UNIT.read_text(), re.MULTILINE)[1])
    with contextlib.ExitStack() as stack:
        for host in lab.hosts.values():
            host.agent_group = stack.enter_context(create_group(f"agent-{host.number}"))
            stack.callback(setattr, host, "agent_group", None)
            if IS_UNIFIED:
                (host.agent_group / "cpu.weight").write_text(str(weight))
            else:
                (host.agent_group / "cpu.shares").write_text(str(weight * 1024 // 100))
            move([host.agent.pid], host.agent_group)
        yield
