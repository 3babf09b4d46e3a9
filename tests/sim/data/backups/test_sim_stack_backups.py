"""One line backs up a stack, whose tasks share volumes, from the Compose file to the nodes' steps."""

import asyncio
import base64
import json

import pytest

from swarm_agent.core.objects.labels.backup_scope import name_path_volume
from swarm_agent.shared.client.project_files import read_mounts
from tests.lib.fake_engine import Program
from tests.lib.sim_cluster import simulation
from tests.lib.sim_host import ApiError
from tests.lib.sim_volumes import SimVolumes
from tests.sim.stacks.test_sim_large_stack import without_threads  # noqa: F401

slow = pytest.mark.slow
BACKUP = "swarm-agent.volume.backup."
FILES, EXPORTS = "shop_files", "/srv/exports"
LIVE = "files, while they are in use"
ON_WORKER = {"constraints": ["node.role==worker"]}


def service(*volumes, image="web:1", **deploy):
    return {
        "image": image,
        "volumes": list(volumes or ["files:/u"]),
        "deploy": {"placement": ON_WORKER, **deploy},
    }


SITE = {"web": service(replicas=2, update_config={"order": "start-first"}), "worker": service()}


class Site(SimVolumes):
    """Every writer appends to its own node's copy. None may run while a step has the volume to itself."""

    def __init__(self, cluster, folder):
        super().__init__(cluster)
        self.folder, self.steps = folder, []

    def _tick(self):
        asyncio.get_running_loop().call_later(0.5, self._tick)
        for name, hosts in self.list_writers().items():
            for host in hosts:
                self.storages[host].read(name).append(asyncio.get_running_loop().time())

    def _equip(self, host):
        super()._equip(host)
        host.settings.update(source_guard=True)
        storage, execute = host.volumes, host.volumes.execute

        async def check_and_execute(step, progress):
            self.steps.append(step)
            if step.host_path and step.action == "backup":
                return await self._use_directory(storage, step, execute(step, progress))
            is_alone = step.action in ("seal", "activate") or (
                step.action == "backup" and step.backup.consistency == "stop"
            )
            before = self.list_users(host, step)
            report = await execute(step, progress)
            if is_alone and (users := before + self.list_users(host, step)):
                self.violations.append(f"{users} ran during {step}")
            if step.host_path and step.action == "activate":
                host.engine._drop_volume(step.volume)
                host.paths.add(step.host_path)
            return report

        storage.execute = check_and_execute

    async def _use_directory(self, storage, step, action):
        storage.write(step.volume, [step.host_path])
        try:
            return await action
        finally:
            storage.host.engine._drop_volume(step.volume)

    def list_users(self, host, step):
        return [
            container.name
            for container in host.engine.running()
            for mount in container.body["HostConfig"].get("Mounts") or ()
            if mount["Source"] == (step.host_path or step.volume)
            and (step.action == "activate" or not mount.get("ReadOnly"))
        ]

    async def start(self, workers, managers=1):
        c = self.cluster
        await c.start(managers, workers)
        await c.api("POST", "/secrets/create", {"Name": "password", "Data": "eA=="})
        swarm = await c.api("GET", "/swarm")
        settings = {"repository": "/repository", "secret": "password", "schedule": "@yearly"}
        labels = {f"swarm-agent.backup-target.offsite.{key}": value for key, value in settings.items()}
        await c.api(
            "POST",
            "/swarm/update",
            swarm["Spec"] | {"Labels": labels},
            f"version={swarm['Version']['Index']}",
        )

    async def deploy(self, services, backup="offsite", verb="deploy", more=None):
        c, file = self.cluster, str(self.folder / "compose.yaml")
        volumes = {"files": {}, "cache": {}, "slots": {"name": "slot-{{.Task.Slot}}"}}
        text = json.dumps(
            {"services": services, "volumes": volumes, "x-swarm-backup": backup, **(more or {})}
        )
        body = {
            "Files": [file],
            "Contents": {file: base64.b64encode(text.encode()).decode()},
            "Name": "shop",
            "Digests": False,
        }
        while "NeededMounts" in (found := await c.api("POST", "/swarm-agent/compose", body, "mounts=1")):
            body["Mounts"] = read_mounts(found["NeededMounts"])
        done = await c.api("POST", f"/swarm-agent/stacks/shop/{verb}", {"Spec": found["Spec"]})
        for name, one in services.items() if verb == "deploy" else ():
            if one["deploy"].get("mode", "replicated") == "replicated":
                await c.until_running(f"shop_{name}", one["deploy"].get("replicas", 1), 90)
        return done

    async def until(self, what, condition, timeout_s=120):
        def find_problem():
            assert not self.violations
            errors = {task.status.err for task in self.cluster.store.tasks.all()}
            return "" if condition() else f"{list(self.cluster.store.volumes.all())} {errors}"

        await self.cluster.until(what, find_problem, timeout_s)

    async def run(self, verb, name=FILES, **body):
        await self.until("the record", lambda: (v := self.record(name)) and v.epoch and not v.operation)
        started = await self.cluster.api("POST", f"/swarm-agent/volumes/{name}/{verb}", body)
        await self.until(verb, lambda: (r := self.record(name).results.get(verb)) and r.id == started["ID"])
        assert self.record(name).results[verb].error == ""
        return started["Volumes"]

    def record(self, name=FILES):
        return self.cluster.store.volumes.get(name)

    def list_running(self):
        return {task.id for task in self.cluster.store.tasks.all() if task.ready}

    async def wait_for_writers(self, count, name=FILES):
        """Return their one host."""
        await self.until(
            "the writers",
            lambda: (
                len(self.list_writers()[name])
                == count
                == sum(
                    task.ready and name in str(self.cluster.store.revisions.get(task.revision_id).template)
                    for task in self.cluster.store.tasks.all()
                )
            ),
        )
        (host,) = set(self.list_writers()[name])
        return host

    async def list_findings(self):
        found = (await self.cluster.api("GET", "/swarm-agent/doctor"))["Findings"]
        return sorted(one["What"] for one in found if one["Code"].startswith(("VOLUME", "DATA")))


@pytest.fixture
def play(tmp_path):
    def run(story, workers=2):
        async def main(cluster):
            site = Site(cluster, tmp_path)
            await site.start(workers)
            await story(site)
            assert not site.violations
            assert not cluster.leader().manager.replica.leadership.control.faults

        with simulation(1) as sim:
            sim.run(main(sim.cluster))

    return run


def list_methods(response):
    return {one["Name"]: one["Method"] or one["Problem"] or "excluded" for one in response["Backups"]}


def test_shared_volume_is_backed_up_in_use_and_restored_with_all_writers_stopped(play):
    async def story(site):
        assert list_methods(await site.deploy(SITE)) == {FILES: LIVE}
        host, tasks = await site.wait_for_writers(3), site.list_running()
        await site.run("backup")
        assert site.list_running() == tasks
        await site.run("restore")
        assert await site.wait_for_writers(3) == host
        assert not site.list_running() & tasks
        assert await site.list_findings() == []

    play(story)


@slow
def test_writable_file_is_backed_up_and_restored(play):
    async def story(site):
        (site.folder / "acme.json").touch()
        web = service("./acme.json:/acme.json", labels={"swarm-agent.project-files": "writable"})
        ((name, method),) = list_methods(await site.deploy({"web": web})).items()
        assert name.endswith(".File")
        assert method == LIVE
        tasks = site.list_running()
        await site.run("backup", name)
        await site.run("restore", name)
        await site.until("a new task", lambda: site.list_running() - tasks)
        assert await site.list_findings() == []

    play(story)


@slow
def test_line_replaces_no_task_and_starts_the_first_backups(play):
    async def story(site):
        services = {
            "web": service("./uploads:/u", f"{EXPORTS}:/e", replicas=2),
            "db": service("files:/f", "cache:/c"),
            "shard": service("slots:/s", replicas=2),
        }
        await site.deploy(services, None)
        await asyncio.sleep(10)
        tasks = site.list_running()
        assert len(await site.list_findings()) == 6
        backup = {"target": "offsite", "host_paths": [EXPORTS], "volumes": {"cache": False}}
        done = await site.deploy(services, backup)
        names = {one["Volume"] for one in done["Backups"] if one["Method"]}
        assert (len(names), done["Warnings"]) == (5, [])
        await site.until(
            "the first backups",
            lambda: {v.id for v in site.cluster.store.volumes.all() if v.last_backup} == names,
        )
        assert (site.list_running(), await site.list_findings()) == (tasks, [])
        assert (await site.deploy(services, backup))["Changes"] == []
        assert (await site.cluster.api("GET", "/swarm-agent/stacks/shop"))["Drift"] == []

    play(story)


@slow
def test_update_starts_first_with_backup_labels(play):
    async def story(site):
        web = service(update_config={"order": "start-first"})
        await site.deploy({"web": web})
        await site.run("backup")
        before, counts = site.list_running(), set()
        await site.deploy({"web": web | {"environment": ["A=1"]}})
        await site.until(
            "the update",
            lambda: counts.add(len(site.list_writers()[FILES])) or not site.list_running() & before,
        )
        assert 0 not in counts
        await site.wait_for_writers(1)

    play(story)


@slow
def test_stop_backup_stops_all_writers_of_all_its_volumes(play):
    async def story(site):
        stopped = {"consistency": "stop"}
        services = SITE | {"worker": service("files:/u", "cache:/c", "slots:/s")}
        await site.deploy(services, {"target": "offsite", "volumes": {"files": stopped, "cache": stopped}})
        await site.until("all records", lambda: site.record("shop_cache") and site.record("shop_cache").epoch)
        assert await site.run("backup") == [FILES, "shop_cache"]
        await site.wait_for_writers(3)
        assert await site.run("backup", "slot-1") == ["slot-1"]
        assert await site.run("restore", "shop_cache") == ["shop_cache", FILES]
        await site.wait_for_writers(3)

    play(story)


@slow
def test_separate_copies_are_not_called_covered_until_one_is_chosen(play):
    async def story(site):
        services = {"web": service(replicas=2)}
        await site.deploy(services, None)
        tasks = site.list_running()
        assert "separate copies on w1, w2" in list_methods(await site.deploy(services))[FILES]
        await asyncio.sleep(90)
        (finding,) = await site.list_findings()
        assert "separate copies" in finding
        assert (site.list_running(), dict(site.backups)) == (tasks, {})
        for verb in ("backup", "restore"):
            with pytest.raises(ApiError, match="separate copies"):
                await site.cluster.api("POST", f"/swarm-agent/volumes/{FILES}/{verb}", {})
        await site.cluster.api("POST", f"/swarm-agent/volumes/{FILES}/use", {"Node": "w2"})
        await site.until("one copy", lambda: site.list_writers()[FILES] == ["w2", "w2"])
        await site.run("backup")
        assert await site.list_findings() == []

    play(story)


@slow
@pytest.mark.parametrize(
    "mode", [{"mode": "global"}, {"replicas": 2, "placement": ON_WORKER | {"max_replicas_per_node": 1}}]
)
def test_service_that_needs_several_nodes_keeps_its_replicas(play, mode):
    async def story(site):
        done = await site.deploy({"web": service(**mode)})
        await site.until("both run", lambda: sorted(site.list_writers()[FILES]) == ["w1", "w2"])
        assert not done["Backups"][0]["Method"]
        assert len(await site.list_findings()) == 1

    play(story)


@slow
@pytest.mark.parametrize(
    "services", [{"agent": service(mode="global")}, SITE | {"agent": service(mode="global")}]
)
def test_global_writer_on_one_node_is_stopped_for_a_restore(play, services):
    async def story(site):
        count = 4 if "web" in services else 1
        await site.deploy(services | {"viewer": service("files:/u:ro", mode="global")})
        await site.until("all", lambda: len(site.list_running()) == count + 1)
        await site.run("backup")
        await site.run("restore")
        await site.until("all run again", lambda: len(site.list_running()) == count + 1)

    play(story, workers=1)


@slow
def test_volume_that_only_a_job_writes_is_backed_up(play):
    async def story(site):
        job = service("files:/u", "cache:/c", image="batch:1", mode="replicated-job", replicas=1)
        done = await site.deploy({"worker": service(), "report": job})
        assert list_methods(done) == {FILES: LIVE, "shop_cache": LIVE}
        await site.until("the first backups", lambda: site.backups[FILES] and site.backups["shop_cache"])
        await site.run("restore", "shop_cache")

    play(story)


@slow
@pytest.mark.parametrize("is_restored", [True, False])
def test_writers_wait_for_lost_data_and_continue_together(play, is_restored):
    async def story(site):
        c, path = site.cluster, name_path_volume(EXPORTS)
        services = SITE | {"worker": service("files:/u", *[f"{EXPORTS}:/e"] * is_restored)}
        await site.deploy(services, {"target": "offsite", "host_paths": [EXPORTS] * is_restored})
        lost = await site.wait_for_writers(3)
        blank = "w1" if lost == "w2" else "w2"
        for name in (FILES, path)[: 1 + is_restored]:
            await site.run("backup", name)
        await c[lost].power_cut()
        await site.until("the loss", lambda: site.record().lost_at)
        await asyncio.sleep(20)
        assert blank not in site.list_writers()[FILES]
        if is_restored:
            await site.run("restore", Force=True)
            await site.run("restore", path, Force=True)
            assert {
                step.host_path for step in site.steps if step.volume == path and step.action == "activate"
            } == {EXPORTS}
        else:
            await c.api("POST", f"/swarm-agent/volumes/{FILES}/use", {"Node": blank, "AllowEmpty": True})
        await site.until("all run", lambda: site.list_writers()[FILES].count(blank) == 3)

    play(story)


@slow
def test_volumes_that_a_shared_one_connects_are_restored_on_one_node(play):
    async def story(site):
        names = ("shop_cache", "slot-1", FILES)
        await site.deploy({"web": service("files:/u", "cache:/c"), "worker": service("files:/u", "slots:/s")})
        lost = await site.wait_for_writers(2)
        for name in names:
            await site.run("backup", name)
        await site.cluster[lost].power_cut()
        await site.until("the loss", lambda: site.record().lost_at)
        for name in names:
            await site.run("restore", name, Force=True)
        assert len({site.record(name).owner for name in names}) == 1

    play(story, workers=3)


@slow
def test_volume_of_a_slot_is_restored_although_its_service_has_separate_copies_of_another(play):
    async def story(site):
        services = {
            "web": service(
                "slots:/s", "cache:/c", replicas=2, placement=ON_WORKER | {"max_replicas_per_node": 1}
            )
        }
        await site.deploy(services, {"target": "offsite", "volumes": {"cache": False}})
        assert sorted(site.list_writers()["shop_cache"]) == ["w1", "w2"]
        await site.run("backup", "slot-1")
        await site.run("restore", "slot-1")
        await site.cluster.until_running("shop_web", 2)

    play(story)


@slow
def test_task_waits_for_a_lost_volume_without_backups_until_it_may_start_empty(play):
    async def story(site):
        await site.deploy(
            {"web": service("files:/u", "cache:/c")}, {"target": "offsite", "volumes": {"cache": False}}
        )
        lost = await site.wait_for_writers(1)
        await site.run("backup")
        await site.cluster[lost].power_cut()
        await site.until("the loss", lambda: site.record().lost_at)
        await site.run("restore", Force=True)
        await site.until(
            "the wait", lambda: any("shop_cache" in t.status.err for t in site.cluster.tasks("shop_web"))
        )
        blank = site.record().hostname
        await site.cluster.api(
            "POST", "/swarm-agent/volumes/shop_cache/use", {"Node": blank, "AllowEmpty": True}
        )
        await site.until("the start", lambda: blank in site.list_writers()[FILES])

    play(story)


@slow
def test_redeployed_writers_wait_when_the_repository_has_backups(play):
    async def story(site):
        await site.deploy(SITE)
        host = await site.wait_for_writers(3)
        await site.run("backup")
        await site.cluster.api("DELETE", "/swarm-agent/stacks/shop")
        await site.until("the end", lambda: not site.cluster[host].engine.containers)
        await site.cluster.api("POST", f"/swarm-agent/volumes/{FILES}/remove", {"Force": True})
        await site.until("the removal", lambda: site.record() is None)
        deployment = asyncio.ensure_future(site.deploy(SITE))
        await site.until("the lookup", lambda: site.record() and site.record().lookup.state == "found")
        assert not site.list_running()
        await site.cluster.api("POST", f"/swarm-agent/volumes/{FILES}/restore", {})
        await deployment
        await site.wait_for_writers(3)

    play(story)


@slow
def test_volume_of_an_image_is_reported_until_the_line_covers_it(play):
    async def story(site):
        for host in site.cluster.hosts.values():
            host.engine.registry["wiki:1"] = Program(config={"Volumes": {"/pages": {}, "/cache": {}}})
        services = {"wiki": service("files:/u:ro", image="wiki:1")}
        await site.deploy(services, None)
        assert [text.partition("-")[0] for text in await site.list_findings()] == [
            "image volume shop_wiki_cache",
            "image volume shop_wiki_pages",
        ]
        (before,) = site.cluster.running("shop_wiki")
        backup = {"target": "offsite", "volumes": {"wiki:/cache": False}}
        cache, pages = (await site.deploy(services, backup))["Backups"]
        assert (cache["Excluded"], pages["Kind"], pages["Method"]) == (True, "image volume", LIVE)
        await site.until("the first backup", lambda: site.backups[pages["Volume"]])
        (after,) = site.cluster.running("shop_wiki")
        assert (after.id, await site.list_findings()) == (before.id, [])
        assert (await site.deploy(services, backup))["Changes"] == []

    play(story)


def test_volume_of_a_migrations_image_is_no_gap(play):
    async def story(site):
        for host in site.cluster.hosts.values():
            host.engine.registry["client:1"] = Program(config={"Volumes": {"/database": {}}})
        seed = service("files:/u:ro", image="client:1", restart_policy={"condition": "none"})
        web = service() | {"depends_on": {"seed": {"condition": "service_completed_successfully"}}}
        plan = await site.deploy({"seed": seed, "web": web}, {"target": "offsite"}, "plan")
        assert [(one["Kind"], one["Problem"]) for one in plan["Backups"]] == [("volume", "")]

    play(story)


def test_plan_names_the_method_of_each_store_and_what_is_not_covered(play):
    async def story(site):
        services = {
            "db": service("files:/var/lib/postgresql/data", "./logs:/logs", "cache:/c", image="postgres:17"),
            "mongo": service("slots:/data/db", image="mongo:8"),
            "web": service(f"{EXPORTS}:/e", "/var/run/docker.sock:/var/run/docker.sock", "/scratch"),
            "samba": service("/home:/home"),
        }
        volumes = {"cache": False, "./logs": {"exclude": ["*.old", "tmp"]}, "/srv/typo": False}
        plan = await site.deploy(services, {"target": "offsite", "volumes": volumes}, "plan")
        methods = list_methods(plan)
        assert "point-in-time" in methods.pop("slot-1")
        assert "host_paths" in methods.pop(EXPORTS)
        assert "mount its directories one by one" in methods.pop("/home")
        assert methods.pop(next(name for name in methods if name.startswith("shop_web_scratch"))) == LIVE
        logs = next(name for name in methods if name.endswith("logs"))
        assert methods == {
            FILES: "a dump of PostgreSQL",
            "shop_cache": "excluded",
            logs: f"{LIVE}, without *.old, tmp",
        }
        assert "x-swarm-backup names /srv/typo, but no service writes to it" in plan["Warnings"]

    play(story, workers=1)


def test_invalid_settings_are_rejected(play):
    async def story(site):
        for backup, error in [
            ("elsewhere", "not in swarm_backup_targets, which has offsite.*swarm.cluster.site"),
            ({"volumes": {}}, "target: is required"),
            ({"target": "offsite", "host_path": []}, "did you mean host_paths"),
            (
                {"target": "offsite", "volumes": {"flies": False}},
                "is not declared in the top-level section volumes",
            ),
            ({"target": "offsite", "volumes": {"files": {"consistency": "cold"}}}, "is not one of"),
            (
                {"target": "offsite", "volumes": {"files": {"consistency": "dump"}}},
                "of shop_files: .*command",
            ),
            ({"target": "offsite", "volumes": {EXPORTS: {"exclude": "a"}}}, "not listed under host_paths"),
            ({"target": "offsite", "host_paths": ["/srv", EXPORTS]}, "is part of /srv"),
            *(
                ({"target": "offsite", "host_paths": [path]}, "system path")
                for path in ("/", "/etc", "/dev/sda", "/var/run/docker.sock", "/srv/../var/lib")
            ),
        ]:
            with pytest.raises(ApiError, match=error):
                await site.deploy(SITE, backup, "plan")
        policy = {"images": ["web"], "bind_mounts": [EXPORTS]}
        await site.cluster.api(
            "POST", "/swarm-agent/policies", {"Policies": {"shop": policy}, "Replace": True}
        )
        plain = {"web": {"image": "web:1", "volumes": ["files:/u", f"{EXPORTS}:/e"], "deploy": {}}}
        with pytest.raises(ApiError, match="offsite is not in the policy's backup_targets"):
            await site.deploy(plain)
        with pytest.raises(ApiError, match="only admins may back up host paths"):
            await site.deploy(plain, {"target": "offsite", "host_paths": [EXPORTS]})

    play(story, workers=1)
