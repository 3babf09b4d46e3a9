"""No client begins a wait that only a person can end."""

import pytest

from swarm_agent.core.objects.volumes import MAINTENANCE_LABEL
from tests.sim.data.test_sim_left_data import LABEL, PG, site  # noqa: F401

PLACE = {"placement": {"constraints": ["node.role==worker"]}}


def apply(site, source="old", **more):  # noqa: F811
    """Return the module's result, and the simulated seconds that it took."""
    loop = site.project.swarm.sim.loop
    began = loop.time()
    return site.apply(source, **PLACE, **more), loop.time() - began


@pytest.mark.parametrize("loss", ["down", pytest.param("drain", marks=pytest.mark.slow)])
def test_unchanged_task_fails_at_once_while_its_host_is_lost(site, loss):  # noqa: F811
    assert not apply(site)[0].get("failed")
    ((host, _),) = site.list_running()
    site.do(
        host.power_cut() if loss == "down" else site.cluster.set_node(host.name, Availability="drain"), 40
    )
    result, seconds = apply(site)
    assert (result["failed"], result["changed"], seconds < 5) == (True, False, True)
    assert f"is on node {host.name}" in result["msg"]
    assert "set wait: false" in result["msg"]
    assert not apply(site, wait=False)[0].get("failed")
    assert not apply(site, labels={"swarm-agent.volume-affinity": "prefer"})[0].get("failed")


def test_lists_get_a_remedy_that_their_entries_need_not_state(site):  # noqa: F811
    entry = {"name": "shop_db", "image": "postgres:17", "resolve_image": "never", **PLACE}
    lists = {"owner": "inventory", "services": [entry | {"mounts": [{"source": "old", "target": PG}]}]}
    assert not site.project.apply("swarm_workloads", **lists).get("failed")
    ((host, _),) = site.list_running()
    site.do(host.power_cut(), 40)
    message = site.project.apply("swarm_workloads", **lists)["msg"]
    assert ("--skip-tags workloads" in message, "wait: false" in message) == (True, False)


@pytest.mark.slow
def test_task_waits_for_a_host_in_maintenance(site):  # noqa: F811
    apply(site)
    ((host, _),) = site.list_running()
    site.do(site.cluster.set_node(host.name, Availability="drain", Labels={MAINTENANCE_LABEL: "true"}), 40)
    assert "awaited" in apply(site, wait_timeout=20)[0]


@pytest.mark.slow
def test_unchanged_stack_fails_at_once_while_its_host_is_lost(site):  # noqa: F811
    site.do(site.cluster.set_node("m1", Availability="drain"), 1)
    assert site.deploy("old").code == 0
    ((host, _),) = site.list_running()
    site.do(host.power_cut(), 40)
    output = site.deploy("old", options="--timeout 5")
    assert (output.code, f"is on node {host.name}" in output.err) == (2, True)


def test_held_service_fails_an_unchanged_task_at_once_but_can_be_started(site):  # noqa: F811
    apply(site)
    site.write()
    site.change("typo")
    result, seconds = apply(site, "typo")
    assert (result["failed"], f"{LABEL}=old" in result["msg"] or LABEL in result["msg"], seconds < 5) == (
        True,
    ) * 3
    site.project.succeed("stop shop_db")
    assert LABEL in site.project.succeed("start shop_db").err
    assert (bool(site.hold), site.read()) == (True, ["rows"])
