"""The filters with which the role swarm_manager finds a swarm, or refuses to create a second one."""

import json

import pytest
from ansible_collections.swarm.cluster.plugins.filter.swarm_possible_managers import list_possible_managers
from ansible_collections.swarm.cluster.plugins.filter.swarm_possible_members import list_possible_members
from ansible_collections.swarm.cluster.plugins.filter.swarm_responses import sort_responses
from ansible_collections.swarm.cluster.plugins.plugin_utils import run_facts

from tests.ansible.fake_hosts import run_playbook
from tests.ansible.test_site_summary import build_node

ACTIVE = {"manager": True, "state": "active", "reason": ""}


def build_variables(state="inactive", *, manager=False, node_id="", run_id=None, **variables):
    facts = {"swarm": {"state": state, "manager": manager}, "stored": {"node_id": node_id}}
    return {
        "ansible_facts": {"cluster_host": {**facts, "run_id": run_id or run_facts.get_run_id()}},
        **variables,
    }


def test_found_manager_precedes_those_of_this_runs_facts():
    hostvars = {
        "seen": build_variables("active", manager=True, swarm_manager_seed="new"),
        "new": build_variables(swarm_manager_seed="new"),
        "blank": build_variables(swarm_manager_seed=""),
        "cached": build_variables("active", manager=True, run_id="earlier"),
        "outside": {},
    }
    hostvars["demoted"] = hostvars["seen"]
    groups = {"managers": ["cached", "seen", "new", "blank"], "absent": ["outside"], "workers": ["demoted"]}
    found = list_possible_managers(hostvars, groups)
    assert found["all"] == ["new", "seen", "cached", "outside", "demoted"]
    assert set(found["known"]) == {"new", "seen", "demoted"}


def test_active_hosts_and_stored_members_outside_the_play_may_be_members():
    stopped = build_variables("absent", node_id="id")
    managers = {"playing": stopped, "failed": stopped, "blank": build_variables(), "outside": {}}
    managers["cached"] = build_variables("active", node_id="id", run_id="earlier")
    workers = {"active": build_variables("active", node_id="id"), "stopped": stopped}
    hostvars = {**managers, **workers, "leaving": stopped}
    found = list_possible_members(hostvars, list(managers), list(workers), ["leaving"], ["playing"])
    assert found == ["active", "failed", "leaving"]


def test_responses_are_sorted():
    results = [
        {"item": "lost", "unreachable": True, "msg": "no route"},
        {"item": "stopped", "state": "absent", "member": True, "manager": False, "reason": "refused"},
        {"item": "working", "state": "active", "member": True, "manager": True, "nodes": [{}]},
        {"item": "later", "skipped": True},
    ]
    assert sort_responses({"results": results}) == {
        "swarm": results[2],
        "members": ["stopped", "working"],
        "unreached": ["lost"],
        "reasons": ["lost: no route", "stopped: refused", "working: no answer"],
    }
    assert not any(sort_responses({"skipped": True}).values())


@pytest.mark.slow
@pytest.mark.parametrize(
    ("managers", "response", "error"),
    [
        ("blank-1 dead-2", {}, "no manager responds, but dead-2 cannot be reached"),
        ("blank-1 blank-2", {"state": "absent", "member": True}, "but blank-2 may be members of a swarm"),
        (
            "blank-1 blank-2",
            {"state": "active", "member": True, "manager": True},
            "but blank-2 may be members",
        ),
    ],
)
def test_manager_outside_the_run_prevents_a_new_swarm(tmp_path, managers, response, error):
    (tmp_path / "results.json").write_text(json.dumps({"swarm_info": response}))
    play = {"hosts": "blank-1", "gather_facts": False, "roles": ["swarm.cluster.swarm_manager"]}
    (tmp_path / "play.json").write_text(json.dumps([play]))
    inventory = "\n".join(["[managers]", *managers.split()])
    run = run_playbook(tmp_path, inventory, "play.json", ANSIBLE_PIPELINING="true")
    assert run.code != 0
    assert error in run.output
    assert ("blank-1", "swarm_member") not in run.list_calls()


@pytest.mark.slow
@pytest.mark.parametrize("stopped", [["manager-1"], ["manager-1", "manager-2"]], ids=["first", "all"])
def test_manager_that_stops_during_the_run_is_passed_over(tmp_path, stopped):
    nodes = [build_node("manager-1", "manager"), build_node("manager-2", "manager")]
    results = {"swarm_info": {"nodes": nodes, "managers": ["192.0.2.2:2377"], "tokens": {"worker": "w"}}}
    results |= {f"{name} swarm_info": {"state": "absent", "nodes": [], "managers": []} for name in stopped}
    results |= {
        f"{node['ID']} swarm_host_info": {"swarm": ACTIVE | {"node_id": node["ID"]}} for node in nodes
    }
    results |= {"swarm_member": {"node_id": "id"}, "record arguments": ["swarm_member"]}
    (tmp_path / "results.json").write_text(json.dumps(results))
    inspect = {"hosts": "managers", "gather_facts": False, "tasks": [{"swarm.cluster.swarm_host_info": {}}]}
    join = {"hosts": "workers", "gather_facts": False, "roles": ["swarm.cluster.swarm_worker"]}
    (tmp_path / "play.json").write_text(json.dumps([inspect, join]))
    inventory = "[managers]\nmanager-[1:2]\n[workers]\nblank-3\n"
    run = run_playbook(tmp_path, inventory, "play.json", ANSIBLE_PIPELINING="true")
    joins = [arguments["remote_addrs"] for _host, what, arguments in run.calls if what == "swarm_member"]
    assert (run.code, joins) == ((0, [["192.0.2.2:2377"]]) if len(stopped) == 1 else (2, []))
