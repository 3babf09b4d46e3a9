"""While the engine's socket moves, the running agent always has a path to it."""

import pytest
import yaml
from ansible_collections.swarm.cluster.plugins.modules import swarm_host_info

from tests.ansible.test_playbooks import COLLECTION, tasks

TASKS = COLLECTION / "roles/swarm_agent/tasks"


def list_tasks(name):
    """Return the names of a file's tasks, with those of the files that it imports or includes."""
    names = []
    for task in tasks(yaml.safe_load((TASKS / name).read_text())):
        inner = task.get("ansible.builtin.import_tasks") or task.get("ansible.builtin.include_tasks")
        names += list_tasks(inner) if inner and "{{" not in inner else [task["name"]]
    return names


@pytest.mark.parametrize(
    ("entry", "restart"),
    [
        ("main.yml", "Restart services with an outdated program, unit or configuration"),
        ("migrate.yml", "Start all agents"),
    ],
)
def test_agent_restarts_before_the_socket_moves(entry, restart):
    steps = [
        "Write the configuration and the units, and start a new agent",
        restart,
        "Restart the engine's socket",
        "Update the Docker socket link",
    ]
    assert [name for name in list_tasks(entry) if name in steps] == steps


@pytest.mark.parametrize(("real", "link"), [("usual", "moved"), ("moved", "usual")])
def test_link_is_not_taken_for_the_socket(tmp_path, monkeypatch, real, link):
    """Otherwise a run that was interrupted after the link would never move the socket."""
    (tmp_path / real).touch()
    (tmp_path / link).symlink_to(tmp_path / real)
    monkeypatch.setattr(swarm_host_info, "USUAL_SOCKET", str(tmp_path / "usual"))
    monkeypatch.setattr(swarm_host_info, "MOVED_SOCKET", str(tmp_path / "moved"))
    monkeypatch.setattr(swarm_host_info, "ask_engine", lambda path: {"answers": True})
    assert swarm_host_info.engine(None)["socket"] == str(tmp_path / real)
