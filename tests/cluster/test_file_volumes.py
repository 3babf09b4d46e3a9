"""A project's single file in its volume, on real engines."""

import pytest
import uvloop
from msgspec.structs import replace

from swarm_agent.core.agent.engine.engine_client import EngineClient
from swarm_agent.core.agent.tasks.container import create_body
from swarm_agent.core.objects.spec.project_files import ArchiveEntry
from swarm_agent.core.objects.spec.specs import STACK_LABEL, ContainerSpec, Mount, TaskTemplate, VolumeOptions
from swarm_agent.core.objects.stored.records import Revision
from swarm_agent.data.node.processes import VolumeError
from swarm_agent.data.node.project_files.mount_folders import MountFolders
from swarm_agent.data.node.project_files.project_mounts import bind_files, seed_volumes
from swarm_agent.data.node.project_files.seeded_folders import VolumeSeed
from tests.cluster import test_volume_steps
from tests.cluster.swarm_lab import SHELL
from tests.cluster.test_volume_steps import both_kinds, new_step, transfer
from tests.unit.core.agent.test_container import PLAIN, TASK

pytestmark = [pytest.mark.engine, pytest.mark.host, pytest.mark.part("cluster-volumes")]
nodes = test_volume_steps.nodes
ENTRIES = (ArchiveEntry("", "folder", 0o755), ArchiveEntry("file", "file", 0o600, b"given\n", 1000, 1000))


def create(node, volume, script):
    """Return a task's container that has the file at /data/a, inside another volume."""
    options = VolumeOptions(no_copy=True, labels={STACK_LABEL: "shop"})
    mounts = (
        Mount(type="volume", source="outer", target="/data"),
        Mount(type="volume", source=volume, target="/data/a", volume_options=options),
    )
    spec = ContainerSpec(image=SHELL, args=("sh", "-c", script), mounts=mounts, user="1000", read_only=True)
    template = TaskTemplate(container_spec=spec)
    body = create_body(TASK, Revision(id="r", service_id="s", template=template), PLAIN)
    body["HostConfig"]["NetworkMode"] = "none"

    async def prepare():
        engine, files, host = EngineClient(node.engine_socket), MountFolders(), body["HostConfig"]
        try:
            host["Mounts"] = await bind_files(engine, host["Mounts"], template, files)
            created = await engine.call("POST", "/containers/create", body=body)
            await seed_volumes(engine, [VolumeSeed(volume, ENTRIES, ())], template, files)
            return created["Id"]
        finally:
            await engine.close()

    return uvloop.run(prepare())


@both_kinds
def test_file_outlives_its_task_and_moves(nodes, replicated):
    source, target = nodes
    step = new_step(replicated)
    step = replace(step, volume=f"shop_dir.{step.volume}.File")
    source.docker("start", "-a", create(source, step.volume, "echo one >> /data/a"))
    if replicated:
        source.do("adopt", step, operation_id="adoption")
    container = create(source, step.volume, "sleep 600")
    source.docker("start", container)
    source.docker("exec", container, "sh", "-c", "echo two >> /data/a")
    (place,) = source.do("inspect", step, volume="outer", container=container).outside
    assert (place.kind, place.source) == ("volume", step.volume)
    with pytest.raises(VolumeError, match="is in use by container"):
        source.do("prune", step, names=(step.volume,))
    source.docker("kill", container)
    transfer(source, target, step, final=True)
    target.do("activate", step)
    moved = create(target, step.volume, "echo three >> /data/a; cat /data/a")
    assert target.docker("start", "-a", moved).split() == ["given", "one", "two", "three"]
