"""What can be told of playbooks and roles by reading them."""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml

ROOT = Path(__file__).resolve().parents[2]
COLLECTION = ROOT / "collections/ansible_collections/swarm/cluster"
FILES = sorted([*(COLLECTION / "roles").rglob("*.yml"), *(COLLECTION / "playbooks").rglob("*.yml")])


def tasks(content: Any) -> Iterator[dict[str, Any]]:
    """Every task, with those in plays and blocks."""
    for entry in content if isinstance(content, list) else []:
        if isinstance(entry, dict):
            yield entry
            for key in ("pre_tasks", "tasks", "post_tasks", "handlers", "block", "rescue", "always"):
                yield from tasks(entry.get(key))


def test_files_are_found() -> None:
    assert len(FILES) > 20


def test_no_task_file_has_the_name_of_a_playbook() -> None:
    """Within a dynamic include, Ansible finds the playbook first."""
    playbooks = {path.name for path in COLLECTION.glob("playbooks/*.yml")}
    assert playbooks & {path.name for path in COLLECTION.glob("playbooks/tasks/*.yml")} == set()


def test_the_first_play_is_about_the_inventory_and_none_about_somebody_elses_hosts() -> None:
    (imported,) = yaml.safe_load((ROOT / "site.yml").read_text())
    assert imported["ansible.builtin.import_playbook"] == "swarm.cluster.site"
    check, *plays = yaml.safe_load((COLLECTION / "playbooks/site.yml").read_text())
    assert check["ansible.builtin.import_playbook"] == "internal/check.yml"
    assert all(re.search(r"'swarm.cluster.swarm_(group|planned)'", play["hosts"]) for play in plays)


@pytest.mark.parametrize("role", ["engine", "agent"])
def test_reset_removes_each_declared_file(role: str) -> None:
    """Its list is separate, because it also has the files of earlier releases."""
    variables = yaml.safe_load((COLLECTION / f"roles/swarm_{role}/vars/main.yml").read_text())
    removal = (COLLECTION / "playbooks/tasks/leave.yml").read_text()
    paths = [one["path"] for one in variables[f"swarm_{role}_files"] if one["path"].startswith("/")]
    assert [path for path in paths if path not in removal and not path.startswith("/etc/swarm-agent/")] == []


def test_nothing_is_restored_beside_a_swarm_that_lives() -> None:
    """A host that refuses ends the whole run: otherwise the first manager would go on without it."""
    _check, *plays = yaml.safe_load((COLLECTION / "playbooks/restore.yml").read_text())
    assert any("Fail if another host is" in task["name"] for task in plays[0]["tasks"])
    assert plays[0]["any_errors_fatal"] is True


def test_shared_backup_target_is_recognised_before_the_installation() -> None:
    _check, first, *_plays = yaml.safe_load((COLLECTION / "playbooks/restore.yml").read_text())
    (guard,) = (task for task in tasks([first]) if "stack restore" in str(task.get("ansible.builtin.fail")))
    assert (
        guard["when"].split("'")[1]
        in (ROOT / "swarm_agent/data/backups/repository/state_archive.py").read_text()
    )


def test_facts_are_named_as_facts() -> None:
    """As variables of their own they are deprecated since ansible-core 2.20, which warns of each use."""
    for path in FILES:
        assert not re.search(r"(?<!ansible_facts\.)\bcluster_host\b", path.read_text()), path


def test_whom_a_task_is_delegated_to_is_a_host_even_if_the_task_is_skipped() -> None:
    """An empty name is an error before ``when`` is looked at."""
    for path in FILES:
        for task in tasks(yaml.safe_load(path.read_text())):
            to = task.get("delegate_to", "{{ item }}")
            certain = to in ("{{ item }}", "localhost")
            assert certain or "inventory_hostname" in to, f"{path}: {to}"


def test_nothing_is_restarted_because_of_what_a_run_has_changed() -> None:
    """A run that was cut short would not come back to it."""
    for path in FILES:
        assert "handlers" not in path.parts, path
        for task in tasks(yaml.safe_load(path.read_text())):
            assert "notify" not in task, f"{path}: {task.get('name')}"


def test_no_task_needs_the_docker_command() -> None:
    """Debian 13 does not install it with the engine."""
    for path in FILES:
        for task in tasks(yaml.safe_load(path.read_text())):
            command = str(task.get("ansible.builtin.command") or task.get("ansible.builtin.raw") or "")
            command = command.replace("/run/swarm-agent/docker.sock", "")  # the agent's own socket
            assert "docker" not in command, f"{path}: {task.get('name')}"


def test_unreachable_delegate_does_not_end_the_play() -> None:
    """``run_once`` makes every error fatal, despite ``ignore_unreachable``, unless errors are ignored too."""
    found = [task for path in FILES for task in tasks(yaml.safe_load(path.read_text()))]
    once = [task for task in found if task.get("run_once") and task.get("ignore_unreachable")]
    assert once
    assert [task["name"] for task in once if not task.get("ignore_errors")] == []


def test_no_registered_result_hides_a_variable_of_another_play_or_task() -> None:
    """A result takes precedence until the run ends, also in a playbook that has imported site.yml."""
    found = [task for path in FILES for task in tasks(yaml.safe_load(path.read_text()))]
    registered = {task["register"] for task in found if "register" in task}
    assert registered.intersection(name for task in found for name in task.get("vars", ())) == set()
