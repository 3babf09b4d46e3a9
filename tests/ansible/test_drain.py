"""``swarm_drain`` and the warning of ``swarm_node`` in a simulated swarm, and the playbook's tasks."""

import re
from types import SimpleNamespace

import pytest
import yaml
from ansible_collections.swarm.cluster.plugins.module_utils._client import Client
from ansible_collections.swarm.cluster.plugins.module_utils._shared.client import polling
from ansible_collections.swarm.cluster.plugins.module_utils._shared.client.requests import Unreachable

from swarm_agent.core.objects import features
from tests.ansible import fake_hosts, test_removal
from tests.ansible.test_playbooks import COLLECTION
from tests.ansible.test_removal import DB

site = test_removal.site
LOGS = {"image": "web:1", "volumes": ["/srv/logs:/logs"]}
PINNED = {"image": "web:1", "deploy": {"placement": {"constraints": ["node.hostname==w1"]}}}


def label(service, **labels):
    named = {f"swarm-agent.{name.replace('_', '-')}": value for name, value in labels.items()}
    return service | {"deploy": {"labels": named}}


@pytest.fixture
def drain(site, monkeypatch):
    monkeypatch.setattr(polling, "time", SimpleNamespace(sleep=site.sleep, monotonic=site.sim.loop.time))

    def run_step(step, hosts=("w1",), **options):
        nodes = [site.cluster[host].node_id for host in hosts]
        result = site.run("swarm_drain", step=step, nodes=nodes, **{"wait_timeout": 120, **options})
        return {**result, "changed": None} if result.get("failed") else result

    return run_step


def list_down(result):
    return [(one["Service"], one["Code"]) for one in result.get("down", ())]


def list_actions(result):
    return [one["Action"] for one in result["remedies"]]


def list_hosts(site, service="shop_db"):
    store = site.cluster.store
    tasks = (task for task in store.tasks.all() if task.service_name == service and task.ready)
    return sorted(store.nodes.get(task.node_id).description.hostname for task in tasks)


def set_tools(site, tools, hosts=("w1", "w2")):
    for host in hosts:
        site.volumes.storages[host].tools = tools
    site.sleep(70)


def test_drain_is_refused_until_the_data_goes_along(site, drain, tmp_path):
    site.start({"db": DB, "queue": {"image": "web:1", "volumes": ["/data"]}}, tmp_path)
    refused = drain("plan")
    assert list_down(refused) == [("shop_db", "data"), ("shop_queue", "data")]
    assert list_actions(refused) == ["move_data", "accept_outage"]
    assert re.findall(r"cluster_\w+=true", refused["msg"]) == [
        "cluster_move_data=true",
        "cluster_accept_outage=true",
    ]
    planned = drain("plan", move_data=True)
    assert (planned["unequipped"], planned["expected"]) == ([], {"shop_db": 1, "shop_queue": 1})
    predicted = drain("complete", move_data=True, _ansible_check_mode=True)
    assert (predicted["changed"], list(site.cluster.store.volumes.all())) == (True, [])
    rows = list(site.volumes.storages["w1"].read("shop_data"))
    done = drain("complete", move_data=True)
    assert (done["changed"], done["changes"], predicted["changes"]) == (True, *[planned["changes"]] * 2)
    assert list_hosts(site) == list_hosts(site, "shop_queue") == ["w2"]
    assert site.volumes.storages["w2"].read("shop_data")[: len(rows)] == rows
    assert not site.run("swarm_node", node="w1", availability="drain", wait=False).get("warnings")
    again = drain("complete", move_data=True)
    assert (again["changed"], again["expected"]) == (False, planned["expected"])


def test_data_that_cannot_move_stops_the_drain_before_any_move(site, drain, tmp_path):
    site.start({"db": DB, "logs": LOGS, "web": PINNED}, tmp_path)
    for step in ("plan", "complete"):
        refused = drain(step, move_data=True)
        assert list_down(refused) == [("shop_logs", "data"), ("shop_web", "no-node")]
        assert list_actions(refused) == ["accept_outage"]
        assert "host path /srv/logs on w1, which cannot move" in refused["msg"]
    assert list_hosts(site) == ["w1"]
    accepted = drain("complete", move_data=True, accept_outage=True)
    assert (accepted["changed"], accepted["expected"], list_hosts(site)) == (True, {"shop_db": 1}, ["w2"])


def test_module_for_nodes_warns_once_and_drains(site, drain, tmp_path):
    site.start({"db": DB}, tmp_path)
    options = {"node": "w1", "availability": "drain", "wait": False}
    assert not site.run("swarm_node", **options, accept_outage=True, _ansible_check_mode=True).get("warnings")
    (warning,) = site.run("swarm_node", **options)["warnings"]
    assert "shop_db.1 would wait for volume shop_data on w1" in warning
    site.sleep(20)
    assert list_hosts(site) == []
    assert list_down(drain("plan")) == [("shop_db", "data")]
    assert drain("complete", move_data=True)["changed"]
    assert list_hosts(site) == ["w2"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("services", "down"),
    [
        ({"db": label(DB, volume_affinity="prefer")}, []),
        ({"db": label(DB, volume_affinity="ignore")}, []),
        ({"db": label(DB, **{"volume.on_drain": "move"})}, []),
        ({"db": label(DB, **{"volume.standbys": "1"})}, []),
        ({"db": label(DB, **{"volume.standbys": "1", "volume.on_drain": "wait"})}, ["shop_db"]),
        ({"db": DB | {"deploy": {"mode": "global"}}}, []),
        ({"db": DB, "worker": DB | {"command": "work"}}, ["shop_db", "shop_worker"]),
        ({"db": DB | {"volumes": ["data:/data", "/srv/logs:/logs"]}}, ["shop_db"]),
        ({"db": PINNED}, ["shop_db"]),
    ],
    ids=[
        "cache",
        "ignored",
        "on-drain",
        "standby",
        "standby-waits",
        "global",
        "shared",
        "bind",
        "constraint",
    ],
)
@pytest.mark.parametrize("maintenance", [False, True], ids=["plain", "maintenance"])
def test_prediction_is_what_a_drain_does(site, drain, tmp_path, services, down, maintenance):
    site.start(services, tmp_path)
    site.sleep(90)
    if maintenance:
        site.sim.run(site.cluster.set_node("w1", Labels={"swarm-agent.maintenance": "true"}))
    predicted = [service for service, _ in list_down(drain("plan"))]
    assert maintenance or predicted == down
    site.set_availability("w1", "drain")
    site.sleep(60)
    assert [f"shop_{name}" for name in services if list_hosts(site, f"shop_{name}") != ["w2"]] == predicted


@pytest.mark.slow
def test_shared_volume_moves_once_and_idle_data_goes_along(site, drain, tmp_path):
    idle = {"image": "web:1", "volumes": ["/data"]}
    site.start({"db": idle, "web": DB, "worker": DB | {"command": "work"}}, tmp_path)
    site.scale(0)
    assert [service for service, _ in list_down(drain("plan"))] == ["shop_web", "shop_worker"]
    assert not drain("complete", move_data=True).get("failed")
    site.set_availability("w1", "drain")
    site.scale(1)
    assert [list_hosts(site, f"shop_{name}") for name in ("db", "web", "worker")] == [["w2"]] * 3


@pytest.mark.slow
def test_data_goes_to_no_node_that_is_drained_too(site, drain, tmp_path):
    site.start({"db": DB}, tmp_path)
    assert list_actions(drain("plan", hosts=("w1", "w2"))) == ["accept_outage"]
    site.set_availability("m1", "active")
    assert drain("complete", hosts=("w1", "w2"), move_data=True)["changed"]
    assert list_hosts(site) == ["m1"]


@pytest.mark.slow
@pytest.mark.parametrize(("labels", "code"), [({}, "data"), ({"volume.on_drain": "move"}, "blocked-move")])
def test_plan_names_the_nodes_that_need_the_tools(site, drain, tmp_path, labels, code):
    set_tools(site, ())
    site.start({"db": label(DB, **labels)}, tmp_path)
    ids = sorted(site.cluster[host].node_id for host in ("w1", "w2"))
    refused = drain("plan")
    assert (list_down(refused), list_actions(refused)[0]) == ([("shop_db", code)], "move_data")
    planned = drain("plan", move_data=True)
    assert (planned["unequipped"], len(planned["addresses"])) == (ids, 3)
    assert "w2 has no rsync" in drain("plan", move_data=True, equip=[site.node_id])["msg"]
    assert drain("plan", move_data=True, equip=[])["failed"]
    assert "does not report the tools" in drain("complete", move_data=True, equip=ids, wait_timeout=5)["msg"]
    removal = site.run("swarm_departure", step="remove", absent=[site.node_id])["msg"]
    assert "cluster_move_data=true" in removal
    if not labels:
        assert "--leave-data" in removal
        assert "cluster_move_data=true" in site.refuse()
    set_tools(site, ("rsync",))
    assert drain("complete", move_data=True, equip=ids)["changed"]
    assert list_hosts(site) == ["w2"]


@pytest.mark.slow
@pytest.mark.parametrize("fault", ["copy", "activate", "hang", "response"])
def test_failed_move_leaves_the_service_running_and_a_second_run_ends_it(
    site, drain, tmp_path, monkeypatch, fault
):
    def lose_responses(_client, method, *request):
        response = site.exchange(method, *request)
        if method == "POST":
            raise Unreachable("connection reset")
        return response

    site.start({"db": DB}, tmp_path)
    target = site.volumes.storages["w2"]
    with monkeypatch.context() as patch:
        if fault == "hang":
            patch.setattr(target, "hangs", {"pull"})
        elif fault == "response":
            patch.setattr(Client, "exchange", lose_responses)
        else:
            patch.setattr(target, "late_errors", {"pull" if fault == "copy" else fault: "disk error"})
        assert "Run the playbook again" in drain("complete", move_data=True, wait_timeout=30)["msg"]
        site.sleep(20)
        assert list_hosts(site) == ["w2" if fault == "response" else "w1"]
    assert not drain("complete", move_data=True).get("failed")
    assert list_hosts(site) == ["w2"]


@pytest.mark.slow
def test_service_that_fails_on_its_new_node_fails_each_run(site, drain, tmp_path):
    site.start({"db": DB}, tmp_path)
    assert drain("complete", move_data=True)["changed"]
    site.sim.run(site.cluster["w2"].power_cut())
    site.sleep(60)
    assert "shop_db does not run after the move" in drain("complete", move_data=True, wait_timeout=10)["msg"]


@pytest.mark.slow
@pytest.mark.parametrize("site", [features.PREVIOUS], indirect=True)
def test_data_goes_along_at_a_pinned_level(site, drain, tmp_path):
    site.start({"db": DB}, tmp_path)
    assert list_down(drain("plan")) == [("shop_db", "data")]
    assert drain("complete", move_data=True)["changed"]
    assert (list_hosts(site), site.cluster.store.feature_level) == (["w2"], features.PREVIOUS)


@pytest.mark.slow
def test_only_an_accepted_outage_needs_no_plan(site, drain, monkeypatch):
    def exchange(_client, method, url, *request):
        if "drain-plan" in url:  # an older agent passes it to the engine
            return SimpleNamespace(status=404, getheader=lambda _: None), b'{"message":"page not found"}'
        return site.exchange(method, url, *request)

    monkeypatch.setattr(Client, "exchange", exchange)
    assert "cluster_accept_outage=true" in drain("plan")["msg"]
    assert drain("plan", move_data=True, accept_outage=True)["failed"]
    accepted = drain("plan", accept_outage=True)
    assert (accepted["changed"], len(accepted["warnings"])) == (False, 1)
    drained = site.run("swarm_node", node="w1", availability="drain", wait=False)
    assert (drained["changed"], len(drained["warnings"])) == (True, 1)


@pytest.mark.slow
def test_each_replica_takes_its_own_volume(site, drain, tmp_path):
    site.start({"db": {"image": "web:1", "volumes": ["/data"], "deploy": {"replicas": 2}}}, tmp_path)
    site.scale(3)
    assert [one["Slot"] for one in drain("plan")["down"]] == [1, 2]
    done = drain("complete", move_data=True)
    assert (done["changed"], done["expected"], list_hosts(site)) == (True, {"shop_db": 3}, ["w2"] * 3)


def test_hosts_get_the_role_s_own_settings():
    (block,) = yaml.safe_load((COLLECTION / "playbooks/tasks/enable_moves.yml").read_text())
    options = {name: value for task in block["block"] for name, value in task.items()}
    role = COLLECTION / "roles/swarm_agent"
    unit = (role / "templates/swarm-agent.service.j2").read_text()
    branches = r"{% if swarm_agent_volumes \| bool %}\n(.*?){% else %}\n(.*?){% endif %}"
    ((enabled, disabled),) = re.findall(branches, unit, re.DOTALL)
    assert unit.count("swarm_agent_volumes") == 1
    edit = options["ansible.builtin.replace"]
    assert re.sub(edit["regexp"], edit["replace"], disabled) == enabled
    variables = {
        name: value
        for file in ("defaults", "vars")
        for name, value in yaml.safe_load((role / file / "main.yml").read_text()).items()
    }
    restart = options["swarm.cluster.swarm_unit"]
    assert restart["files"] == variables["swarm_agent_own_files"]
    assert restart["program"] == variables["swarm_agent_directory"]
    assert f"default({variables['swarm_agent_volume_port']})" in block["vars"]["cluster_volume_port"]


INVENTORY = """
[managers]
manager-1
[workers]
worker-1
worker-2
worker-3 swarm_agent_open_ports=true swarm_agent_volume_port=7000
worker-4 swarm_agent_volumes=false
dead-1
"""
MOVE = ("swarm.cluster.drain", "--limit=worker-1,worker-2", "-e", "cluster_move_data=true")
ENABLING = ["swarm_packages", "replace", "lineinfile", "swarm_unit"]


def play_drain(folder, *words, **results):
    roles = {"manager-1": "manager", **{f"worker-{number}": "worker" for number in range(1, 5)}}
    nodes = [{"ID": name, "Spec": {"Role": role}} for name, role in roles.items()]
    plan = {"changes": ["a move"], "unequipped": ["worker-1", "worker-3"], "addresses": [], "expected": {}}
    results["manager-1 swarm_info"] = {"manager": True, "state": "active"}
    results["record arguments"] = ["swarm_drain", "swarm_firewall", "swarm_node"]
    fake_hosts.write_members(folder, nodes, swarm_drain=plan, **results)
    run = fake_hosts.run_playbook(folder, INVENTORY, *words)
    changing = (*ENABLING, "swarm_firewall", "swarm_node")
    calls = [(host, name) for host, name in run.list_calls() if name in changing]
    return run, calls, [arguments for _, name, arguments in run.calls if name == "swarm_drain"]


@pytest.mark.slow
def test_playbook_equips_only_the_hosts_of_the_plan_and_drains_last(tmp_path):
    run, calls, steps = play_drain(tmp_path, *MOVE)
    assert (run.code, "former nodes keep copies" in run.output) == (0, True)
    assert calls == [
        *(("worker-1", name) for name in ENABLING),
        *(("worker-3", name) for name in ("swarm_packages", "swarm_firewall", *ENABLING[1:])),
        *[("manager-1", "swarm_node")] * 4,
    ]
    assert [(one["step"], one.get("equip")) for one in steps] == [
        ("plan", None),
        ("plan", ["manager-1", "worker-1", "worker-2", "worker-3"]),
        ("complete", ["worker-1", "worker-3"]),
        ("complete", []),
    ]
    assert {tuple(one["nodes"]) for one in steps} == {("worker-1", "worker-2")}
    assert [one["ports"] for _, name, one in run.calls if name == "swarm_firewall"] == [["7000/tcp"]]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("failing", "count"),
    [("manager-1 swarm_drain 2", 0), ("worker-1 swarm_unit", 4), ("manager-1 swarm_drain 3", 9)],
    ids=["plan", "restart", "move"],
)
def test_playbook_drains_nothing_after_a_failure(tmp_path, failing, count):
    run, calls, _ = play_drain(tmp_path, *MOVE, **{failing: {"failed": True, "msg": "planted"}})
    assert (run.code != 0, "planted" in run.output, len(calls)) == (True, True, count)


@pytest.mark.slow
def test_playbook_refuses_to_ignore_the_move(tmp_path):
    run, calls, _ = play_drain(tmp_path, *MOVE, "-e", "cluster_availability=pause")
    assert (run.code, "applies only to a drain: omit" in run.output, calls) == (2, True, [])


@pytest.mark.slow
def test_playbook_without_options_checks_before_and_after_the_drain(tmp_path):
    run, calls, steps = play_drain(tmp_path, *MOVE[:2])
    assert (run.code, calls) == (0, [("manager-1", "swarm_node")] * 4)
    assert [(one["step"], one["move_data"], one["accept_outage"]) for one in steps] == [
        ("plan", False, False),
        ("complete", False, False),
    ]
