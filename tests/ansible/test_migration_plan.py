"""Which agents restart together, and what stops the playbooks before any change."""

import json
import re

import pytest
from ansible_collections.swarm.cluster.plugins.module_utils import _upgrade
from ansible_collections.swarm.cluster.plugins.module_utils._shared.client import release_check
from ansible_collections.swarm.cluster.plugins.plugin_utils import migration_plan, site_plan
from ansible_collections.swarm.cluster.plugins.plugin_utils.migration_plan import SwarmSurvey

from devtools import released
from swarm_agent.core.objects import features
from tests.ansible.fake_hosts import run_playbook
from tests.ansible.test_playbooks import COLLECTION

OLD, PREVIOUS, NEW = "0.9.0+a", "0.13.0+a", "0.14.0+a"
LOOKS = ("probe", "swarm_host_info", "swarm_info", "swarm_upgrade_info", "swarm_host_plan")


def build_node(name, version, state="ready"):
    return {
        "ID": name,
        "Spec": {"Role": "manager" if name.startswith("m") else "worker"},
        "Status": {"State": state},
        "Description": {"Hostname": name, "AgentVersion": version, "Engine": {"EngineVersion": "28"}},
    }


def build_facts(node, state="active", **flags):
    is_due = node["Description"]["AgentVersion"] in (OLD, "")
    return {
        "stored": {"node_id": node["ID"], "role": node["Spec"]["Role"]},
        "swarm": {"state": state, "reason": "", "node_id": node["ID"], "manager": node["ID"][0] == "m"},
        "migration": {"is_due": is_due, "is_unfinished": False, "has_started": False, **flags},
    }


def survey(level, *, down=(), outside=(), **versions):
    nodes = [build_node(name, one, "down" if name in down else "ready") for name, one in versions.items()]
    members = {node["ID"]: build_facts(node) for node in nodes if node["ID"] not in outside}
    return SwarmSurvey(members, level, nodes if level else [])


@pytest.mark.parametrize(
    ("swarm", "hosts", "running", "is_reversible"),
    [
        (survey(15, m1=PREVIOUS, w1=NEW), "", "", True),
        (survey(11, m1=OLD, m2=PREVIOUS, w1=PREVIOUS), "m1 m2 w1", "m1 m2 w1", True),
        (survey(14, m1=PREVIOUS, w1=PREVIOUS), "m1 w1", "m1 w1", True),  # it was pinned
        (survey(None, m1=OLD, w1=PREVIOUS), "m1 w1", "", True),
        (survey(15, m1=PREVIOUS, w1=OLD, w2=PREVIOUS), "w1", "w1", True),
        (survey(16, m1=NEW, w1=OLD, down=["w1"]), "w1", "", False),
        (survey(16, m1=NEW, m2=OLD, m3=NEW), "m2", "m2", False),
    ],
)
def test_hosts_are_selected_by_release_and_level(swarm, hosts, running, is_reversible):
    planned = migration_plan.plan(swarm)
    assert (planned["hosts"], planned["running"]) == (hosts.split(), running.split())
    assert planned["is_reversible"] == is_reversible
    assert planned["backs_up"] == ("m1" in hosts)
    assert bool(migration_plan.describe_obstacle(swarm)) == bool(hosts)
    assert list(migration_plan.list_absences(swarm, [])) == []


def test_old_node_outside_the_run_is_named():
    planned = migration_plan.plan(survey(11, m1=OLD, w1=OLD, w2=PREVIOUS, down=["w1"], outside=["w1", "w2"]))
    assert (planned["hosts"], planned["left_out"]) == (["m1"], ["w1"])


@pytest.mark.parametrize(("level", "hosts", "finished"), [(16, ["w1"], ["m1"]), (None, ["m1", "w1"], [])])
def test_interrupted_migration_is_completed_and_never_rolled_back(level, hosts, finished):
    manager, worker = build_node("m1", NEW), build_node("w1", NEW)
    members = {
        "m1": build_facts(manager, is_unfinished=True, has_started=True),
        "w1": build_facts(worker, "absent", is_unfinished=True),
    }
    worker["Status"]["State"] = "down"
    planned = migration_plan.plan(SwarmSurvey(members, level, [manager, worker] if level else []))
    assert (planned["hosts"], planned["completed"], planned["is_reversible"]) == (hosts, finished, False)


@pytest.mark.parametrize(
    ("swarm", "missing"),
    [
        (survey(11, m1=OLD, w1=OLD, w2=OLD, outside=["w1", "w2"], down=["w2"]), "w1"),
        (survey(11, m1=OLD, m2=OLD, outside=["m2"], down=["m2"]), "m2"),
        (survey(13, m1=OLD, w1=PREVIOUS, outside=["m1"]), "m1"),
        (survey(15, m1=PREVIOUS, w1="", w2=PREVIOUS, outside=["w1", "w2"]), "w1"),
        (survey(None, m1=OLD), "m9"),
    ],
)
def test_missing_node_stops_the_upgrade(swarm, missing):
    (problem,) = migration_plan.list_absences(swarm, ["m9"])
    assert f"missing from this run: {missing}. " in problem
    assert "swarm.cluster.upgrade" in migration_plan.describe_obstacle(swarm)


@pytest.mark.parametrize("level", [15, 16])
def test_nodes_of_a_restored_old_backup_stop_nothing(level):
    former = [build_node("m1", ""), build_node("m2", OLD), build_node("w1", OLD, "unknown")]
    swarm = SwarmSurvey({"m1": build_facts(build_node("m1", NEW))}, level, former)
    assert (migration_plan.describe_obstacle(swarm), list(migration_plan.list_absences(swarm, []))) == (
        "",
        [],
    )


def test_host_that_the_swarm_has_removed_stops_the_upgrade():
    swarm = survey(11, m1=OLD, w1=OLD)
    (problem,) = migration_plan.list_absences(swarm._replace(nodes=swarm.nodes[:1]), [])
    assert "no node for w1" in problem


@pytest.mark.parametrize(
    ("swarm", "has_format_1", "steps"),
    [
        (survey(11, m1=OLD, w1=OLD), False, [("0.12.0", "upgrade"), ("0.13.0", "upgrade")]),
        (survey(13, m1="0.12.0+a", w1="0.12.0+a"), False, [("0.12.0", "site"), ("0.13.0", "upgrade")]),
        (survey(14, m1="0.12.0+a", w1=PREVIOUS, w2=OLD, down=["w2"]), False, [("0.13.0", "upgrade")]),
        (survey(14, m1=PREVIOUS, w1=PREVIOUS), False, [("0.13.0", "site")]),
        (survey(3, m1="", w1=""), True, []),
    ],
)
def test_refusal_for_a_lease_offers_the_way_that_avoids_the_kill(swarm, has_format_1, steps):
    refusal = migration_plan.describe_leases(swarm, {"w1": ["db"]}, has_format_1=has_format_1)
    assert "the tasks of db" in refusal
    assert re.findall(r"-([\d.]+)/collections ansible-playbook swarm.cluster.(\w+)", refusal) == steps


def test_leases_on_other_or_refused_nodes_do_not_matter():
    swarm = survey(16, m1=NEW, w1=OLD, down=["w1"])
    assert migration_plan.describe_leases(swarm, {"m1": ["db"], "w1": ["db"]}, has_format_1=False) == ""


def test_collection_and_agent_agree_on_the_previous_release():
    assert _upgrade.PREVIOUS_COMMIT == released.LATEST
    assert all(released.RECORDED[step.commit] == step.level for step in migration_plan.STEPS)
    assert features.compute_level(0, _upgrade.PREVIOUS_NAME) == features.PREVIOUS == release_check.PREVIOUS
    assert f"int < {features.PREVIOUS} " in (COLLECTION / "roles/swarm_agent/vars/main.yml").read_text()
    assert site_plan.RELAY_LEVEL == features.CURRENT


@pytest.mark.slow
@pytest.mark.parametrize(
    ("words", "refusal"),
    [
        (["swarm.cluster.upgrade", "--check"], "would kill the tasks of db"),
        (["swarm.cluster.upgrade", "-e", "swarm_agent_feature_level=14"], "pins the feature level at 14"),
        (["swarm.cluster.site"], "cannot be replaced one at a time"),
    ],
)
def test_playbook_stops_before_any_change(tmp_path, words, refusal):
    node = build_node("m1", OLD)
    facts = build_facts(node)
    facts["swarm"]["encryption"] = {"state": "unsupported", "level": 11, "reason": ""}
    results = {"swarm_host_info": facts, "swarm_migration": {"nodes": [node], "leased": {"m1": ["db"]}}}
    results["swarm_host_plan"] = {"changed": True}
    (tmp_path / "results.json").write_text(json.dumps(results | {"record arguments": ["swarm_migration"]}))
    run = run_playbook(tmp_path, "[managers]\nm1\n", *words)
    assert run.code
    assert refusal in run.output
    assert [one for _, module, one in run.calls if module not in LOOKS] in ([], [{"step": "inspect"}])


@pytest.mark.slow
def test_opt_out_of_encryption_is_stored_before_any_agent_stops(tmp_path):
    node = build_node("m1", OLD)
    facts = build_facts(node)
    facts["swarm"]["encryption"] = {"state": "unsupported", "level": 11, "reason": ""}
    results = {"swarm_host_info": facts, "swarm_migration": {"nodes": [node], "leased": {}}}
    results |= {"swarm_settings": {"failed": True}, "record arguments": ["swarm_migration"]}
    (tmp_path / "results.json").write_text(json.dumps(results))
    run = run_playbook(tmp_path, "[managers]\nm1 swarm_encrypt_networks=false\n", "swarm.cluster.upgrade")
    changes = [one for _, module, one in run.calls if module not in LOOKS]
    assert (run.code, changes) == (2, [{"step": "inspect"}, {"encrypt_networks": False}])
