"""Volumes that have no common snapshot: the advice is followed, and the data is read back."""

import asyncio
import re

import pytest

from swarm_agent.core.objects.spec.data_peers import PEERS_LABEL
from tests.sim.data.test_sim_stack_standbys import RECOMMENDED, STACK, play, service  # noqa: F401
from tests.sim.stacks.test_sim_large_stack import without_threads  # noqa: F401

VOLUME = "/swarm-agent/volumes/shop_data"


@pytest.mark.parametrize("has_backups", [False, pytest.param(True, marks=pytest.mark.slow)])
def test_snapshot_is_recovered_although_a_new_volume_has_none(play, has_backups):  # noqa: F811
    async def story(site, c):
        await site.start()
        await site.add_backup_target()
        top = RECOMMENDED | ({"x-swarm-backup": "offsite"} if has_backups else {})
        await site.deploy({"db": service("data:/d")}, **top)
        (group,) = await site.until_protected()
        await site.until("the backup", lambda: site.backups["shop_data"] or not has_backups, 900)
        await asyncio.sleep(5)
        rows = list(site.written["shop_data"])
        await asyncio.sleep(35)
        for storage in site.storages.values():
            storage.hangs.add("pull")
        await site.deploy({"db": service("data:/d"), "more": service("cache:/c")}, **top)
        await site.until("the backup", lambda: site.backups["shop_cache"] or not has_backups, 900)
        await asyncio.sleep(5)
        await c[group["Node"]].power_cut()
        for storage in site.storages.values():
            storage.hangs.clear()
        await asyncio.sleep(45)
        if has_backups:
            await c.api("POST", "/swarm-agent/departures", {"Lost": [group["Node"]]})
        else:
            advice = " ".join(await site.list_findings("VOLUME_UNAVAILABLE"))
            (copy,) = re.findall(r"swarmctl volume restore shop_data --copy (\d+)", advice)
            await c.api("POST", f"{VOLUME}/restore", {"Backup": f"copy:{copy}"})
        await site.until("the database", lambda: site.list_hosts("db"))
        assert site.storages[site.list_hosts("db")[0]].read("shop_data")[: len(rows)] == rows
        if has_backups:
            await site.until("the removal", lambda: len(c.store.nodes) == 2 and site.is_serving())

    play(story)


@pytest.mark.slow
def test_unrelated_databases_of_one_image_can_join_the_group(play):  # noqa: F811
    async def story(site, c):
        async def deploy(labels):
            databases = {name: service(f"{name}:/db", labels=labels) for name in ("data", "cache")}
            answer = await site.deploy({"web": service("uploads:/u"), **databases}, **RECOMMENDED)
            return answer["Standbys"]["Gaps"]

        await site.start()
        (gap,) = await deploy({})
        assert (
            f"{PEERS_LABEL} to alike. If they are not, set it to none, deploy, and run swarmctl stack move "
            "shop"
        ) in gap
        assert len(await site.until_protected()) == 3
        await deploy({PEERS_LABEL: "none"})
        await c.api("POST", f"{STACK}/move", {})
        await site.until("the move", lambda: not any(one.operation for one in c.store.volumes.all()))
        assert len(await site.until_protected()) == 1
        assert await deploy({PEERS_LABEL: "none"}) == []

    play(story)
