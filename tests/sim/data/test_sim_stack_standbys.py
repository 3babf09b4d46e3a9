"""One line makes a site survive any one server, from the Compose file to the failover."""

import asyncio
import base64
import json
from collections import defaultdict

import pytest

from swarm_agent.core.objects.kept_volumes import build_name
from swarm_agent.core.objects.labels.http_routes import PROXY_LABEL
from swarm_agent.core.objects.labels.volume_options import GROUP_LABEL, NO_STANDBY, PREFIX
from swarm_agent.data.failover.standby_needs import list_shortfalls
from swarm_agent.shared.client.project_files import read_mounts
from tests.lib.sim_cluster import simulation
from tests.lib.sim_host import ApiError
from tests.lib.sim_volumes import SimVolumes
from tests.sim.access.test_sim_policies import set_policy
from tests.sim.core.test_sim_shutdown import power_off
from tests.sim.stacks.test_sim_large_stack import without_threads  # noqa: F401

slow = pytest.mark.slow
STACK = "/swarm-agent/stacks/shop"
REDIS = build_name("shop_redis", "/data", is_global=True) + "_1"
CONF = "shop_dir.nginx.conf-8130e832.File"
VOLUMES = ["shop_data", CONF, REDIS, "shop_uploads"]
RECOMMENDED = {"x-swarm-defaults": "recommended"}
GRACE_S = 120


def service(*volumes, **deploy):
    return {"image": "web:1", "volumes": list(volumes), "deploy": deploy}


def on(host):
    return {"constraints": [f"node.hostname=={host}"]}


SITE = {
    "nginx": service("./nginx.conf:/etc/nginx/nginx.conf"),
    "web": service("uploads:/u", replicas=2, update_config={"order": "start-first"}),
    "worker": service("uploads:/u"),
    "db": service("data:/d"),
    "redis": service("/data"),
}
SMALL = {"db": service("data:/d"), "redis": service("/data")}


class Site(SimVolumes):
    """Each second, every volume that has a writer gets a row. Two hosts must never write to one."""

    def __init__(self, cluster, folder):
        self.written, self.steps, self.services = defaultdict(list), [], {}
        self.folder = folder
        super().__init__(cluster)
        (folder / "nginx.conf").write_text("events {}")

    def _tick(self):
        loop = asyncio.get_running_loop()
        loop.call_later(1, self._tick)
        for name, hosts in self.list_writers().items():
            if len(set(hosts)) > 1:
                self.violations.append(f"two hosts write to {name}: {hosts}")
            self.storages[hosts[0]].read(name).append(loop.time())
            self.written[name].append(loop.time())

    def list_writers(self):
        """A project's file is written through a bind mount, and anonymous volumes do not count."""
        found = {name: hosts for name, hosts in super().list_writers().items() if name}
        return found | ({CONF: hosts} if (hosts := self.list_hosts("nginx")) else {})

    def _equip(self, host):
        super()._equip(host)
        host.settings.update(source_guard=True)
        execute = host.volumes.execute

        async def record_and_execute(step, progress):
            self.steps.append(step)
            return await execute(step, progress)

        host.volumes.execute = record_and_execute

    async def start(self, managers=3, workers=0):
        await self.cluster.start(managers, workers)

    async def add_backup_target(self):
        c = self.cluster
        await c.api("POST", "/secrets/create", {"Name": "password", "Data": "eA=="})
        swarm = await c.api("GET", "/swarm")
        settings = {"repository": "/repository", "secret": "password", "schedule": "@yearly"}
        labels = {f"swarm-agent.backup-target.offsite.{key}": value for key, value in settings.items()}
        version = f"version={swarm['Version']['Index']}"
        await c.api("POST", "/swarm/update", swarm["Spec"] | {"Labels": labels}, version)

    async def send(self, text, verb):
        file = str(self.folder / "compose.yaml")
        contents = {file: base64.b64encode(text.encode()).decode()}
        body = {"Files": [file], "Contents": contents, "Name": "shop", "Digests": False}
        while "NeededMounts" in (
            read := await self.cluster.api("POST", "/swarm-agent/compose", body, "mounts=1")
        ):
            body["Mounts"] = read_mounts(read["NeededMounts"])
        return await self.cluster.api("POST", f"{STACK}/{verb}", {"Spec": read["Spec"]})

    async def deploy(self, services, standbys=1, verb="deploy", **more):
        volumes = {"uploads": {}, "data": {}, "cache": {}}
        top = {"services": services, "volumes": volumes, "x-swarm-standbys": standbys, **more}
        answer = await self.send(json.dumps(top), verb)
        if verb == "deploy":
            self.services = services
            await self.until("the tasks", self.is_serving)
        return answer

    def list_hosts(self, name):
        hosts = self.cluster.hosts.values()
        return [
            h.name
            for h in hosts
            for one in h.engine.running()
            if one.name.lstrip("/").startswith(f"shop_{name}.")
        ]

    def is_serving(self, besides=""):
        return all(
            len([host for host in self.list_hosts(name) if host != besides])
            == one["deploy"].get("replicas", 1)
            for name, one in self.services.items()
        )

    async def until(self, what, condition, timeout_s=90):
        def find_problem():
            assert not self.violations
            return "" if condition() else "not yet"

        await self.cluster.until(what, find_problem, timeout_s)

    async def until_protected(self):
        """Return the groups."""
        for _ in range(90):
            groups = (await self.cluster.api("GET", STACK))["Standbys"]["Groups"]
            if {group["State"] for group in groups} == {"current"} and self.is_serving():
                return groups
            await asyncio.sleep(2)
        raise AssertionError(groups)

    async def list_findings(self, code):
        found = (await self.cluster.api("GET", "/swarm-agent/doctor"))["Findings"]
        return [one["What"] for one in found if one["Code"] == code]

    def get_labels(self, name):
        return self.cluster.service(f"shop_{name}").spec.labels

    def list_task_ids(self):
        return {task.id for name in self.services for task in self.cluster.running(f"shop_{name}")}


@pytest.fixture
def play(tmp_path):
    def run(story):
        async def main(cluster):
            site = Site(cluster, tmp_path)
            await story(site, cluster)
            assert not site.violations

        with simulation(1) as sim:
            sim.run(main(sim.cluster))

    return run


async def lose_and_return(site, c, host, fault):
    (before,) = await site.until_protected()
    await asyncio.sleep(20)  # the first snapshot may be older than the first write
    loop = asyncio.get_running_loop()
    began = loop.time()
    await c[host].power_cut() if fault == "power" else c.isolate(host)
    await asyncio.sleep(1)
    await site.until("the site serves", lambda: site.is_serving(besides=host), GRACE_S + 20)
    (owner,) = {one for name in SITE for one in site.list_hosts(name)}
    assert (owner == before["Node"]) == (host != before["Node"])
    kept = [max(at for at in site.storages[owner].read(name) if at <= began + 30) for name in VOLUMES]
    assert len(set(kept)) == 1, "the volumes are from one instant"
    assert kept[0] > began - 60
    await asyncio.sleep(30)
    c[host].start() if fault == "power" else c.heal()
    await c.until("all nodes", c.nodes_trouble, 90)


@slow
@pytest.mark.parametrize("fault", ["power", "network"])
def test_site_survives_the_loss_of_its_server(play, fault):
    async def story(site, c):
        await site.start()
        await site.deploy(SITE, **RECOMMENDED)
        (group,) = await site.until_protected()
        assert group["Volumes"] == VOLUMES
        assert f"standby {group['Standbys'][0]} is current" in group["Text"]
        await lose_and_return(site, c, group["Node"], fault)

    play(story)


@slow
@pytest.mark.parametrize("fault", ["power", "network"])
def test_site_survives_the_loss_of_each_server_in_turn(play, fault):
    async def story(site, c):
        await site.start()
        await site.add_backup_target()
        await site.deploy(SITE, **RECOMMENDED, **{"x-swarm-backup": "offsite"})
        for host in c.hosts:
            await lose_and_return(site, c, host, fault)
        await site.until_protected()
        await c.api("POST", "/swarm-agent/volumes/shop_data/backup", {})
        await site.until("the backup", lambda: site.backups["shop_data"])
        assert {step.backup.consistency for step in site.steps if step.action == "backup"} == {"auto"}

    play(story)


@slow
def test_site_survives_a_clean_poweroff_of_its_server(play):
    """The story of Getting started. A host that shuts down cleanly is otherwise expected back for longer."""

    async def story(site, c):
        await site.start()
        await site.add_backup_target()
        services = {"db": service("data:/d"), "web": service(replicas=3)}
        top = {"x-swarm-backup": "offsite", **RECOMMENDED}
        await site.deploy(services, 0, **top)
        await asyncio.sleep(60)
        await site.deploy(services, **top)
        (group,) = await site.until_protected()
        await power_off(c[group["Node"]])
        await site.until("the site serves", lambda: site.is_serving(besides=group["Node"]), 15)
        assert site.storages[group["Standbys"][0]].read("shop_data") == site.written["shop_data"]
        await asyncio.sleep(15)  # until the former owner is down, it counts as the standby
        (after,) = await site.until_protected()
        assert group["Node"] not in (after["Node"], *after["Standbys"])
        c[group["Node"]].start()
        await c.until("all nodes", c.nodes_trouble, 90)

    play(story)


def test_missing_pools_and_managers_are_named_before_any_change(play):
    async def story(site, c):
        prepare = c.prepare_host

        def equip(host):
            prepare(host)
            host.volumes.tools = ("restic", "rsync") if host.name == "m1" else ()

        c.prepare_host = equip
        await site.start(1, 1)
        for verb in ("plan", "deploy"):
            with pytest.raises(ApiError) as refused:
                await site.deploy(SMALL, verb=verb)
            assert "stack shop cannot have standbys yet, so nothing was changed" in str(refused.value)
            assert [line.strip() for line in str(refused.value).splitlines()[1:]] == [
                "swarm_agent_volumes: true  # in group_vars/all.yml; missing on w1",
                "swarm_agent_volume_pool_size: 4G  # an example: choose twice your data; missing on m1, w1",
                "open TCP port 7948 between the hosts, if a firewall blocks it",
                "list 3 hosts in the inventory's group managers",
            ]
        mounts = {"Mounts": [{"Type": "volume", "Source": "data", "Target": "/d"}]}
        listed = {"Name": "db", "Labels": {GROUP_LABEL: "site"}}
        listed["TaskTemplate"] = {"ContainerSpec": {"Image": "web:1", **mounts}}
        with pytest.raises(ApiError, match="standby group site cannot have standbys yet"):
            await c.api("POST", "/services/create", listed)
        assert len(c.store.services) == len(c.store.stacks) == 0
        assert "Standbys" not in await site.deploy(SMALL, 0)

    play(story)


@slow
@pytest.mark.parametrize("chosen", ["recommended", "docker"])
def test_line_is_added_to_a_running_stack_and_removed_again(play, chosen):
    async def story(site, c):
        defaults = {"x-swarm-defaults": chosen}
        await site.start()
        await site.deploy(SMALL, 0, **defaults)
        await asyncio.sleep(20)
        first = site.written["shop_data"][0]
        plan = await site.deploy(SMALL, verb="plan", **defaults)
        price = " ".join(plan["Standbys"]["Price"])
        for part in ("begins 2m after", "every 15s", "half as fast", "no leader for 12 s", "restarts its"):
            assert part in price
        assert set(plan["Standbys"]["Price"]) <= set(plan["Warnings"])
        assert {group["State"] for group in plan["Standbys"]["Groups"]} == {"waiting"}
        await site.deploy(SMALL, **defaults)
        groups = await site.until_protected()
        assert sorted(name for group in groups for name in group["Volumes"]) == ["shop_data", REDIS]
        assert site.storages[site.list_hosts("db")[0]].read("shop_data")[0] == first

        tasks = site.list_task_ids()
        again = await site.deploy(SMALL, **defaults)
        assert (again["Changes"], again["Warnings"]) == ([], [])
        assert (await c.api("GET", STACK))["Drift"] == []
        ending = "this change ends the standbys of "
        plan = await site.deploy(SMALL, 0, verb="plan", **defaults)
        (warning,) = (text for text in plan["Warnings"] if text.startswith(ending))
        assert all(name in warning for name in ("shop_data", REDIS))
        undone = await c.api("POST", f"{STACK}/rollback", {"To": 1})
        assert warning not in undone["Warnings"]
        assert any(f"keeps its labels {GROUP_LABEL}" in text for text in undone["Warnings"])
        assert all(GROUP_LABEL in site.get_labels(name) for name in SMALL)

        assert "Standbys" not in await site.deploy(SMALL, 0, **defaults)
        await site.until("no standbys", lambda: not any(v.standbys for v in c.store.volumes.all()))
        assert site.list_task_ids() == tasks
        assert list_shortfalls(c.store, []) == []

    play(story)


@slow
def test_lost_standby_is_reported_once_and_refuses_no_deployment(play):
    async def story(site, c):
        await site.start()
        await site.deploy(SITE, **RECOMMENDED)
        (group,) = await site.until_protected()
        ids = [host.node_id for host in c.hosts.values()]
        assert list_shortfalls(c.store, ids) == []
        assert "need 3 managers, but 2 would remain" in list_shortfalls(c.store, ids[:2])[0]
        (shortfall,) = list_shortfalls(c.store, ids[:1])
        assert "stack shop need 2 suitable nodes with a pool, but 1 would remain" in shortfall

        await c[group["Standbys"][0]].power_cut()
        await asyncio.sleep(40)
        (text,) = await site.list_findings("VOLUME_REPLICATION_DEGRADED")
        assert text.startswith('the group of volumes "shop_data", ')
        assert text.count("is down") == 1
        answer = await site.deploy(SITE | {"more": service("cache:/c")}, **RECOMMENDED)
        assert [one["State"] for one in answer["Standbys"]["Groups"]] == ["unprotected"]

    play(story)


def test_plan_names_what_would_not_survive(play):
    async def story(site, c):
        await site.start()
        await c.set_node("m2", Labels={PROXY_LABEL: "true"})
        route = {"swarm-agent.http.hosts": "shop.example.com", "swarm-agent.http.port": "80"}
        services = {
            "db": service("data:/d", "cache:/c", labels={f"{PREFIX}failover.grace-period": "30s"}),
            "redis": service("/data"),
            "files": service("/srv/files:/f", "/srv/tmp:/t"),
            "agent": service("uploads:/u", mode="global"),
            "web": service(placement=on("m3"), labels=route),
        }
        opted_out = dict.fromkeys(("cache", "redis:/data", "/srv/tmp", "gone:/x"), False)
        plan = await site.deploy(services, {"volumes": opted_out}, "plan", **RECOMMENDED)
        report = plan["Standbys"]
        assert [group["Volumes"] for group in report["Groups"]] == [["shop_data"]]
        assert "begins 30s after" in report["Price"][0]
        expected = {
            "Gaps": [
                "volume shop_uploads has no standby, because shop_agent is global",
                "host path /srv/files has no standby",
                "service shop_web would not survive the loss of m3",
                "the routes would not survive the loss of m2, which is the only proxy host",
            ],
            "Excluded": [
                "volume shop_cache has opted out of standbys, so it starts empty after",
                f"volume {REDIS} has opted out of standbys, so shop_redis waits",
                "host path /srv/tmp has no standby",
            ],
        }
        for key, starts in expected.items():
            assert [text[: len(start)] for text, start in zip(report[key], starts, strict=True)] == starts
            assert set(report[key]) <= set(plan["Warnings"])
        assert "x-swarm-standbys names shop_gone:/x, but no service writes to it" in plan["Warnings"]

        apart = {
            "db": service("data:/d", placement=on("m1")),
            "web": service("uploads:/u", placement=on("m2")),
        }
        with pytest.raises(ApiError, match="no node can run all of shop_db, shop_web"):
            await site.deploy(apart)

    play(story)


@slow
def test_existing_data_on_several_nodes_is_protected_where_it_is(play):
    async def story(site, c):
        await site.start()
        await site.deploy(
            {"db": service("data:/d", placement=on("m1")), "web": service("uploads:/u", placement=on("m2"))},
            0,
        )
        await asyncio.sleep(10)
        answer = await site.deploy(
            {"db": service("data:/d", "cache:/c"), "web": service("uploads:/u")},
            {"volumes": {"cache": False}},
        )
        (gap,) = answer["Standbys"]["Gaps"]
        assert "the data is spread over m1, m2" in gap
        assert gap.endswith("swarmctl stack move shop")
        assert [group["Node"] for group in await site.until_protected()] == ["m1", "m2"]
        assert site.get_labels("db")[NO_STANDBY] == "shop_cache"

    play(story)


@slow
def test_listed_services_get_the_same_by_one_label(play):
    async def story(site, c):
        await site.start()
        for name in ("db", "web"):
            container = {
                "Image": "web:1",
                "Mounts": [{"Type": "volume", "Source": name, "Target": f"/{name}"}],
            }
            spec = {
                "Name": name,
                "Labels": {GROUP_LABEL: "site"},
                "TaskTemplate": {"ContainerSpec": container},
            }
            created = await c.api("POST", "/services/create", spec)
            assert "a failover begins 2m after a server is lost" in created["Warnings"][0]
            await c.until_running(name, 1, 60)
        await asyncio.sleep(40)
        (owner,) = {hosts[0] for hosts in site.list_writers().values()}
        await c[owner].power_cut()
        await site.until("the failover", lambda: len(site.list_writers()) == 2, GRACE_S + 20)
        assert len({hosts[0] for hosts in site.list_writers().values()}) == 1

    play(story)


@slow
def test_policy_must_list_the_group(play):
    async def story(site, c):
        await site.start()
        await set_policy(c, {"images": ["web"]})
        with pytest.raises(ApiError, match=r"do not allow .*standby-group .*x-swarm-standbys sets it"):
            await site.deploy(SMALL)
        await set_policy(c, {"images": ["web"], "labels": {GROUP_LABEL: "shop"}})
        await site.deploy(SMALL)
        await site.until_protected()

    play(story)
