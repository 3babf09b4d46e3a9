"""A project's file that no task has changed does not keep its service waiting for a node."""

import asyncio

import pytest

from swarm_agent.diagnostics.findings.what_if import Paper, Supposition, answer, model_of, present
from swarm_agent.wiring.control import CONTROL
from tests.sim.data.backups.test_sim_stack_backups import FILES, play, service, slow  # noqa: F401
from tests.sim.stacks.test_sim_large_stack import without_threads  # noqa: F401

# ruff: noqa: F811

CONF = "shop_dir.nginx.conf-8130e832.File"
RECOMMENDED = {"x-swarm-defaults": "recommended"}
BACKUPS = pytest.mark.parametrize("backup", ["offsite", pytest.param(None, marks=slow)])


async def deploy(site, backup, *volumes, more=None, unchanged=(CONF,)):
    """Return the host of nginx."""
    (site.folder / "nginx.conf").write_text("events {}")
    for host in site.cluster.hosts.values():
        host.files.unchanged = unchanged and set(unchanged)
    nginx = service("./nginx.conf:/etc/nginx.conf", *volumes)
    await site.deploy({"nginx": nginx}, backup, more=RECOMMENDED | (more or {}))
    await asyncio.sleep(12)
    return site.cluster.host_of(site.cluster.running("shop_nginx")[0].node_id)


def list_hosts(site):
    return [host.name for host in site.cluster.hosts.values() if host.engine.running()]


async def until_elsewhere(site, host, timeout_s):
    await site.until("nginx runs elsewhere", lambda: list_hosts(site) not in ([], [host.name]), timeout_s)
    await site.cluster.until_running("shop_nginx", 1)
    (new,) = list_hosts(site)
    assert any(site.cluster[new].files.seeded.values())
    return site.cluster[new]


async def list_warnings(site):
    return [text for text in await site.list_findings() if CONF in text and "backup" not in text]


@BACKUPS
def test_unchanged_file_is_made_again_and_a_late_write_is_reported(play, backup):
    async def story(site):
        first = await deploy(site, backup)
        first.files.unchanged = set()  # just before the power fails
        await first.power_cut()
        await until_elsewhere(site, first, 15)
        first.start()
        await asyncio.sleep(15)
        assert any(f"earlier data was left on {first.name}" in text for text in await list_warnings(site))
        await site.cluster.api("POST", f"/swarm-agent/volumes/{CONF}/use", {"Node": first.name})
        await site.until("it returns to the changed file", lambda: list_hosts(site) == [first.name])

    play(story)


@BACKUPS
def test_unchanged_file_follows_drains_without_a_warning(play, backup):
    async def story(site):
        host = await deploy(site, backup)
        for _ in range(2):
            await site.cluster.set_node(host.name, Availability="drain")
            drained, host = host, await until_elsewhere(site, host, 10)
            await site.cluster.set_node(drained.name, Availability="active")
            await asyncio.sleep(12)
            assert not await list_warnings(site)

    play(story)


@pytest.mark.parametrize(
    "case",
    [
        {"unchanged": ()},
        pytest.param({"unchanged": None}, marks=slow),
        pytest.param({"more": {"x-swarm-data": ["./nginx.conf"]}}, marks=slow),
    ],
    ids=["changed", "unknown", "declared"],
)
def test_file_that_may_hold_data_keeps_its_task_waiting(play, case):
    async def story(site):
        await (await deploy(site, "offsite", **case)).power_cut()
        await asyncio.sleep(25)
        assert not list_hosts(site)

    play(story)


@slow
def test_unchanged_file_waits_for_the_other_data_and_follows_it(play):
    async def story(site):
        host = await deploy(site, "offsite", "files:/u")
        await site.run("backup")
        await host.power_cut()
        await asyncio.sleep(25)
        assert not list_hosts(site)
        await site.run("restore", Force=True)
        assert (await until_elsewhere(site, host, 15)).name == site.record(FILES).hostname

    play(story, workers=3)


@BACKUPS
@pytest.mark.parametrize("unchanged", [(CONF,), ()])
def test_only_a_changed_file_ties_the_stack_to_its_node(play, backup, unchanged):
    async def story(site):
        host, c = await deploy(site, backup, unchanged=unchanged), site.cluster
        store, now = c.store, c.leader().manager.replica.now()
        model = model_of(
            Paper(tuple(store.snapshot()), store.index, store.feature_level, now, 4, ()), CONTROL
        )
        outcome = answer(model, present(model.store), Supposition((host.node_id,)), 4)
        has_data = "Data" in await c.api("GET", "/swarm-agent/stacks/shop")
        assert outcome.harm == bool(outcome.volumes) == has_data == (not unchanged)

    play(story)
