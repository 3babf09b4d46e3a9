"""Which modules ``site.yml`` runs on which hosts, and in which order."""

import json
from collections import Counter

import pytest

from tests.ansible.fake_hosts import run_playbook, write_members
from tests.ansible.test_site_summary import build_node

LONG = pytest.mark.slow
UNIT = {"there": True, "state": "active", "enabled": True, "reload": False, "process": {"version": "old"}}
# Members whose agents run an older version.
OUTDATED = {
    "swarm_host_plan": {"changed": True},
    "swarm_host_info": {"units": {"swarm-agent.service": UNIT}},
    "swarm_program": {"wanted": "new"},
    "swarm_files": {"paths": []},
    "swarm_member": {"node_id": "id"},
    "swarm_smoke_network": {"name": "test"},
    "swarm_smoke_test": {"address": "10.0.1.2"},
    "swarm_departure": {"removed": ["gone"]},
    "record arguments": ["swarm_unit", "swarm_departure", "swarm_node"],
}


def write_outdated(folder, nodes, **more):
    write_members(folder, nodes)
    results = json.loads((folder / "results.json").read_text())
    results["swarm_info"] |= {"manager": True, "state": "active", "managers": ["192.0.2.1:2377"]}
    (folder / "results.json").write_text(json.dumps(results | OUTDATED | more))


def list_events(run):
    """Return the restarts of agents and the removals of nodes."""
    events = {
        ("swarm_unit", "restarted"): "restart",
        ("swarm_departure", "remove"): "removal",
        ("swarm_node", "absent"): "removal",
    }
    calls = [(what, one) for _host, what, one in run.calls if one and "resume" not in one]
    keys = ((what, one.get("state") or one.get("step")) for what, one in calls)
    return [events[key] for key in keys if key in events]


@LONG
@pytest.mark.parametrize(
    ("line", "words"),
    [
        ("gone swarm_node_state=lost", ["site"]),
        ("", ["scale", "--extra-vars=cluster_remove=gone"]),
        ("", ["scale", "--extra-vars=cluster_remove=gone", "--skip-tags=membership"]),
    ],
)
def test_no_agent_restarts_before_a_lost_node_is_removed(tmp_path, line, words):
    nodes = [build_node(name, "manager") for name in ("m1", "m2")] + [
        build_node("gone", "manager", State="down")
    ]
    write_outdated(tmp_path, nodes, **({} if line else {"swarm_departure": {"removed": []}}))
    run = run_playbook(tmp_path, f"[managers]\nm[1:2]\n{line}", f"swarm.cluster.{words[0]}", *words[1:])
    assert (run.code, list_events(run)) == (0, ["removal", "restart", "restart"])
    assert "gone" not in dict(run.list_calls())


@LONG
def test_absent_host_gets_its_tools_before_its_removal_and_is_stopped_afterwards(tmp_path):
    departure = {"removed": ["old"], "obstacles": [{"Code": "no-tool"}]}
    write_outdated(tmp_path, [build_node("m1", "manager"), build_node("old")], swarm_departure=departure)
    hosts = "[managers]\nm1\n[workers]\nold swarm_node_state=absent\ndead swarm_node_state=absent"
    run = run_playbook(tmp_path, hosts, "swarm.cluster.site")
    assert (run.code, list_events(run)) == (0, ["restart", "restart", "removal"])
    assert [what for host, what in run.list_calls() if host == "old"][-3:] == [
        "swarm_member",
        "swarm_unit",
        "swarm_containers",
    ]
    assert "Changed: remove old from the swarm" in run.output


@LONG
def test_two_imports_keep_their_swarms_apart(tmp_path):
    swarms = {"staging": ("s1", "worker-s"), "production": ("p1", "worker-p")}
    write_members(tmp_path, [])
    results, hosts, imports = json.loads((tmp_path / "results.json").read_text()), "", []
    for name, (manager, worker) in swarms.items():
        write_members(tmp_path, [build_node(manager, "manager"), build_node(worker)])
        results |= json.loads((tmp_path / "results.json").read_text()) | {
            f"{manager} swarm_info": json.loads((tmp_path / "results.json").read_text())["swarm_info"]
        }
        hosts += f"[{name}_managers]\n{manager} swarm_services=[]\n[{name}_workers]\n{worker}\n"
        groups = {f"swarm_{kind}_group": f"{name}_{kind}" for kind in ("managers", "workers")}
        imports.append({"import_playbook": "swarm.cluster.site", "vars": groups})
    (tmp_path / "results.json").write_text(json.dumps(results))
    (tmp_path / "both.json").write_text(json.dumps(imports))
    run = run_playbook(tmp_path, hosts, "both.json")
    order = ["staging" if host in swarms["staging"] else "production" for host, _what in run.list_calls()]
    assert (run.code, order) == (0, sorted(order, reverse=True))
    assert [host for host, what in run.list_calls() if what == "swarm_workloads"] == ["s1", "p1"]
    assert "not in the inventory" not in run.output


# A module that only this part of the playbook runs, and its hosts.
PARTS = {
    "engine": ("swarm_engine_settings", {"m1", "worker"}),
    "agent": ("swarm_program", {"m1", "worker"}),
    "membership": ("swarm_member", {"m1", "worker"}),
    "smoke_test": ("swarm_smoke_test", {"m1", "worker"}),
    "proxy": ("wait_for", {"m1"}),
    "workloads": ("swarm_workloads", {"m1"}),
}


@LONG
@pytest.mark.parametrize(
    ("words", "expected"),
    [
        ("", set(PARTS)),
        *((f"--tags={tag}", {tag}) for tag in PARTS),
        *((f"--skip-tags={tag}", set(PARTS) - {tag}) for tag in ("engine", "membership", "workloads")),
        ("--tags=engine,agent --skip-tags=always", {"engine", "agent"}),
        ("--tags=always", set()),
        ("--tags=own", set()),
        ("--tags=agent,workloads --skip-tags=agent", {"workloads"}),
    ],
)
def test_tags_select_exactly_their_parts(tmp_path, words, expected):
    untested = {
        **OUTDATED["swarm_host_info"],
        "smoke_test": {"passed": False, "record": "/r", "fingerprint": "f"},
    }
    write_outdated(tmp_path, [build_node("m1", "manager"), build_node("worker")], swarm_host_info=untested)
    hosts = "[managers]\nm1 swarm_services=[]\n[workers]\nworker\n[swarm_proxies]\nm1"
    run = run_playbook(tmp_path, hosts, "swarm.cluster.site", *words.split())
    found = {tag: {host for host, what in run.list_calls() if what == PARTS[tag][0]} for tag in PARTS}
    assert (run.code, found) == (0, {tag: PARTS[tag][1] if tag in expected else set() for tag in PARTS})


@LONG
@pytest.mark.parametrize("workers", [1, 27])
def test_unchanged_run_has_two_modules_for_each_host(tmp_path, workers):
    nodes = [build_node(f"m{n}", "manager") for n in (1, 2, 3)]
    nodes += [build_node(f"worker-{n}") for n in range(workers)]
    write_members(tmp_path, nodes)
    hosts = f"[managers]\nm[1:3]\n[workers]\nworker-[0:{workers - 1}]"
    run = run_playbook(tmp_path, hosts, "swarm.cluster.site")
    modules = {"swarm_host_info": len(nodes), "swarm_host_plan": len(nodes), "swarm_info": 1}
    assert (run.code, Counter(what for _host, what in run.list_calls())) == (0, modules)
    # Each result of a task costs the controller a process, also if the task is skipped.
    results = [line for line in run.lines if line.startswith(("ok:", "skipping: [worker-0]"))]
    assert sum("[worker-0]" in line for line in results) <= 3


@LONG
@pytest.mark.parametrize("words", [[], ["--limit=blank"]])
def test_new_worker_is_added_through_one_manager(tmp_path, words):
    nodes = [build_node(f"m{n}", "manager") for n in (1, 2, 3)] + [build_node(f"worker-{n}") for n in (1, 2)]
    joined = {"changed": True, "action": "join", "node_id": "blank"}
    write_members(tmp_path, nodes, swarm_member=joined, **{"record arguments": ["swarm_port_probe"]})
    results = json.loads((tmp_path / "results.json").read_text())
    results["swarm_info"] |= {"managers": ["192.0.2.1:2377"], "encryption": {"state": "on", "level": 16}}
    (tmp_path / "results.json").write_text(json.dumps(results))
    run = run_playbook(
        tmp_path, "[managers]\nm[1:3]\n[workers]\nworker-[1:2]\nblank", "swarm.cluster.site", *words
    )
    inspections = () if words else ("swarm_host_info", "swarm_host_plan")
    assert (run.code, {host for host, what in run.list_calls() if what not in inspections}) == (
        0,
        {"m1", "blank"},
    )
    (relayed,) = (
        one["relayed"] for host, what, one in run.calls if (host, what) == ("m1", "swarm_port_probe")
    )
    assert sorted(relayed) == ["m2", "m3", "worker-1", "worker-2"]


@LONG
def test_host_that_fails_to_converge_holds_up_no_workload(tmp_path):
    failure = {"blank swarm_program": {"failed": True, "msg": "no space left"}}
    write_members(tmp_path, [build_node("m1", "manager")], **failure)
    run = run_playbook(tmp_path, "[managers]\nm1 swarm_services=[]\n[workers]\nblank", "swarm.cluster.site")
    assert (run.code, ("m1", "swarm_workloads") in run.list_calls()) == (2, True)
    assert "The run did not finish on blank." in run.output
