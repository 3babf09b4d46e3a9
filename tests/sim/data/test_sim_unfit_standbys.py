"""A standby lacks an image or a host path: the data waits for its owner, or returns to it."""

import asyncio

import pytest

from swarm_agent.data.engine.steps import RETRY
from tests.lib.sim_cluster import simulation
from tests.lib.sim_volumes import Row, SimVolumes

slow = pytest.mark.slow
GRACE_S = 20
LABELS = {"swarm-agent.standby-group": "site", "swarm-agent.volume.failover.grace-period": f"{GRACE_S}s"}
SERVICES = {"db": ("slow:1", "data"), "web": ("web:2", "uploads")}


class UnfitSite(SimVolumes):
    """Three managers, and a group of two services that mount ``/etc/site``. The third host has no pool."""

    shared = ("uploads",)
    together = ("data", "uploads")

    def _equip(self, host):
        super()._equip(host)
        host.settings["timing"] = "wan"
        host.paths.add("/etc/site")
        if host.name == "m3":
            host.volumes.tools = ("rsync",)

    async def begin(self):
        await self.cluster.start(3, 0)
        for name, (image, volume) in SERVICES.items():
            mounts = [
                {"Type": "volume", "Source": volume, "Target": "/data"},
                {"Type": "bind", "Source": "/etc/site", "Target": "/etc/site", "ReadOnly": True},
            ]
            await self.cluster.create(name, 1, image, Labels=LABELS, Container={"Mounts": mounts})
        await self.until(lambda: self.writer and len(self.record.standbys) == 1)
        await asyncio.sleep(18)
        return self.cluster[self.writer], self.cluster.host_of(self.record.standbys[0].node_id)

    @property
    def record(self):
        return self.cluster.store.volumes.get("data")

    @property
    def writer(self):
        """The host on which both services run, or ""."""
        first, second = (self.list_writers()[volume] for _, volume in SERVICES.values())
        return first[0] if first and first == second else ""

    async def until(self, condition, seconds=60):
        await self.cluster.until(
            "it", lambda: "" if self.cluster.leading() and condition() else self._describe(), seconds
        )

    def _describe(self):
        if not self.cluster.leading():
            return "no leader"
        return f"{self.record} {[(one.status.err, one.reasons) for one in self.cluster.store.tasks.all()]}"

    async def read_findings(self, code, field="What"):
        findings = (await self.cluster.api("GET", "/swarm-agent/doctor"))["Findings"]
        return " ".join(one[field] for one in findings if one["Code"] == code)

    def remove_images(self, host, *names):
        for name in names or SERVICES:
            del host.engine.registry[SERVICES[name][0]], host.engine.images[SERVICES[name][0]]

    async def fail_over(self, owner, standby):
        await owner.shut_down()
        await self.until(lambda: self.record.hostname == standby.name)

    async def assert_stays(self, standby):
        await asyncio.sleep(30)
        assert {one.hostname for one in self.cluster.store.volumes.all()} == {standby.name}
        assert not self.record.operation


def play(story):
    async def main(cluster):
        site = UnfitSite(cluster)
        await story(site, *await site.begin())
        site.check()

    with simulation(1) as sim:
        sim.run(main(sim.cluster))


@pytest.mark.parametrize("lack", ["image", pytest.param("path", marks=slow)])
def test_reboot_waits_for_the_owner_if_the_standby_lacks_something(lack):
    async def story(site, owner, standby):
        if lack == "image":
            site.remove_images(standby, "web")
            await standby.stop()
            standby.start()
        else:
            standby.paths.clear()
        await asyncio.sleep(18)
        named = "image web:2 cannot be pulled" if lack == "image" else "host path /etc/site is missing"
        assert named in await site.read_findings("VOLUME_REPLICATION_DEGRADED")
        await owner.shut_down()
        await asyncio.sleep(5)
        owner.start()
        await site.until(lambda: site.writer == owner.name)
        assert "failover" not in site.record.results

    play(story)


def test_standby_without_room_is_reported_before_an_outage():
    async def story(site, _owner, standby):
        cluster = site.cluster
        half = cluster.store.nodes.get(standby.node_id).description.memory_bytes // 2
        service = await cluster.api("GET", "/services/db")
        service["Spec"]["TaskTemplate"]["Resources"] = {"Reservations": {"MemoryBytes": half}}
        await cluster.api(
            "POST", "/services/db/update", service["Spec"], f"version={service['Version']['Index']}"
        )
        there = {"Constraints": [f"node.hostname=={standby.name}"]}
        for name, amount in (("fits", half), ("exceeds", 1 << 22)):
            assert not await site.read_findings("VOLUME_REPLICATION_DEGRADED")
            template = {"Resources": {"Reservations": {"MemoryBytes": amount}}, "Placement": there}
            await cluster.create(name, 1, TaskTemplate=template)
            await asyncio.sleep(15)
        shortage = f"db.1 cannot run on {standby.name}: a task needs 4 GiB of memory"
        assert shortage in await site.read_findings("VOLUME_REPLICATION_DEGRADED")
        await cluster.remove("exceeds")
        await asyncio.sleep(15)
        assert not await site.read_findings("VOLUME_REPLICATION_DEGRADED")

    play(story)


@pytest.mark.parametrize("away_s", [5, pytest.param(620, marks=slow)])
def test_failover_that_cannot_start_is_undone(away_s):
    async def story(site, owner, standby):
        site.remove_images(standby)
        await site.fail_over(owner, standby)
        await asyncio.sleep(away_s)
        assert f"it returns to {owner.name}" in await site.read_findings("VOLUME_UNAVAILABLE")
        assert "cannot start beside its data" in await site.read_findings("VOLUME_UNAVAILABLE", "Means")
        owner.start()
        await site.until(lambda: site.writer == owner.name)
        assert not site.record.results["move"].error
        await asyncio.sleep(20)
        assert not await site.read_findings("VOLUME_COPY_DIVERGED")
        assert [one.node_id for one in site.record.standbys if not one.error] == [standby.node_id]

    play(story)


@pytest.mark.parametrize("changed", ["standby", "owner", "older disk"])
def test_changed_copy_prevents_the_return(changed):
    async def story(site, owner, standby):
        image = owner.volumes.copy_disk()
        site.remove_images(standby)
        await asyncio.sleep(1)
        await site.fail_over(owner, standby)
        if changed == "older disk":
            owner.volumes.restore_disk(image)
        else:
            (standby if changed == "standby" else owner).volumes.read("uploads").append(Row(0, "uploads"))
        owner.start()
        await site.assert_stays(standby)
        advice = await site.read_findings("VOLUME_UNAVAILABLE")
        assert "its return has failed" in advice
        assert not site.record.results["failover"].source
        assert f"swarmctl volume move data {owner.name}" in advice

    play(story)


@pytest.mark.parametrize(
    ("victim", "step"),
    [
        ("standby", "compare"),
        pytest.param("standby", "seal", marks=slow),
        pytest.param("owner", "compare-source", marks=slow),
    ],
)
def test_interrupted_return_is_tried_again(victim, step):
    async def story(site, owner, standby):
        site.remove_images(standby)
        await site.fail_over(owner, standby)
        owner.start()
        await site.until(lambda: site.record.operation and site.record.operation.steps[0] == step)
        site.cluster.isolate((standby if victim == "standby" else owner).name)
        await site.until(lambda: "move" in site.record.results)
        interrupted = site.record.results["move"]
        site.cluster.heal()
        await site.until(lambda: site.writer == owner.name, 120)
        repeated = site.record.results["move"]
        assert (bool(interrupted.error), repeated.error) == (True, "")
        assert repeated.id != interrupted.id
        assert repeated.started_at >= interrupted.finished_at + RETRY

    play(story)


@slow
def test_cancelled_return_is_not_tried_again():
    async def story(site, owner, standby):
        site.remove_images(standby)
        await site.fail_over(owner, standby)
        owner.start()
        await site.until(lambda: site.record.operation)
        await site.cluster.api("POST", "/swarm-agent/volumes/data/cancel", {})
        await site.assert_stays(standby)
        assert not site.record.results["failover"].source

    play(story)


def test_data_stays_once_one_writer_has_started():
    async def story(site, owner, standby):
        site.remove_images(standby, "web")
        await site.fail_over(owner, standby)
        await site.until(lambda: site.list_writers()["data"])
        owner.start()
        await site.assert_stays(standby)
        assert "move" not in site.record.results
        assert f"swarmctl volume move uploads {owner.name}" in await site.read_findings("VOLUME_UNAVAILABLE")
        await site.cluster.api("POST", "/swarm-agent/volumes/uploads/move", {"Node": owner.name})
        await site.until(lambda: site.writer == owner.name)

    play(story)


@slow
def test_failover_that_lost_writes_is_not_undone():
    async def story(site, owner, standby):
        site.remove_images(standby)
        await owner.power_cut()
        await site.until(lambda: site.record.hostname == standby.name)
        owner.start()
        await site.assert_stays(standby)
        assert "move" not in site.record.results
        advice = await site.read_findings("VOLUME_UNAVAILABLE")
        assert f"swarmctl volume restore data --group --copy data --node {owner.name}" in advice
        body = {"Backup": "copy:data", "Group": True, "Node": owner.name}
        await site.cluster.api("POST", "/swarm-agent/volumes/data/restore", body)
        await site.until(lambda: site.writer == owner.name)
        assert not any(site.lost.values())

    play(story)


@slow
@pytest.mark.parametrize("is_noticed_first", [False, True])
def test_copy_on_an_older_disk_is_not_advised_after_a_failover(is_noticed_first):
    async def story(site, owner, standby):
        image = owner.volumes.copy_disk()
        await asyncio.sleep(35)
        site.remove_images(standby)
        await owner.power_cut()
        with site.accept_loss():
            owner.volumes.restore_disk(image)
        if is_noticed_first:
            owner.start()
            await site.until(lambda: site.record.lost_at and owner.daemon.member.in_session())
            await asyncio.sleep(10)
            await site.cluster.api("POST", "/swarm-agent/volumes/data/failover", {"AcceptLoss": "2m"})
        await site.until(lambda: site.record.hostname == standby.name)
        if not is_noticed_first:
            owner.start()
        await site.assert_stays(standby)
        advice = await site.read_findings("VOLUME_UNAVAILABLE")
        assert f"swarmctl volume move data {owner.name}" in advice
        assert "volume restore" not in advice

    play(story)


@slow
@pytest.mark.parametrize("step", ["seal", "compare", "compare-source"])
def test_loss_of_the_source_during_the_return_leaves_the_data(step):
    async def story(site, owner, standby):
        site.remove_images(standby)
        await site.fail_over(owner, standby)
        owner.start()
        await site.until(lambda: site.record.operation and site.record.operation.steps[0] == step)
        await owner.power_cut()
        await site.assert_stays(standby)
        standby.engine.registry.update(owner.engine.registry)
        await site.until(lambda: site.writer == standby.name, 200)

    play(story)
