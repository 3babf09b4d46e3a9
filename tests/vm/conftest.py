"""One installation for all tests, because it takes minutes in emulation."""

import os

import pytest

from devtools.hosts.hosts import ROOT
from devtools.vm.machines import TEST_SUITES, MachineSet
from tests.vm.vm_swarm import VmSwarm


@pytest.fixture(scope="session")
def swarm(request):
    """``SWARM_VM_KEEP=1`` leaves the machines running for the next session."""
    machines = MachineSet()
    try:
        machines.create(TEST_SUITES)
        machines.start(*TEST_SUITES)
        swarm = VmSwarm(machines, ROOT / ".cache" / "logs" / "vm")
        try:
            migrates = any(item.path.name == "test_mesh_handover.py" for item in request.session.items)
            swarm.install(guest=migrates)
            yield swarm
        finally:
            swarm.save_journals()
    finally:
        if not os.environ.get("SWARM_VM_KEEP"):
            machines.down()
