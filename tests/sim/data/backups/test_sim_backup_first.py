"""The backups before a migration displace no others, and stay within a restricted stack."""

import asyncio

from swarm_agent.core.objects.enums import TaskState
from tests.sim.data.backups import test_sim_stack_backups as lines
from tests.sim.data.backups.test_sim_stack_backups import BACKUP, FILES, service
from tests.sim.stacks.test_sim_large_stack import without_threads  # noqa: F401

play = lines.play  # a fixture
OWN = {"com.docker.stack.namespace": "blog"}


def build_member(name, image, volumes, labels, **more):
    mounts = [{"Type": "volume", "Source": source, "Target": f"/{source}"} for source in volumes]
    template = {"Networks": [{"Target": "blog_default"}], "ContainerSpec": {"Image": image, "Mounts": mounts}}
    return {"Name": f"blog_{name}", "Labels": OWN | labels, "TaskTemplate": template, **more}


def test_restricted_migration_backs_up_only_its_own_volume_and_as_on_request(play):
    async def story(site):
        cluster = site.cluster
        await site.deploy({"web": service(labels={f"{BACKUP}consistency": "stop"})})
        await site.until("the first backup", lambda: site.backups.get(FILES) and not site.record().operation)
        await site.wait_for_writers(1)
        policy = {"images": ["batch", "web"], "volumes": [FILES], "backup_targets": ["offsite"]}
        await cluster.api("POST", "/swarm-agent/policies", {"Policies": {"blog": policy}})
        first = {"swarm-agent.backup-first": "true"}
        services = [
            build_member("db", "web:1", ["blog_data"], {f"{BACKUP}target": "offsite"}),
            build_member("job", "batch:1", [FILES], first, Mode={"ReplicatedJob": {}}),
        ]
        spec = {"Services": services, "Networks": [{"Name": "blog_default", "Labels": OWN}]}
        tasks, begun = site.list_running(), len(site.steps)
        deployed = await cluster.api("POST", "/swarm-agent/stacks/blog/deploy", {"Spec": spec})
        assert any(f"does not back up {FILES}" in warning for warning in deployed["Warnings"])

        def count_runs():
            return sum(task.status.state == TaskState.COMPLETE for task in cluster.tasks("blog_job"))

        await site.until("the migration", count_runs)
        await asyncio.sleep(1)
        assert tasks <= site.list_running()
        stored = [(step.volume, step.unscheduled) for step in site.steps[begun:] if step.action == "backup"]
        assert (stored[0], {name for name, _ in stored}) == (("blog_data", True), {"blog_data"})

    play(story, workers=1)
