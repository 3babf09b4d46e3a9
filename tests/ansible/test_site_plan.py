"""What ``site.yml`` plans for which host."""

import re

import pytest
import yaml
from ansible_collections.swarm.cluster.plugins.plugin_utils import site_plan, site_scope
from ansible_collections.swarm.cluster.plugins.plugin_utils.site_plan import (
    InspectedHost,
    SitePlanner,
    SiteSurvey,
)

from tests.ansible.fake_ssh import build_facts
from tests.ansible.test_playbooks import COLLECTION
from tests.ansible.test_site_summary import build_node

KEPT = "swarm-agent.proxy"
PARTS = (*site_scope.HOST_PARTS, "workloads")
NODES = [build_node("m1", "manager") | {"ManagerStatus": {"Leader": True}}, build_node("w1")]
CHANGED = {"reasons": ["install new"]}


def build_host(name, facts=None, *, is_proxy=False, **own):
    usual = {"reasons": [], "proxy_reasons": [], "objections": {}, "extras": {}, "node": {"keep_labels": []}}
    found = build_facts("blank" if name == "new" else name)
    if name == "new":
        usual["reasons"] = ["it is not a running member"]
    else:
        found["swarm"]["node_id"] = name
    own = usual | {"opens_ports": False, "tests": True} | own
    return InspectedHost(found | (facts or {}), own, name.startswith("m"), is_proxy)


def plan(parts=PARTS, nodes=NODES, level=16, **changes):
    """Hosts are given by their names, and the rest of the survey by its fields."""
    hosts = {name: build_host(name) for name in ("m1", "w1")}
    hosts |= {name: changes.pop(name) for name in ("m1", "w1", "new") if name in changes}
    survey = SiteSurvey(hosts, parts, "m1", nodes=nodes, encryption={"level": level}, **changes)
    return SitePlanner(survey).plan()


def list_plays(planned):
    return {name: hosts for name, hosts in planned["plays"].items() if hosts}


def test_unchanged_swarm_has_no_work():
    planned = plan()
    assert (list_plays(planned), planned["tasks"], planned["reasons"]) == ({}, [], {})


def test_new_worker_involves_only_one_other_host():
    planned = plan(new=build_host("new"))
    assert (planned["tasks"], planned["converging"], planned["workers"]) == (["ports"], ["new"], ["new"])
    both = ["new", "m1"]
    assert list_plays(planned) == {"prepare": both, "converge": both, "workers": both, "test": ["new"]}
    assert planned["relay"] == {"manager": "m1", "nodes": {"m1": "m1", "w1": "w1"}}


def test_agents_of_the_previous_release_are_probed_over_ssh():
    planned = plan(level=15, new=build_host("new"))
    assert (planned["relay"], planned["plays"]["prepare"]) == ({}, ["m1", "w1", "new"])
    old = NODES[1] | {"Description": {"Hostname": "w1", "FeatureLevel": 15}}
    assert plan(nodes=[NODES[0], old], new=build_host("new"))["relay"]["nodes"] == {"m1": "m1"}


@pytest.mark.parametrize(("removes_later", "tasks"), [(False, ["removal", "postponed"]), (True, ["removal"])])
def test_running_members_wait_for_a_removal(removes_later, tasks):
    hosts = {"w1": build_host("w1", **CHANGED), "new": build_host("new")}
    planned = plan(leaving=["lost"], postpones_restarts=True, removes_later=removes_later, **hosts)
    assert (planned["converging"], planned["postponed"], planned["tasks"][1:]) == (["new"], ["w1"], tasks)
    assert (planned["plays"]["finish"], planned["finishes_on_one"]) == (["m1", "w1", "new", "lost"], False)


@pytest.mark.parametrize(
    ("changes", "tasks"),
    [
        ({"w1": build_host("w1", objections={"pin": True})}, ["checks"]),
        ({"nodes": NODES[:1]}, ["checks"]),  # w1 is in another swarm
        ({"w1": build_host("w1", opens_ports=True)}, []),
        ({"w1": build_host("w1", {"firewall": {"active": ["ufw"]}}, opens_ports=True)}, ["ports"]),
        ({"w1": build_host("w1", {"metadata": {"is_open": True}}, **CHANGED)}, ["metadata_list"]),
        ({"w1": build_host("w1", {"unfinished_upgrade": True}, **CHANGED)}, ["release_heartbeat"]),
        ({"w1": build_host("w1", extras={"agent": True})}, ["extras"]),
        ({"w1": build_host("w1", extras={"agent": True}, **CHANGED)}, []),  # the role sets them up
        ({"w1": build_host("w1", is_proxy=True)}, ["proxy"]),
        ({"w1": build_host("w1", {"proxy": {"installed": True}})}, ["proxy"]),
        ({"nodes": [*NODES, build_node("other")]}, ["other_nodes"]),
        ({"nodes": [*NODES, build_node("other")], "outside_nodes": {"w2": "other"}}, []),
        ({"nodes": [*NODES, build_node("other")], "keeps_nodes": True}, []),
        ({"nodes": [NODES[0], build_node("w1", State="down")]}, ["other_nodes"]),
        ({"declares": {"settings", "workloads"}}, ["settings", "workloads"]),
        ({"declares": {"settings", "workloads"}, "parts": ["agent"]}, []),
    ],
)
def test_task_file_runs_only_for_its_cause(changes, tasks):
    assert plan(**changes)["tasks"] == tasks


def test_all_hosts_find_another_manager_if_theirs_leaves():
    assert plan(manager_stays=False)["joining"] == ["m1", "w1"]


def test_host_that_does_not_join_is_neither_tested_nor_a_proxy():
    planned = plan(parts=set(PARTS) - {"membership"}, new=build_host("new", is_proxy=True))
    assert list_plays(planned) == {"converge": ["new", "m1"]}


def test_playbook_lists_exactly_the_task_files_that_can_be_planned():
    plays = yaml.safe_load((COLLECTION / "playbooks/site.yml").read_text())
    early, preparing, finishing = filter(
        None, (play.get("vars", {}).get("cluster_optional") for play in plays)
    )
    source = (COLLECTION / "plugins/plugin_utils/site_plan.py").read_text()
    due = re.findall(r'(?m)^ {12}"(\w+)":', source.partition("due = {")[2].partition("return")[0])
    assert (tuple(preparing), [*preparing, *finishing]) == (site_plan.PREPARATIONS, due)
    assert all((COLLECTION / f"playbooks/tasks/{name}.yml").exists() for name in (*early, *due))


@pytest.mark.parametrize(
    ("spec", "desired", "same"),
    [
        ({}, {}, True),
        ({"Availability": "drain", "Labels": {"a": "1"}}, {}, True),
        ({}, {"role": "manager"}, False),
        ({"Role": "manager"}, {"role": "manager"}, False),  # its promotion is unfinished
        ({}, {"availability": "active"}, True),
        ({}, {"availability": "pause"}, False),
        ({"Availability": "drain"}, {"availability": "drain"}, False),
        ({"Labels": {"a": "1", KEPT: "true"}}, {"labels": {"a": 1}}, True),
        ({"Labels": {"a": "1", "b": ""}}, {"labels": {"a": 1}}, False),
        ({"Labels": {KEPT: "true"}}, {"labels": {KEPT: "false"}}, False),
        ({"Labels": {"a": "True"}}, {"labels": {"a": True}}, False),
    ],
)
def test_node_is_compared(spec, desired, same):
    record = {"Status": {"State": "ready"}, "Spec": {"Role": "worker", "Availability": "active", **spec}}
    differences = site_plan.list_node_differences(
        record, {"keep_labels": [KEPT], **desired}, desired.get("role", "worker")
    )
    assert (not differences) == same
