"""``swarm_departure`` in a simulated swarm."""

import functools
from types import SimpleNamespace
from unittest import mock

import pytest
from ansible_collections.swarm.cluster.plugins.action import swarm_departure as action
from ansible_collections.swarm.cluster.plugins.module_utils._shared.client import polling
from ansible_collections.swarm.cluster.plugins.modules import swarm_departure
from ansible_collections.swarm.cluster.plugins.plugin_utils.departure_plan import changes_standbys

from swarm_agent.core.objects.enums import NodeState
from tests.ansible import test_removal, test_stack_standbys
from tests.ansible.test_credentials import Modules
from tests.ansible.test_removal import DB
from tests.ansible.test_stack_standbys import declare, equip
from tests.lib.data_judge.faults import blackout
from tests.sim.core.test_planned_restarts import update_swarm

site, run = test_removal.site, test_stack_standbys.run
HOST_PATH = {"db": DB, "logs": {"image": "web:1", "volumes": ["/srv/logs:/logs"]}}


@pytest.fixture
def depart(site, monkeypatch):
    monkeypatch.setattr(polling, "time", SimpleNamespace(sleep=site.sleep, monotonic=site.sim.loop.time))

    def run_step(step, mode="absent", **options):
        return site.run("swarm_departure", step=step, **{mode: [site.node_id]}, **options)

    return run_step


def list_hosts(site):
    return sorted(node.description.hostname for node in site.cluster.store.nodes.all())


@pytest.mark.parametrize("step", ["remove", "rescue"])
def test_data_moves_as_predicted_before_the_node_is_removed(site, depart, tmp_path, step):
    site.start({"db": DB}, tmp_path)
    predicted = depart(step, _ansible_check_mode=True)
    site.sleep(20)
    assert "w1" in list_hosts(site)
    started = depart(step)
    assert started["changes"] == predicted["changes"]
    assert started["changes"][0].startswith("move shop_data from w1 to w2")
    assert not depart(step, resume=started["removed"]).get("failed")
    assert list_hosts(site) == ["m1", "w2"]


def test_host_path_refuses_the_removal_and_leaves_a_reset_to_its_own_checks(site, depart, tmp_path):
    site.start(HOST_PATH, tmp_path)
    assert depart("inspect")["obstacles"][0]["Code"] == "host-path"
    assert depart("remove")["msg"].startswith("no node was removed:\nservice shop_logs writes to host path")
    assert depart("rescue")["removed"] == []
    site.refuse()


def test_prediction_counts_hosts_that_have_not_joined(site, depart, tmp_path):
    site.start({"db": DB}, tmp_path)
    site.set_availability("w2", "drain")
    assert depart("remove", _ansible_check_mode=True)["failed"]
    predicted = depart("remove", joining=[{"Hostname": "new", "Role": "worker"}], _ansible_check_mode=True)
    assert predicted["changes"][0].startswith("move shop_data from w1 to new")


def test_node_that_sends_heartbeats_is_refused_as_lost_before_any_change(depart):
    assert depart("inspect", "lost")["msg"].startswith("no node was removed")


def test_lost_node_is_accepted_once_a_new_leader_has_marked_it_down(site, depart):
    # A busy leader stretches the period like this, and its own wait for unknown nodes is then too short.
    site.sim.run(update_swarm(site.cluster, Dispatcher={"HeartbeatPeriod": 30 * 10**9}))
    site.sim.run(blackout(site.cluster, site.cluster["w1"]))
    site.sleep(2)
    assert site.cluster.store.nodes.get(site.node_id).status.state == NodeState.UNKNOWN
    assert depart("inspect", "lost", wait_timeout=0)["msg"].startswith("no node was removed")
    assert depart("inspect", "lost")["obstacles"] == []


@pytest.mark.slow
def test_earlier_failover_is_a_loss_and_no_change(site, depart, tmp_path):
    settings = {"standbys": "1", "failover": "auto", "failover.max-loss": "5m"}
    labels = {f"swarm-agent.volume.{name}": value for name, value in settings.items()}
    site.start({"db": DB | {"deploy": {"labels": labels | {"swarm-agent.singleton": "strict"}}}}, tmp_path)
    site.volumes.max_loss_s = 300
    site.sleep(90)
    site.sim.run(site.cluster["w1"].power_cut())
    site.sleep(240)
    predicted = depart("remove", "lost", _ansible_check_mode=True)
    assert predicted["changes"] == ["remove the node w1"]
    assert predicted["losses"][0].startswith("shop_data of w1 has continued on w2")


def test_unlisted_worker_is_removed_once_it_has_been_down_long_enough(site, depart, tmp_path):
    site.start({"web": {"image": "web:1"}}, tmp_path)
    assert depart("prune", "lost", down_for="0s")["removed"] == []
    site.sim.run(site.cluster["w1"].power_cut())
    site.sleep(90)
    assert depart("prune", "lost", down_for="2m")["removed"] == []
    assert depart("prune", "lost", down_for="1m", _ansible_check_mode=True)["changes"] == [
        "remove the node w1"
    ]
    site.sleep(10)
    started = depart("prune", "lost", down_for="1m")
    assert not depart("prune", "lost", down_for="1m", resume=started["removed"]).get("failed")
    assert (started["changed"], list_hosts(site)) == (True, ["m1", "w2"])


@pytest.mark.parametrize(
    ("service", "data"),
    [
        (DB, "shop_data"),
        (DB | {"deploy": {"labels": {"swarm-agent.volume-affinity": "ignore"}}}, "shop_data"),
        (DB | {"deploy": {"labels": {"swarm-agent.volume.standbys": "1"}}}, "shop_data"),
        (HOST_PATH["logs"], "/srv/logs"),
    ],
    ids=["needed", "left-behind", "recoverable", "host-path"],
)
def test_unlisted_worker_with_data_stays(site, depart, tmp_path, service, data):
    site.start({"db": service}, tmp_path)
    site.sleep(30)
    site.sim.run(site.cluster["w1"].power_cut())
    site.sleep(90)
    result = depart("prune", "lost", down_for="1m")
    assert (result["removed"], f"w1 stays: it may have data in {data}" in str(result)) == ([], True)
    assert result["kept"] == [site.node_id]
    assert site.cluster.store.nodes.get(site.node_id).departure is None


def test_unlisted_manager_stays():
    node = {"Spec": {"Role": "manager"}, "Status": {"State": "down"}}
    assert not swarm_departure.DepartureModule.is_prunable(mock.Mock(), node, 0)


def test_timeout_names_the_move_and_a_cancellation_keeps_the_node(site, depart, tmp_path):
    site.start({"db": DB}, tmp_path)
    nodes = depart("remove")["removed"]
    assert "the removal of w1 ends" in depart("remove", resume=nodes, wait_timeout=0)["awaited"]
    assert [depart("cancel")["changed"] for _ in range(2)] == [True, False]
    assert "cancelled the removal of w1" in depart("remove", resume=nodes)["msg"]


@pytest.mark.slow
def test_rescue_that_keeps_failing_leaves_a_reset_to_its_own_checks(site, depart, tmp_path, monkeypatch):
    site.start({"db": DB}, tmp_path)
    site.volumes.storages["w2"].errors["pull"] = "no space left on device"
    monkeypatch.setattr(action, "time", SimpleNamespace(monotonic=site.sim.loop.time))
    monkeypatch.setattr(action, "_RESCUE_PATIENCE_S", 20)
    plugin = mock.Mock(_task=SimpleNamespace(args={"step": "rescue", "wait_timeout": 60}))
    plugin._call = lambda step="rescue", absent=(), **more: depart(step, **more)
    plugin._give_up = functools.partial(action.ActionModule._give_up, plugin)
    assert action.ActionModule._wait(plugin, depart("rescue")["removed"])["removed"] == []
    assert "no space left" in plugin._display.warning.call_args.args[0]
    assert not depart("cancel")["changed"]
    site.refuse()


@pytest.mark.parametrize(
    ("before", "after", "expected"),
    [
        ({"Labels": {"swarm-agent.standby-group": "shop"}}, {"Labels": {}}, True),
        ({"service db": {"Labels.swarm-agent.standby-group": "shop"}}, {"service db": {}}, True),
        ({"service db": {"Labels.swarm-agent.standby-group": None}}, {"service db": {}}, False),
        ({"service standby": {"Image": "web:1"}}, {"service standby": {"Image": "web:2"}}, False),
        ("a config's text", "another", False),
    ],
)
def test_only_a_change_of_standby_labels_can_resolve_their_obstacle(before, after, expected):
    assert changes_standbys(before, after) == expected


@pytest.mark.parametrize("keeps_line", [True, False])
def test_prediction_of_the_workloads_shows_whether_standbys_remain(run, capsys, keeps_line):
    async def story(shop):
        equip(shop)
        modules, stack = Modules(shop.home, capsys), declare(shop)
        await modules.run("swarm_stack", detach=True, **stack)
        text = (shop.folder / "compose.yaml").read_text().replace("db:1", "db:2")
        shop.write("compose.yaml", text if keeps_line else text.partition("\n")[2])
        lists = {"owner": "inventory", "stacks": [stack | {"adopt": True}]}
        (diff,) = (await modules.run("swarm_workloads", check=True, **lists))["diff"]
        assert changes_standbys(diff["before"], diff["after"]) != keeps_line

    run(story)
