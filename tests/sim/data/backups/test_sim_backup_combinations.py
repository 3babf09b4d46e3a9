"""A stack's backups together with dump commands, project files, other stacks, migrations and faults."""

import asyncio

import pytest

from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.labels.backup_scope import name_path_volume
from tests.lib.fake_engine import Program
from tests.lib.sim_host import ApiError
from tests.sim.data.backups import test_sim_stack_backups as lines
from tests.sim.data.backups.test_sim_stack_backups import BACKUP, EXPORTS, FILES, LIVE, list_methods, service
from tests.sim.stacks.test_sim_large_stack import without_threads  # noqa: F401

slow = pytest.mark.slow
play = lines.play


def test_dump_command_belongs_to_the_named_volume_and_gets_its_warnings(play):
    async def story(site):
        (site.folder / "initdb").mkdir()
        (site.folder / "initdb/schema.js").write_text("db.createCollection('orders')")
        mounts = ("files:/data/db", "./initdb:/docker-entrypoint-initdb.d", "/data/configdb")
        for host in site.cluster.hosts.values():
            host.engine.registry["mongo:8"] = Program(config={"Volumes": {"/data/db": {}}})
        services = {
            "db": service(*mounts, image="mongo:8", labels={f"{BACKUP}command": "mongodump --archive"}),
            "web": service("cache:/c"),
        }
        settings = {"command": "sh -c 'dump | gzip'", "restore_command": "load"}
        backup = {"target": "offsite", "volumes": {"cache": settings}}
        plan = await site.deploy(services, backup, "plan", {"x-swarm-defaults": "recommended"})
        methods, dump = list_methods(plan), "the output of the service's backup command"
        assert (methods.pop(FILES), methods.pop("shop_cache")) == (dump, dump)
        assert list(methods.values()) == [LIVE, LIVE]
        assert "command of volume shop_cache has a pipe without pipefail" in str(plan["Warnings"])

    play(story, workers=1)


@slow
def test_other_stack_cannot_take_over_the_backups_of_a_shared_volume(play):
    async def story(site):
        await site.deploy({"web": service()})
        policy = {"images": ["web"], "volumes": [FILES], "backup_targets": ["offsite"]}
        await site.cluster.api("POST", "/swarm-agent/policies", {"Policies": {"blog": policy}})

        stack_label = "com.docker.stack.namespace"
        network = {"Name": "blog_default", "Driver": "overlay", "Labels": {stack_label: "blog"}}
        await site.cluster.api("POST", "/networks/create", network)

        async def create(stack, **labels):
            mount = {"Type": "volume", "Source": FILES, "Target": "/u"}
            spec = {
                "Name": f"{stack}_web",
                "Labels": {stack_label: stack} | {BACKUP + k: v for k, v in labels.items()},
                "TaskTemplate": {"ContainerSpec": {"Image": "web:1", "Mounts": [mount]}},
            }
            spec["TaskTemplate"]["Networks"] = [{"Target": "blog_default"}] * (stack == "blog")
            await site.cluster.api("POST", "/services/create", spec)

        with pytest.raises(ApiError, match="already backed up by") as refusal:
            await create("blog", target="offsite", exclude="*.pdf")
        assert "shop_web" not in str(refusal.value)
        with pytest.raises(ApiError, match="already backed up by shop_web"):
            await create("wiki", repository="/elsewhere", secret="password")
        await create("blog")
        await create("wiki", target="offsite")

    play(story, workers=1)


@slow
def test_migration_with_the_line_runs_after_backups_of_all_its_volumes(play):
    async def story(site):
        def build(release):
            job = service(image="batch:1", labels={"swarm-agent.backup-first": "true"})
            job["deploy"] |= {"mode": "replicated-job", "replicas": 1}
            done = {"migrate": {"condition": "service_completed_successfully"}}
            return {
                "db": service("cache:/c"),
                "migrate": job | {"environment": [f"RELEASE={release}"], "depends_on": ["db"]},
                "web": service(replicas=2) | {"environment": [f"RELEASE={release}"], "depends_on": done},
            }

        def list_completed():
            return [t for t in site.cluster.tasks("shop_migrate") if t.status.state == TaskState.COMPLETE]

        more = {"x-swarm-defaults": "recommended"}
        await site.deploy(build(1), more=more)
        await site.wait_for_writers(2)
        first, now = list_completed(), site.cluster.store.now
        await site.deploy(build(2), more=more)
        await site.until("the second run", lambda: [t for t in list_completed() if t.created_at >= now])
        second = max(list_completed(), key=lambda task: task.created_at)
        assert len(first) == 1
        for name in (FILES, "shop_cache"):
            assert any(now <= backup.at < second.status.started_at for backup, _ in site.backups[name])

    play(story)


@slow
def test_host_path_is_not_restored_without_a_service_that_backs_it_up(play):
    async def story(site):
        path = name_path_volume(EXPORTS)
        await site.deploy({"web": service(f"{EXPORTS}:/e")}, {"target": "offsite", "host_paths": [EXPORTS]})
        await site.run("backup", path)
        await site.cluster.api("DELETE", "/swarm-agent/stacks/shop")
        await site.until("the end", lambda: not site.cluster["w1"].engine.containers)
        source = {"Repository": "/repository", "Secret": "password"}
        with pytest.raises(ApiError, match="no service backs it up"):
            await site.cluster.api("POST", f"/swarm-agent/volumes/{path}/restore", source)
        await site.cluster.api("POST", "/swarm-agent/volumes/trial/restore", source | {"BackupOf": path})
        await site.deploy(
            {"web": service(f"{EXPORTS}:/e", replicas=0)}, {"target": "offsite", "host_paths": [EXPORTS]}
        )
        await site.run("restore", path)
        assert [one.host_path for one in site.steps if (one.action, one.volume) == ("activate", path)] == [
            EXPORTS
        ]

    play(story, workers=1)


@slow
@pytest.mark.parametrize("name", [FILES, name_path_volume(EXPORTS)])
@pytest.mark.parametrize("step", ["stop", "activate"])
def test_no_writer_runs_during_a_restore_whose_leader_restarts(play, name, step):
    async def story(site):
        c, mounts = site.cluster, ("files:/u", f"{EXPORTS}:/e")
        job = service(*mounts, image="batch:1", mode="replicated-job")
        job["deploy"]["labels"] = {"swarm-agent.schedule": "* * * * *"}
        services = {"web": service(*mounts, replicas=2), "worker": service(*mounts), "report": job}
        await site.deploy(services, {"target": "offsite", "host_paths": [EXPORTS]})
        await site.run("backup", name)
        storage = site.storages[site.record(name).hostname]
        execute = storage.execute

        async def activate_slowly(one, progress):
            if one.action == "activate":
                await asyncio.sleep(70)  # a run of the job becomes due
            return await execute(one, progress)

        storage.execute = activate_slowly
        await c.api("POST", f"/swarm-agent/volumes/{name}/restore", {})
        await site.until(step, lambda: step not in site.record(name).operation.steps[1:])
        await c["m1"].kill()
        c["m1"].start()
        await c.any_leader()
        await site.until("the result", lambda: "restore" in site.record(name).results, 300)
        assert site.record(name).results["restore"].error == ""
        await c.until_running("shop_web", 2, 90)

    play(story)


def test_volume_starts_empty_beside_a_host_path_that_was_just_restored(play):
    """The node reports the restored directory only with its next check."""

    async def story(site):
        c, path = site.cluster, name_path_volume(EXPORTS)
        c["w1"].paths.add(EXPORTS)
        backup = {"target": "offsite", "host_paths": [EXPORTS], "volumes": {"cache": False}}
        await site.deploy({"web": service(f"{EXPORTS}:/e", "cache:/c")}, backup)
        await site.run("backup", path)
        await c["w1"].power_cut()
        await site.until("the loss", lambda: site.record(path).lost_at)
        use = ("POST", "/swarm-agent/volumes/shop_cache/use", {"Node": "w2", "AllowEmpty": True})
        with pytest.raises(ApiError, match=f"host path {EXPORTS}"):
            await c.api(*use)
        await site.run("restore", path, Force=True)
        await c.api(*use)
        await site.until("the start", lambda: any(task.ready for task in c.tasks("shop_web")))
        assert c["w2"].engine.running()

    play(story)
