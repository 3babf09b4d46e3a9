"""The rules that swarmctl and the modules get from the client library."""

import ast
import json
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest

from swarm_agent import shared
from swarm_agent.shared.client import departures, polling, repetition, volumes
from swarm_agent.shared.client.changes import ChangeFollower
from swarm_agent.shared.client.requests import AgentClient, read_refusal

DRAFT = "/swarm-agent/drafts/run-1"


class ScriptedClient(AgentClient):
    """Gives the responses in their order: a body, or a status with a body."""

    def __init__(self, *responses):
        keys = repetition.KeySource()
        keys.note_success(None)
        super().__init__("unused", keys)
        self.responses, self.methods = list(responses), []

    def exchange(self, method, target, data, headers):
        self.methods.append(method)
        found = self.responses.pop(0)
        status, body = found if isinstance(found, tuple) else (200, found)
        return SimpleNamespace(status=status, getheader={}.get), json.dumps(body).encode()

    def check_response(self, response, content):
        if response.status >= 300:
            raise read_refusal(response.status, content)


@pytest.fixture(autouse=True)
def clock(monkeypatch):
    clock = SimpleNamespace(now=0.0)
    clock.monotonic = lambda: clock.now
    clock.sleep = lambda seconds: setattr(clock, "now", clock.now + seconds)
    monkeypatch.setattr(polling, "time", clock)


def test_shared_code_needs_only_the_standard_library_of_the_oldest_python():
    imported = set()
    for path in Path(shared.__file__).parent.rglob("*.py"):
        for node in ast.walk(ast.parse(path.read_text(), str(path), feature_version=(3, 9))):
            if isinstance(node, ast.Import):
                imported.update(alias.name.partition(".")[0] for alias in node.names)
            elif isinstance(node, ast.ImportFrom) and not node.level:
                imported.add(node.module.partition(".")[0])
    assert "json" in imported
    assert imported <= sys.stdlib_module_names - {"tomllib"}


@pytest.mark.parametrize("prefix", ["", DRAFT])
def test_draft_does_not_change_the_kind_of_a_request(prefix):
    assert repetition.is_read("POST", f"{prefix}/swarm-agent/stacks/shop/plan?force=1")
    assert not repetition.is_read("POST", f"{prefix}/swarm-agent/stacks/shop/deploy")
    assert repetition.takes_key("POST", f"{prefix}/services/create")


@pytest.mark.parametrize(("may_resume", "last"), [(False, "own"), (True, None)])
def test_only_the_last_poll_leaves_out_the_retries_of_other_services(may_resume, last):
    queries = []

    def fetch(query):
        queries.append(query.get("retries"))
        return {"Outcome": {"State": "pending", "Reason": "", "TaskID": "", "Log": None}}

    ChangeFollower(fetch, str).wait(1, may_resume=may_resume)
    assert queries == [None, None, last]


def test_log_of_another_failing_task_is_read_at_once():
    tasks = iter(["t1", "t1", "t2", "t2"])

    def fetch(query):
        log = {"Lines": ["crash"]} if "log" in query else None
        return {"Outcome": {"State": "pending", "Reason": "", "TaskID": next(tasks), "Log": log}}

    follower = ChangeFollower(fetch, lambda outcome: outcome["TaskID"])
    logs = [follower.look(0) and follower.log for _ in range(4)]
    assert logs == ["t1", "t1", "t1", "t2"]


def list_volumes(operation=None, **errors):
    return [
        {"Name": name, "OwnerID": "n1", "Operation": operation, "LastBackup": None}
        | {"Results": [{"ID": "1", "Kind": "move", "Error": error}]}
        for name, error in errors.items()
    ]


def test_operation_fails_with_any_of_its_volumes():
    client = ScriptedClient(list_volumes(data="", logs="disk full"))
    with pytest.raises(volumes.OperationFailed) as failed:
        volumes.VolumeOperations(client, is_dry_run=False).finish("data", "move", {"ID": "1"})
    assert failed.value.result["Error"] == "disk full"


def test_operation_that_outlasts_the_timeout_is_overdue():
    client = ScriptedClient(list_volumes({"ID": "1", "Kind": "move", "Step": "copy"}, data=""))
    with pytest.raises(volumes.OperationOverdue):
        volumes.VolumeOperations(client, is_dry_run=False, timeout_s=0).finish("data", "move", {"ID": "1"})


def test_backup_starts_after_an_automatic_one():
    refusal = 409, {"message": "busy", "cause": "backup_running"}
    running = {"Operation": {"ID": "1", "Automatic": True}}
    client = ScriptedClient(refusal, running, list_volumes(data=""), {"ID": "2"})
    assert volumes.VolumeOperations(client, is_dry_run=False).start_backup("data", {}) == {"ID": "2"}
    assert client.methods == ["POST", "GET", "GET", "POST"]


@pytest.mark.parametrize("name", ["n2", "two"])
def test_lost_node_is_awaited_while_its_state_is_unknown(name):
    node = {"ID": "n2", "Description": {"Hostname": "two"}}
    client = ScriptedClient(*([node | {"Status": {"State": state}}] for state in ("unknown", "down")))
    departures.wait_for_known_states(client, [name], 60)
    assert client.responses == []
