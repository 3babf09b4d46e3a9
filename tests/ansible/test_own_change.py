"""A module reports on its own change, against a mock of the API."""

import time
from types import SimpleNamespace

import pytest
from ansible_collections.swarm.cluster.plugins.module_utils._client import ApiError, Client, Unreachable
from ansible_collections.swarm.cluster.plugins.module_utils._shared.client.requests import AgentClient
from ansible_collections.swarm.cluster.plugins.modules import swarm_containers

from tests.lib.ansible_modules import run_module

INFO = {"Swarm": {"LocalNodeState": "active", "ControlAvailable": True, "NodeID": "n1", "FeatureLevel": 15}}


@pytest.fixture
def run(monkeypatch, capsys, tmp_path):
    """``responses``: for each request, its responses in order; the last one is repeated."""

    def run(module, responses, **options):
        responses = {"GET /info": [INFO], "GET /version": [{}], "GET /swarm-agent/volumes": [[]], **responses}

        def respond(_client, method, path, *_):
            queue = responses[f"{method} {path.removeprefix('/v1.41')}"]
            response = queue.pop(0) if len(queue) > 1 else queue[0]
            if isinstance(response, Exception):
                raise response
            return response

        monkeypatch.setattr(AgentClient, "call", respond)
        monkeypatch.setattr(time, "sleep", lambda _seconds: None)
        socket = None if "engine_socket" in options else str(tmp_path / "unused")
        return run_module(capsys, socket, module, **options)

    return run


def make_node(role="worker", availability="active", state="ready", **more):
    spec = {"Role": role, "Availability": availability}
    fixed = {"ID": "n1", "Version": {"Index": 1}, "Description": {"Hostname": "one"}}
    return {**fixed, "Spec": spec, "Status": {"State": state}, **more}


def change_node(run, before, afterwards, **options):
    responses = {"GET /nodes": [[before]], "POST /nodes/n1/update": [None], "GET /nodes/n1": afterwards}
    responses["GET /swarm-agent/drain-plan"] = [{"Down": []}]
    return run("swarm_node", {**responses, "GET /tasks": [[]]}, wait_timeout=0, **options)


@pytest.mark.parametrize("options", [{"role": "manager"}, {"availability": "drain"}])
def test_superseded_change_of_a_node_fails(run, options):
    result = change_node(run, make_node(), [make_node()], **options)
    assert (result["failed"], result["changed"]) == (True, True)
    assert "was superseded: another client has set it to" in result["msg"]


@pytest.mark.parametrize(
    ("role", "reachability", "awaited"),
    [
        ("manager", None, "it is reachable as a manager"),
        ("worker", "reachable", "it is no longer a manager"),
        ("manager", "unreachable", None),
        ("worker", None, None),
    ],
)
def test_second_run_awaits_only_an_unfinished_change_of_role(run, role, reachability, awaited):
    node = make_node(role, ManagerStatus=reachability and {"Reachability": reachability})
    result = change_node(run, node, [node], role=role)
    assert (result.get("awaited"), result.get("failed", False)) == (awaited, bool(awaited))


def test_lost_connection_does_not_fail_a_change_that_was_made(run):
    afterwards = [Unreachable("connection reset"), make_node(availability="drain")]
    result = change_node(run, make_node(), afterwards, availability="drain")
    assert (result.get("failed"), result["changed"]) == (None, True)


def test_lost_connection_fails_at_once_before_a_change(run):
    result = run("swarm_node", {"GET /nodes": [Unreachable("connection reset"), [make_node()]]})
    assert "connection reset" in result["msg"]


@pytest.mark.parametrize(("root", "superseded"), [("ours", False), ("theirs", True)])
def test_rotation_succeeds_only_with_its_own_root(run, root, superseded):
    pem = "-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----".format
    swarm = {"Spec": {}, "RootRotationInProgress": False, "TLSInfo": {"TrustRoot": pem(root)}}
    options = {"signing_ca_cert": pem("ours"), "signing_ca_key": "KEY", "resume": {"root": True}}
    node = {"Status": {"State": "ready"}, "Description": {"TLSInfo": swarm["TLSInfo"]}}
    result = run("swarm_settings", {"GET /swarm": [swarm], "GET /nodes": [[node]]}, **options)
    assert result.get("failed", False) == ("was superseded" in result.get("msg", "")) == superseded


@pytest.mark.parametrize(("state", "failed"), [("down", False), ("ready", True)])
def test_removal_of_a_service_does_not_wait_for_a_node_that_is_down(run, state, failed):
    responses = {
        "POST /swarm-agent/declare/service": [
            {"Result": {"service": {}}, "Warnings": [], "Change": {"id": "id"}}
        ],
        "GET /nodes": [[make_node(state=state)]],
        "GET /tasks": [[{"ServiceID": "id", "NodeID": "n1", "Status": {"State": "running"}}]],
    }
    result = run("swarm_service", responses, name="web", state="absent", wait_timeout=0)
    assert result.get("failed", False) == failed


def test_member_is_not_reported_as_restored_from_an_unusable_file(run, tmp_path):
    options = {"path": str(tmp_path / "backup"), "key_file": str(tmp_path / "key")}
    assert "may not be that of the backup" in run("swarm_recover", {}, **options)["warnings"][0]
    (tmp_path / "backup").write_text("an error page")
    assert "is not a backup of a swarm" in run("swarm_recover", {}, **options)["msg"]


@pytest.mark.parametrize("stays", [False, True])
def test_container_counts_as_removed_only_when_it_is_gone(run, monkeypatch, tmp_path, stays):
    monkeypatch.setattr(swarm_containers, "REMOVAL_TIMEOUT_S", 0)
    listed = [{"Id": "id", "Names": ["/web.1"]}]
    responses = {
        "GET /containers/json": [listed, listed if stays else []],
        "DELETE /containers/id": [ApiError("removal is already in progress", 409)],
    }
    result = run("swarm_containers", responses, engine_socket=str(tmp_path / "unused"), label="task")
    assert result.get("failed", False) == stays


def test_container_of_a_committed_task_is_kept(run, tmp_path):
    labels = {name: {"com.docker.swarm.task.id": name} for name in ("rescue", "task")}
    responses = {
        "GET /containers/json": [[{"Id": name, "ImageID": "i", "Labels": labels[name]} for name in labels]],
        "GET /images/i/json": [{"Config": {"Labels": labels["rescue"]}}],
        **{f"DELETE /containers/{name}": [None] for name in labels},
    }
    result = run("swarm_containers", responses, engine_socket=str(tmp_path / "unused"), label="task")
    assert result["containers"] == ["task"]


@pytest.mark.parametrize("has_changed", [False, True])
def test_lost_leader_does_not_deny_an_earlier_change(monkeypatch, has_changed):
    stale = SimpleNamespace(status=200, getheader={"Swarm-Stale": "7 30"}.get)
    monkeypatch.setattr(Client, "exchange", lambda *_: (stale, b"{}"))
    client = Client("unused", 1, patience=0)
    client.awaits_change = has_changed
    with pytest.raises(ApiError, match="does not have a leader") as failed:
        client.get("/swarm-agent/progress")
    assert ("Nothing was changed" in str(failed.value)) is not has_changed
