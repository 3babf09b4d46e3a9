"""When the role swarm_engine reloads and restarts the engine."""

import json

import pytest
from ansible.errors import AnsibleFilterError
from ansible.template import trust_as_template
from ansible_collections.swarm.cluster.plugins.filter.swarm_engine_plan import plan_engine
from ansible_collections.swarm.cluster.plugins.module_utils import _process

from tests.ansible.fake_hosts import run_playbook
from tests.ansible.fake_ssh import build_facts
from tests.ansible.test_engine_storage import CLASSIC, NFTABLES, build_templar

LIVE = {"live-restore": True}
POOLS = {"pools": ["172.17.0.0/16"]}
UNKNOWN = {"settings": None, "current": False}


def build_host(applied, *, has_agent=True, **engine):
    usual = {**CLASSIC, "pools": [], "pools_lost": False, "containers": 1, "running": 0}
    return {
        "engine": {**usual, "taken_up": {"settings": applied, "current": True}, **engine},
        "daemon_json": {"settings": applied, "reverted": applied},
        "units": {"swarm-agent.service": {"there": has_agent}},
    }


def list_actions(host, settings, **options):
    plan = plan_engine(host, settings, **options)
    return [name for name in ("reload", "restart") if plan[name]]


@pytest.mark.parametrize(
    ("host", "settings", "actions"),
    [
        (build_host(LIVE), LIVE, []),
        (build_host({}, taken_up=None), {**LIVE, "mtu": 1400}, []),
        (build_host(LIVE), {**LIVE, "debug": True}, ["reload"]),
        (build_host({**LIVE, "debug": True}), LIVE, ["reload", "restart"]),
        (build_host(LIVE), {**LIVE, "mtu": None}, ["reload", "restart"]),
        (build_host(LIVE, taken_up={"settings": LIVE, "current": False}), LIVE, ["reload"]),
        (build_host(LIVE, taken_up=UNKNOWN), LIVE, ["reload", "restart"]),
        (build_host({}, flags=["live-restore"], **POOLS), {"debug": True}, ["reload", "restart"]),
    ],
    ids=["same", "stopped", "reloadable", "removed", "null", "rewritten", "unknown", "flag"],
)
def test_actions_depend_on_what_the_engine_has_applied(host, settings, actions):
    assert list_actions(host, settings) == actions
    assert list_actions(host, settings, guest=True) == []


@pytest.mark.parametrize(
    ("engine", "has_agent", "actions"),
    [
        ({"containers": 0, **POOLS}, False, ["restart"]),
        ({"containers": 0}, False, ["reload"]),
        ({"containers": 0, **POOLS}, True, ["reload", "restart"]),
        ({"containers": 1, **POOLS}, False, ["reload", "restart"]),  # a paused one does not count as running
        ({"containers": None, **POOLS}, False, ["reload", "restart"]),
    ],
)
def test_only_a_new_host_without_containers_restarts_without_a_reload(engine, has_agent, actions):
    assert list_actions(build_host({}, has_agent=has_agent, **engine), LIVE) == actions


@pytest.mark.parametrize("record", [None, {"pid": 1, "started": 1, "identity": "old", "settings": {}}])
def test_run_that_is_interrupted_before_the_restart_of_a_new_host_is_continued(record):
    file = {"settings": LIVE, "identity": "new", "changed": 990}
    taken_up = _process.taken_up({"pid": 1, "started": 1}, file, record, started_ago=60, now=1000)
    host = build_host(LIVE, has_agent=False, containers=0, taken_up=taken_up, **POOLS)
    assert list_actions(host, LIVE) == ["restart"]


def test_run_that_is_interrupted_before_a_repair_is_continued():
    plan = plan_engine(build_host({}, **POOLS), LIVE)
    applied = _process.reloaded({}, LIVE, plan["reloadable"])
    assert "restart" in list_actions(build_host(applied, **POOLS), LIVE)


@pytest.mark.parametrize(("running", "switching"), [(0, []), (1, ["data-root"])])
def test_switch_of_storage_matters_only_to_running_containers(running, switching):
    assert plan_engine(build_host({}, running=running), {"data-root": "/srv"})["switching"] == switching


def test_unknown_forward_policy_is_refused():
    with pytest.raises(AnsibleFilterError, match="set it to auto, drop or accept"):
        plan_engine(build_host({}), NFTABLES, forward_policy="deny")


def test_installed_certificates_stay_if_none_are_listed():
    installed = [{"name": "old.test", "content": "kept"}]
    templar = build_templar({}, {}, {})
    templar.available_variables["swarm_agent_installed"] = {"registry_certificates": installed}
    assert templar.template(trust_as_template("{{ swarm_engine_certificates }}")) == installed


@pytest.mark.slow
def test_role_follows_the_plan(tmp_path):
    """One run with a new host, a member, a host whose storage would switch, and an upgrade."""
    unit = {"there": True, "state": "active", "enabled": True, "process": {"outdated": True}}
    hosts = {
        "blank-new": build_host({}, has_agent=False, containers=0, **POOLS),
        "member": build_host({}, **POOLS) | {"swarm": {**build_facts("member")["swarm"], "node_id": "id"}},
        "switching": build_host({}, running=1),
        "upgraded": build_host(LIVE, unit=unit),
    }
    platform = {"has_repository": False, "has_engine": True, "engine_packages": ["docker.io"]}
    platform |= {name: {} for name in ("network", "engine", "apparmor", "certificates")}
    results = {"record arguments": ["swarm_unit", "swarm_engine_settings"]}
    results["swarm_maintenance"] = {"silences": []}
    for name, facts in hosts.items():
        facts |= {key: build_facts(name)[key] | facts[key] for key in ("engine", "daemon_json")}
        results[f"{name} swarm_host_info"] = facts | {"platform": platform}
    (tmp_path / "results.json").write_text(json.dumps(results))
    (tmp_path / "ca.pem").write_text("certificate\n")
    variables = {"swarm_engine_registries": [{"name": "registry.test", "ca": "ca.pem"}]}
    play = {"hosts": "all", "serial": 1, "gather_facts": False, "roles": ["swarm.cluster.swarm_engine"]}
    (tmp_path / "play.json").write_text(json.dumps([play | {"vars": variables}]))
    inventory = """[managers]
member
[workers]
blank-new
upgraded swarm_engine_upgrade=true
switching swarm_engine_settings='{"data-root": "/srv"}'
"""
    run = run_playbook(tmp_path, inventory, "play.json", ANSIBLE_PIPELINING="true")
    steps = {name: [] for name in hosts}
    for host, what, arguments in run.calls:
        if what in ("swarm_unit", "swarm_maintenance", "swarm_packages"):
            steps[host].append(arguments.get("state", what))
    assert steps == {
        "blank-new": ["restarted", "started"],
        "member": ["reloaded", "swarm_maintenance", "restarted", "swarm_maintenance", "started"],
        "upgraded": ["swarm_packages", "restarted", "started"],
        "switching": [],
    }
    assert "switching: data-root switches the engine's storage" in run.output
    sent = [
        arguments["certificates"] for _host, what, arguments in run.calls if what == "swarm_engine_settings"
    ]
    assert sent == [[{"name": "registry.test", "content": "certificate\n"}]] * 3
