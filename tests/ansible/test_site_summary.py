"""What ``site.yml`` prints, and which manager it leaves to later plays."""

import json
from pathlib import Path

import pytest
from ansible_collections.swarm.cluster.plugins.plugin_utils import site_summary

from tests.ansible.fake_hosts import run_playbook, write_members

LONG = pytest.mark.slow
OWN_PLAY = {
    "hosts": "swarm_working_manager",
    "gather_facts": False,
    "tags": ["apps"],
    "vars": {"ansible_pipelining": True},
    "tasks": [{"swarm.cluster.swarm_stack_info": {}}],
}


def build_node(name, role="worker", availability="active", **status):
    return {
        "ID": name,
        "Spec": {"Role": role, "Availability": availability},
        "Status": {"State": "ready", **status},
        "Description": {"Hostname": name, "FeatureLevel": 16},
    }


def run_own_play(folder, hosts, *words, imported="site"):
    """Return the exit code, and the hosts on which the user's task ran."""
    (folder / "own.json").write_text(json.dumps([{"import_playbook": f"swarm.cluster.{imported}"}, OWN_PLAY]))
    run = run_playbook(folder, "\n".join(["[managers]", *hosts.split()]), "own.json", *words)
    return run.code, [host for host, what in run.list_calls() if what == "swarm_stack_info"]


@LONG
def test_own_tags_survive_dead_and_unfit_hosts(tmp_path):
    hosts = "dead-1 leaderless m3 [workers] dead-2 skewed"
    assert run_own_play(tmp_path, hosts, "--tags=apps") == (0, ["m3"])


@LONG
def test_own_play_runs_even_if_the_tag_always_is_skipped(tmp_path):
    assert run_own_play(tmp_path, "m1 m2", "--tags=apps", "--skip-tags=always") == (0, ["m1"])


@LONG
@pytest.mark.parametrize(
    ("imported", "tags"), [("site", "apps"), ("site", "apps,workloads"), ("find_manager", "all")]
)
@pytest.mark.parametrize(
    ("hosts", "words", "expected"),
    [
        ("dead m2 m3", [], (0, ["m2"])),
        ("m1 m2 m3", ["--limit=m3"], (0, ["m3"])),
        ("dead", [], (4, [])),
        ("blank", ["--check"], (0, [])),
        ("blank", [], (0, ["blank"])),
    ],
)
def test_own_play_is_skipped_only_in_a_preview_of_new_hosts(tmp_path, imported, tags, hosts, words, expected):
    assert run_own_play(tmp_path, hosts, f"--tags={tags}", *words, imported=imported) == expected


@LONG
def test_limit_without_a_manager_names_one_for_the_own_plays(tmp_path):
    write_members(tmp_path, [build_node("m1", "manager"), build_node("worker")])
    (tmp_path / "own.json").write_text(json.dumps([{"import_playbook": "swarm.cluster.site"}, OWN_PLAY]))
    run = run_playbook(tmp_path, "[managers]\nm1\n[workers]\nworker", "own.json", "--limit=worker")
    assert (run.code, "WARNING" in run.output, "has a manager, such as m1." in run.output) == (0, False, True)


@LONG
@pytest.mark.parametrize("services", [0, 1])
def test_unchanged_run_ends_with_the_state_of_the_nodes(tmp_path, services):
    nodes = [*(build_node(f"m{n}", "manager") for n in (1, 2, 3)), build_node("worker", availability="drain")]
    write_members(tmp_path, nodes, services=services)
    hosts = "[managers]\nm[1:3]\n[workers]\nworker\n[swarm_proxies]\nm1\n[all:vars]\nswarm_services=[]\n"
    run = run_playbook(tmp_path, hosts + "swarm_defaults=recommended", "swarm.cluster.site")
    assert run.code == 0
    assert ("Drained: worker." in run.output, "Next" in run.output) == (True, not services)
    assert run.list_calls().count(("m1", "swarm_settings")) == 1


@LONG
def test_refused_setting_ends_the_run_before_the_own_plays(tmp_path):
    refusal = {"failed": True, "msg": "no such setting"}
    write_members(tmp_path, [build_node(name, "manager") for name in ("m1", "m2")], swarm_settings=refusal)
    assert run_own_play(tmp_path, "m1 m2 [all:vars] swarm_defaults=recommended") == (2, [])


@pytest.mark.parametrize(
    ("own", "is_failure"),
    [
        ({"swarm_manager_declared": {"failed": True, "results": [{}, {"failed": True, "msg": "why"}]}}, True),
        ({"swarm_manager_identities_set": {"failed": True, "msg": "why"}}, True),
        ({"swarm_manager_declared": {"results": []}, "swarm_manager_joined": {"failed": True}}, False),
    ],
)
def test_only_a_setting_of_the_whole_swarm_fails_all_hosts(own, is_failure):
    assert site_summary.find_setting_error({"m1": own, "m2": {}}).endswith("why") == is_failure


@LONG
def test_removal_is_not_advised_for_removed_workers_and_those_with_data(tmp_path):
    nodes = [build_node("m1", "manager"), build_node("gone", State="down"), build_node("db", State="down")]
    write_members(tmp_path, nodes, swarm_departure={"removed": ["gone"], "kept": ["db"]})
    run = run_playbook(tmp_path, "[managers]\nm1 swarm_remove_unlisted_after=1h", "swarm.cluster.site")
    assert (run.code, "Changed: remove gone from the swarm" in run.output) == (0, True)
    assert "not in the inventory" not in run.output


@LONG
def test_release_ends_with_its_changes(tmp_path):
    nodes = [build_node("m1", "manager"), build_node("w1", State="down")]
    result = {"changes": ["update secret token", "update service web: Image"], "nodes": nodes}
    (tmp_path / "results.json").write_text(json.dumps({"swarm_workloads": result}))
    (tmp_path / "site.yml").write_text("- import_playbook: swarm.cluster.site")
    hosts = "[managers]\nm[1:3]\n[workers]\nw[1:9]\n[all:vars]\nswarm_services=[]"
    run = run_playbook(tmp_path, hosts, "site.yml", "--tags=workloads")
    assert run.code == 0
    assert [line for line in run.lines if line.startswith(("Changed", "The swarm", "Next"))] == [
        "Changed: update secret token",
        "Changed: update service web: Image",
        "The swarm has 1 manager and 1 worker. Not ready: w1.",
    ]


def test_only_successful_changes_are_listed():
    def update(role, *fields, **more):
        result = {"changed": True, "changes": fields, "node": build_node("", role, "drain"), **more}
        return {"swarm_manager_updated": result}

    hosts = {
        "a": update("manager", "Role"),
        "b": update("worker", "Role", "Availability", "Labels.zone"),
        "c": update("manager", "Role", failed=True),
        "d": {"swarm_worker_joined": {"changed": True}, "swarm_agent_written": {"changed": True}},
        "g": {"swarm_engine_written": {"changed": False}, "swarm_agent_written": {"changed": True}},
        "e": {"swarm_worker_joined": {"changed": False}, "swarm_manager_renewed": {"changed": True}},
    }
    assert site_summary.list_changes(hosts, ["f", "f"], ["create service web"]) == [
        "join d as a worker",
        "update the agent or its settings on g",
        "promote a to a manager",
        "demote b to a worker",
        "set the availability of b to drain",
        "update the labels of b: zone",
        "renew the root CA, which also changes the join tokens",
        "remove f from the swarm",
        "create service web",
    ]


def test_failed_run_does_not_claim_that_nothing_changed():
    assert site_summary.describe_changes([], is_check=False, has_failed=True) == []


@pytest.mark.parametrize(
    ("node", "end"),
    [
        (build_node("a"), "All nodes are ready."),
        (build_node("a", availability="drain"), "Drained: a."),
        (build_node("a", availability="pause", State="down"), "Not ready: a. Paused: a."),
        (build_node("a", Conditions=[{}]), "With problems (see swarmctl doctor): a."),
        (
            build_node("a") | {"ManagerStatus": {"Reachability": "unreachable"}},
            "Unreachable as a manager: a.",
        ),
    ],
)
def test_unavailable_nodes_are_named(node, end):
    assert site_summary.describe_nodes([node]) == f"The swarm has 0 managers and 1 worker. {end}"


@pytest.mark.parametrize(
    ("inventory", "start"),
    [
        ("", "Next, in a Compose project: swarmctl use admin@192.0.2.11:2222 &&"),
        ("hosts.ini", "Next: swarmctl stack deploy"),
        ("production/hosts.ini", "Next: swarmctl -H ssh://admin@192.0.2.11:2222 stack deploy"),
    ],
)
def test_next_step_follows_the_project(tmp_path, inventory, start):
    if inventory:
        Path(tmp_path, "swarmctl.toml").write_text(f'inventory = "{inventory}"')
    manager = {"inventory_hostname": "one", "ansible_host": "192.0.2.11"}
    manager |= {"ansible_user": "admin", "ansible_port": 2222}
    assert site_summary.describe_next_step(manager, tmp_path, "hosts.ini").startswith(start)


def test_only_running_nodes_with_one_name_get_a_warning():
    nodes = [build_node("ubuntu", Addr=f"192.0.2.{n}") for n in (1, 2)]
    nodes += [build_node("rebuilt"), build_node("rebuilt", State="down")]
    (warning,) = site_summary.describe_shared_names(nodes)
    assert warning.startswith("the hosts at 192.0.2.1 and 192.0.2.2 have the same name, ubuntu")


@LONG
def test_unchanged_run_warns_of_two_hosts_with_one_name(tmp_path):
    nodes = [build_node("m1", "manager"), build_node("worker") | {"Description": {"Hostname": "m1"}}]
    write_members(tmp_path, nodes)
    run = run_playbook(tmp_path, "[managers]\nm1\n[workers]\nworker", "swarm.cluster.site")
    assert (run.code, "[WARNING]: the hosts at m1 and worker have the same name" in run.output) == (0, True)


def test_changes_of_access_and_firewalls_are_listed():
    opted_out = {"cluster_opted_out": {"changed": True}}
    first = {
        "swarm_manager_identities_set": {"failed": True, "changes": ["ann: suspended identity ann"]},
        "swarm_manager_policies_set": {"changed": True},
        "swarm_agent_probe_opened": {"results": [{"item": "a"}, {"item": "c", "changed": True}]},
    }
    assert site_summary.list_changes({"a": first | opted_out, "b": opted_out}, [], []) == [
        "identity ann: suspended identity ann",
        "update the firewall of c",
        "turn the encryption between the nodes off",
        "update the stack policies",
    ]
