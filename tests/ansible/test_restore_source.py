"""restore.yml reports which backup it used, and does not pass a running swarm off as another backup."""

import json
import sys
from pathlib import Path

import pytest

from devtools.hosts.swarm import play

pytestmark = pytest.mark.part("programs")

TASKS = Path(__file__).parents[2] / "playbooks/tasks/restore_source.yml"
FIRST, SECOND = "backup 1111aaaa of 2026-01-01T03:00:00Z", "backup 2222bbbb of 2026-01-02T03:00:00Z"


def restore(folder, state, fetched=None, **variables):
    inventory, book = folder / "inventory", folder / "book.yml"
    inventory.write_text(f"localhost ansible_connection=local ansible_python_interpreter={sys.executable}")
    variables |= {"cluster_scratch": str(folder / "backup"), "cluster_before": {"state": state}}
    if fetched:
        output = {
            "stdout": f"fetched {fetched} as swarm.backup and swarm.key in {folder}\nit was made on host web"
        }
        variables |= {"cluster_backup_target": "offsite", "cluster_fetched": output}
    report = {"ansible.builtin.debug": {"var": "cluster_source_report"}}
    tasks = [{"ansible.builtin.import_tasks": str(TASKS)}, report]
    content = {"hosts": "all", "gather_facts": False, "become": False, "vars": variables, "tasks": tasks}
    book.write_text(json.dumps([content]))
    done = play(inventory, playbook=str(book))
    return done.code, " ".join(done.said.split())


def test_running_swarm_is_accepted_only_as_the_backup_that_it_came_from(tmp_path):
    code, output = restore(tmp_path, "absent", FIRST)
    assert (code, f"The state was restored from {FIRST} from host web;" in output) == (0, True)
    for fetched, wanted in ((FIRST, "1111"), (SECOND, "latest")):  # the restored swarm makes new backups
        code, output = restore(tmp_path, "active", fetched, cluster_backup_id=wanted)
        assert (code, f"has kept its state; it was restored earlier from {FIRST}" in output) == (0, True)
    code, output = restore(tmp_path, "active", SECOND, cluster_backup_id="2222")
    assert (code, f"Nothing was restored: the running swarm was restored from {FIRST}" in output) == (2, True)
    code, output = restore(tmp_path, "inactive", SECOND, cluster_backup_id="2222")
    assert (code, f"The state was restored from {SECOND}" in output) == (0, True)


def test_swarm_that_was_restored_by_hand_is_accepted(tmp_path):
    code, output = restore(tmp_path, "active", SECOND, cluster_backup_id="2222")
    assert (code, "has kept its state" in output, "earlier from" in output) == (0, True, False)


def test_backup_file_is_named(tmp_path):
    code, output = restore(tmp_path, "absent", cluster_backup="backups/swarm-1.backup")
    assert (code, "restored from file swarm-1.backup" in output) == (0, True)


def test_running_swarm_is_not_accepted_as_another_file(tmp_path):
    restore(tmp_path, "absent", cluster_backup="backups/swarm-1.backup")
    assert restore(tmp_path, "active", cluster_backup="elsewhere/swarm-1.backup")[0] == 0
    code, output = restore(tmp_path, "active", cluster_backup="backups/swarm-2.backup")
    assert (code, "Nothing was restored" in output) == (2, True)
