"""Stopping a task while the engine cannot signal its process."""

import pytest

from tests.faults.catalogue import ENGINE_20, ENGINE_26, ENGINE_28, FAULTS
from tests.faults.fault_lab import wait_until

pytestmark = [pytest.mark.engine, pytest.mark.host, pytest.mark.part("host-faults")]

(RUNC_MISSING,) = (fault for fault in FAULTS if fault.name == "runc_missing")


@pytest.mark.parametrize("host", [ENGINE_20, ENGINE_26, ENGINE_28])
def test_process_has_ended_when_its_task_is_shown_as_stopped(lab, host):
    lab.via = host
    lab.create("extra", [f"node.id=={lab.node_ids[host]}"])
    (task_id,) = wait_until(lambda: lab.find_running("extra"), "the task")
    lab.run(host, RUNC_MISSING.inject)
    try:
        lab.update("/services/extra", lambda spec: spec["TaskTemplate"].update(ForceUpdate=1))
        wait_until(lambda: lab.get(f"/tasks/{task_id}")["Status"]["State"] != "running", "the task to stop")
        assert task_id not in lab.find_processes()
    finally:
        lab.run(host, RUNC_MISSING.repair)
        lab.remove_services()
    wait_until(lambda: not lab.list_conditions(host), "the host to recover")
