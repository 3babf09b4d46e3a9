"""The playbook upgrade lists the services that will begin to wait, before it changes a host."""

import json

import pytest

from tests.ansible.fake_hosts import run_playbook

INVENTORY = "[managers]\nstopped-1\nm1\nm2\n[workers]\nworker-1\n"


@pytest.mark.parametrize("mode", [["--check"], []], ids=["check", "real"])
def test_one_working_manager_is_asked_with_the_new_rules(tmp_path, mode):
    results = {
        "m1 swarm_upgrade_info 1": {"needs_program": True, "lines": []},
        "m1 swarm_upgrade_info 2": {"lines": ["  db: host path /srv/db"]},
        "swarm_program": {"failed": True, "msg": "the end of this test"},
    }
    (tmp_path / "results.json").write_text(json.dumps(results))
    run = run_playbook(tmp_path, INVENTORY, "swarm.cluster.upgrade", *mode)
    assert run.output.count("db: host path /srv/db") == 1, run.output
    calls = [call for call in run.list_calls() if call[1] not in ("probe", "swarm_host_info")]
    assert calls[:2] == [("m1", "swarm_upgrade_info")] * 2
    assert {module for _, module in calls[2:]} == {"swarm_program"}, run.output
