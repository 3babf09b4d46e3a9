"""Whichever task fails, at most one swarm exists, and it has the inventory's settings."""

import json
from collections import Counter

import pytest
from ansible.errors import AnsibleFilterError
from ansible_collections.swarm.cluster.plugins.filter.swarm_join_addresses import get_join_addresses
from ansible_collections.swarm.cluster.plugins.module_utils._client import ApiError, Client

from tests.ansible.fake_hosts import run_playbook
from tests.ansible.test_site_summary import build_node
from tests.lib.ansible_modules import run_module

LONG = pytest.mark.slow
POOL = ["172.28.0.0/16"]
HOSTS = f"""[managers]
blank-1 swarm_default_addr_pool="{POOL}"
blank-[2:3]
[workers]
blank-4
[all:vars]
swarm_agent_probe_ports=false
"""
SWARM = {
    "state": "active",
    "nodes": [build_node("blank-1", "manager")],
    "managers": ["192.0.2.1:2377"],
    "tokens": {"manager": "m", "worker": "w"},
}
FAULTS = {"fails": {"failed": True, "msg": "injected fault"}, "is lost": {"unreachable": True}}
# The first manager's calls, from the preflight checks to the swarm's nodes at the end of its role.
STEPS = ["swarm_host_info 1", "swarm_member 1", "swarm_info 1", "swarm_node 1"]


def create(folder, **faults):
    """Return the run, the arguments of each creation, and the hosts that have joined."""
    results = {"record arguments": ["swarm_member"], "swarm_info": SWARM, **faults}
    results["swarm_member"] = {"changed": True, "node_id": "id"}
    (folder / "results.json").write_text(json.dumps(results))
    run = run_playbook(folder, HOSTS, "swarm.cluster.site", "--tags=membership")
    calls = [(host, arguments) for host, what, arguments in run.calls if what == "swarm_member"]
    created = [arguments for _host, arguments in calls if not arguments.get("remote_addrs")]
    return run, created, [host for host, arguments in calls if arguments.get("remote_addrs")]


@LONG
def test_one_manager_creates_the_swarm_and_the_steps_are_complete(tmp_path):
    run, created, joined = create(tmp_path)
    assert (run.code, len(created), joined) == (0, 1, ["blank-2", "blank-3", "blank-4"])
    first = [what for host, what in run.list_calls() if host == "blank-1"]
    assert first[: len(STEPS)] == [step.split()[0] for step in STEPS]


@LONG
def test_first_run_has_few_tasks_and_module_runs(tmp_path):
    """The port probe is off. Only the node with labels and the one in another role need an update."""
    results = {
        "swarm_info": SWARM,
        "swarm_host_info": {"smoke_test": {"passed": False, "record": "/r", "fingerprint": "f"}},
        "swarm_program": {"wanted": "new"},
        "swarm_files": {"paths": []},
        "swarm_member": {"changed": True, "node_id": "id", "action": "join", "manager": True},
        "blank-1 swarm_member": {"action": "init"},
        "blank-3 swarm_member": {"manager": False},
        "blank-4 swarm_member": {"manager": False},
        "swarm_smoke_network": {"name": "test"},
        "swarm_smoke_test": {"address": "10.0.1.2"},
    }
    (tmp_path / "results.json").write_text(json.dumps(results))
    run = run_playbook(tmp_path, f"{HOSTS}[managers]\nblank-2 swarm_node_labels={{}}", "swarm.cluster.site")
    each = ["swarm_host_info", "swarm_engine_settings", "swarm_files", "swarm_unit"]
    each += ["swarm_program", "swarm_files", "swarm_unit", "swarm_member", "swarm_smoke_test"]
    modules = Counter(each * 4) + Counter(swarm_info=2, swarm_node=2, swarm_smoke_network=2)
    assert (run.code, Counter(what for _host, what in run.list_calls())) == (0, modules)
    # Each task costs the controller a process for each host, also if it is skipped.
    assert sum(line.startswith("TASK [") for line in run.lines) <= 50


@LONG
def test_failed_creation_ends_the_run_with_its_error(tmp_path):
    run, created, joined = create(tmp_path, **{"blank-1 swarm_member": FAULTS["fails"]})
    assert (run.code, len(created), joined) == (2, 1, [])
    assert "injected fault" in run.output
    assert run.list_calls()[-1] == ("blank-1", "swarm_member")


@LONG
@pytest.mark.parametrize("fault", FAULTS)
@pytest.mark.parametrize("step", STEPS)
def test_no_failure_leads_to_a_second_swarm_or_to_other_settings(tmp_path, step, fault):
    run, created, _joined = create(tmp_path, **{f"blank-1 {step}": FAULTS[fault]})
    assert run.code != 0
    assert [arguments["default_addr_pool"] for arguments in created] in ([], [POOL])


@LONG
def test_manager_that_returns_no_address_gets_no_host_joined(tmp_path):
    run, created, joined = create(tmp_path, **{"blank-1 swarm_info": {"managers": [], "nodes": []}})
    assert (run.code, len(created), joined) == (2, 1, [])
    assert "no manager has returned an address" in run.output


@pytest.mark.parametrize("swarm", [{}, {"managers": []}])
def test_join_never_gets_an_empty_list_of_addresses(swarm):
    assert get_join_addresses(swarm, check_mode=True)
    with pytest.raises(AnsibleFilterError, match="was not joined"):
        get_join_addresses(swarm)


@pytest.mark.parametrize("listed", [{}, {"ManagerStatus": {"Reachability": "reachable"}}])
def test_join_of_a_manager_succeeds_only_if_the_swarm_lists_it_as_one(listed, monkeypatch, capsys):
    swarm = {"LocalNodeState": "inactive"}

    def call(_client, _method, path, *_, **__):
        if path == "/swarm/join":
            swarm.update(LocalNodeState="active", ControlAvailable=True, NodeID="id")
        return {"/info": {"Swarm": swarm}, "/nodes/id": {"Status": {"State": "ready"}, **listed}}.get(path)

    monkeypatch.setattr(Client, "call", call)
    monkeypatch.setattr(f"{Client.__module__}.require_release", lambda _client: None)
    options = {"remote_addrs": ["192.0.2.1"], "join_token": "SWMTKN-1", "wait_timeout": 0}
    result = run_module(capsys, "/unused", "swarm_member", **options)
    assert (result.get("manager"), result.get("failed")) == ((True, None) if listed else (None, True))


def test_refused_join_fails_with_the_address_and_the_cause(monkeypatch, capsys):
    def call(_client, _method, path, *_, **__):
        if path == "/swarm/join":
            raise ApiError("planted cause", 400)
        return {"Swarm": {"LocalNodeState": "inactive"}}

    monkeypatch.setattr(Client, "call", call)
    monkeypatch.setattr(f"{Client.__module__}.require_release", lambda _client: None)
    result = run_module(capsys, "/unused", "swarm_member", remote_addrs=["192.0.2.1"], join_token="SWMTKN-1")
    assert result["failed"]
    assert all(word in result["msg"] for word in ("192.0.2.1:2377", "planted cause"))
