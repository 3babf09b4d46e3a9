"""Failover, verification and rekeying by the volume modules, in a simulated swarm."""

import asyncio
import functools
import math
import re
from types import SimpleNamespace

import pytest
from ansible_collections.swarm.cluster.plugins.module_utils._client import Client
from ansible_collections.swarm.cluster.plugins.module_utils._shared.client import polling

from swarm_agent.core.objects.stored.volume_records import DumpLoad
from tests.ansible.test_outcomes import Swarm, call_without_thread
from tests.lib.ansible_modules import run_module
from tests.lib.sim_cluster import simulation
from tests.sim.data.backups.test_sim_backups import record_steps
from tests.sim.data.backups.test_sim_retention import report_shrinking
from tests.sim.data.backups.test_sim_verification import STOP, set_hanging
from tests.sim.data.test_sim_stack_homes import SPREAD, Shop, service
from tests.sim.data.test_sim_volumes import REPLICATED, World


async def create_world(cluster):
    return World(cluster)


@pytest.fixture
def swarm(monkeypatch, capsys, tmp_path):
    monkeypatch.setattr(asyncio, "to_thread", call_without_thread)
    with simulation(1) as sim:
        found = Swarm(sim, functools.partial(run_module, capsys, str(tmp_path / "unused")))
        found.world = sim.run(create_world(sim.cluster))
        monkeypatch.setattr(Client, "exchange", lambda _client, *request: found.exchange(*request))
        monkeypatch.setattr(polling, "time", SimpleNamespace(monotonic=sim.loop.time, sleep=found.sleep))
        yield found


def test_failover_needs_consent_and_happens_once(swarm):
    world = swarm.world
    owner, standby = swarm.sim.run(world.deploy(REPLICATED))
    fail_over = functools.partial(swarm.run, "swarm_volume_move", name="data", failover=True)
    result = fail_over()
    assert (result["changed"], result["warnings"]) == (
        False,
        [f"no failover was made: data is available on {owner}"],
    )
    assert f"is available on {owner}" in fail_over(node=standby)["msg"]

    world.max_loss_s = math.inf
    swarm.sim.run(swarm.cluster[owner].power_cut())
    swarm.sim.run(world.until("the owner is lost", lambda: world.record.lost_at))
    loss = re.search(r"to confirm, set accept_loss: (\S+)$", fail_over(force=True)["msg"])[1]
    assert "set force: true" in fail_over(accept_loss=loss)["msg"]
    epoch, consent = world.record.epoch, {"accept_loss": loss, "force": True}
    predicted = fail_over(check=True, **consent)
    swarm.sleep(5)
    assert (predicted["changed"], predicted["node"], world.record.epoch) == (True, standby, epoch)

    result = fail_over(**consent)
    assert (result["changed"], result["node"], world.record.epoch) == (True, standby, epoch + 1)
    assert result["loss_seconds"] > 0
    again = fail_over(node=standby, **consent)
    assert (again["changed"], again["node"], again["warnings"]) == (False, standby, [])


def test_verification_loads_a_dump_on_request(swarm):
    world = swarm.world
    swarm.sim.run(world.deploy(STOP))
    assert "needs operation: verify" in swarm.run("swarm_volume_backup", name="data", load=True)["msg"]
    swarm.run("swarm_volume_backup", name="data")

    def load(state):
        world.load = DumpLoad(state=state, detail="the cause")
        return swarm.run("swarm_volume_backup", name="data", operation="verify", load=True)

    result = load("loaded")
    assert (result["changed"], result["loads"], result["warnings"]) == (False, {"data": "loaded"}, [])
    assert load("skipped")["warnings"] == ["data: no dump was loaded: the cause"]
    assert "its dump does not load: the cause" in load("failed")["msg"]


@pytest.mark.slow
def test_stack_is_gathered_once(monkeypatch, capsys, tmp_path):
    monkeypatch.setattr(asyncio, "to_thread", call_without_thread)
    with simulation(1) as sim:
        shop, swarm = (
            Shop.start(sim),
            Swarm(sim, functools.partial(run_module, capsys, str(tmp_path / "unused"))),
        )
        monkeypatch.setattr(Client, "exchange", lambda _client, *request: swarm.exchange(*request))
        monkeypatch.setattr(polling, "time", SimpleNamespace(monotonic=sim.loop.time, sleep=swarm.sleep))
        services = {"db": service("/d"), "cache": service("/c")}
        project = {"services": services, "x-swarm-defaults": "recommended", **SPREAD}
        deploy = functools.partial(
            swarm.run, "swarm_stack", name="shop", compose=[project], resolve_image="never"
        )
        assert len(deploy(check=True)["data"]["nodes"]) == len(deploy()["data"]["nodes"]) == 2
        swarm.sleep(5)
        move = functools.partial(swarm.run, "swarm_volume_move", stack="shop")
        predicted = move(check=True)
        assert (predicted["changed"], len(shop.find_hosts(*services))) == (True, 2)
        assert move()["volumes"] == predicted["volumes"]
        assert list(shop.find_hosts(*services)) == deploy()["data"]["nodes"] == [predicted["node"]]
        assert not move()["changed"]


@pytest.mark.slow
def test_verification_waits_for_its_result(swarm):
    world = swarm.world
    swarm.sim.run(world.deploy(STOP))
    verify = functools.partial(swarm.run, "swarm_volume_backup", operation="verify")
    assert swarm.run("swarm_volume_backup")["changed"]
    intact = world.record.last_backup.id
    assert (verify(check=True)["verified"], world.record.verification) == ({}, None)
    result = verify()
    assert (result["changed"], result["verified"]) == (False, {"data": intact})

    set_hanging(world, "verify")
    assert "timed out: the verify continues" in verify(wait_timeout=3)["msg"]
    set_hanging(world, "verify", hangs=False)
    assert verify()["verified"] == {"data": intact}

    swarm.run("swarm_volume_backup")
    world.damaged.add(world.record.last_backup.id)
    result = verify()
    assert (result["failed"], "the repository is damaged" in result["msg"]) == (True, True)
    result = verify(name="data", backup=intact)
    assert (result["verified"], "damaged" in result["warnings"][0]) == ({"data": intact}, True)


def test_shrunken_backup_is_reported_until_its_size_is_accepted(swarm):
    swarm.sim.run(swarm.world.deploy(STOP))
    back_up = functools.partial(swarm.run, "swarm_volume_backup", name="data")
    assert back_up()["shrunk"] == {}
    report_shrinking(swarm.world)
    result = back_up()
    assert result["shrunk"] == {"data": "5cbcea09"}
    assert "is much smaller than the earlier backup 5cbcea09" in result["warnings"][0]
    assert back_up(accept_size=True)["shrunk"] == {}


def test_rekey_removes_old_keys_only_on_request(swarm):
    swarm.sim.run(swarm.world.deploy(STOP))
    swarm.run("swarm_volume_backup")
    steps = record_steps(swarm.world)
    rekey = functools.partial(swarm.run, "swarm_volume_backup", name="data", operation="rekey")
    assert rekey(check=True, remove_old=True)["changed"]
    assert "removed_keys" not in rekey()
    assert list(rekey(remove_old=True)["removed_keys"]) == ["data"]
    assert [step.remove_keys for step in steps if step.action == "rekey"] == [False, True]


@pytest.mark.parametrize(
    ("module", "options", "path"),
    [
        ("move", {"node": "one", "force": True}, "force"),
        ("move", {"node": "one", "accept_loss": "1m"}, "accept_loss"),
        ("move", {"failover": True, "accept_loss": "soon"}, "accept_loss"),
        ("move", {"failover": True, "source": "one"}, "source"),
        ("move", {"failover": True, "node": ""}, "node"),
        ("move", {"name": None, "stack": "shop", "failover": True}, "failover"),
        ("move", {"stack": "shop"}, "name"),
        ("move", {"name": None, "node": "one"}, "name"),
        ("move", {"name": None, "stack": "", "node": "one"}, "stack"),
        ("backup", {"backup": "5cbcea09"}, "backup"),
        ("backup", {"name": None, "accept_size": True}, "accept_size"),
        ("backup", {"name": None, "operation": "verify", "backup": "5cbcea09"}, "backup"),
        ("backup", {"operation": "verify", "remove_old": True}, "remove_old"),
    ],
)
def test_invalid_option_is_rejected_by_name(capsys, tmp_path, module, options, path):
    options = {"name": "data", **options}
    assert run_module(capsys, str(tmp_path / "unused"), f"swarm_volume_{module}", **options)["path"] == path


def test_move_still_needs_a_node(capsys, tmp_path):
    result = run_module(capsys, str(tmp_path / "unused"), "swarm_volume_move", name="data")
    assert result["msg"].endswith("missing: node, stack")


@pytest.mark.parametrize(("labels", "ends"), [({}, ["data"]), (STOP, [])])
def test_backup_of_all_volumes_names_those_that_it_omits(swarm, labels, ends):
    swarm.sim.run(swarm.world.deploy(labels))
    assert [one.rpartition(": ")[2] for one in swarm.run("swarm_volume_backup")["warnings"]] == ends
