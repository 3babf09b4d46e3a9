"""Relative mounts without :ro under the recommended defaults, from the client's folder to the node's."""

import os
from pathlib import Path

import pytest

from swarm_agent.agent.tasks.content_store import ContentStore
from swarm_agent.agent.tasks.tmpfs_files import TmpfsFiles
from swarm_agent.dispatcher.assignments import pieces
from swarm_agent.objects import features
from swarm_agent.objects.image_facts import ImageFacts
from swarm_agent.objects.spec.contents import content_ids
from swarm_agent.objects.stored.policy_records import PolicySpec, StackPolicy
from swarm_agent.policy.admission import list_revision_violations
from tests.unit.api import test_relative_mounts
from tests.unit.api.backend_double import replace
from tests.unit.api.test_stack_defaults import RECOMMENDED, set_label

run = test_relative_mounts.run
VOLUME = "shop_dir.conf.Files"


class VolumeEngine:
    def __init__(self, folder):
        self.folder = folder
        folder.mkdir(exist_ok=True)

    async def call(self, method, path):
        return {"Config": {}, "Driver": "local", "Mountpoint": str(self.folder)}


def get_revision(shop):
    return shop.home.backend.store.revisions.get(shop.service.revision_id)


def read_source(mount):
    return Path(mount.source).read_text()


async def start(shop):
    """Return the task's file mounts and the folder of its volume, as they are at its start."""
    store, revision = shop.home.backend.store, get_revision(shop)
    task, engine = next(iter(store.tasks.all())), VolumeEngine(shop.folder.parent / "volume")
    contents = ContentStore("node", TmpfsFiles(shop.folder.parent / "node"))
    contents.take(pieces(store, content_ids(revision)))
    await contents.wipe(task.id)
    mounts = await contents.provide(task, revision)
    await contents.prepare_start(task, revision, engine, "container")
    return mounts, engine.folder


def test_folder_keeps_what_the_service_writes(run):
    async def story(shop):
        await set_label(shop)
        shop.put("conf/app.conf", b"one")
        assert f"is copied into volume {VOLUME}" in await shop.mount("./conf:/conf")
        assert shop.service.spec.labels["swarm-agent.volume-affinity"] == "require"
        assert features.needed_by(get_revision(shop)) == features.LEVEL_11
        mounts, volume = await start(shop)
        assert (mounts, (volume / "app.conf").read_text()) == ((), "one")
        (volume / "state").write_text("kept")
        shop.put("conf/app.conf", b"two")
        assert "replaces volume" not in await shop.mount("./conf:/conf", more="scale: 2")
        await start(shop)
        assert [(volume / name).read_text() for name in ("app.conf", "state")] == ["two", "kept"]
        (shop.folder / "conf/app.conf").unlink()
        await shop.mount("./conf:/conf")
        assert shop.sources == [VOLUME]
        shop.put("conf/app.conf", b"three")
        assert f"replaces volume {VOLUME}, which keeps its data" in await shop.mount("./conf:/conf:ro")

    run(story)


def test_volume_that_was_left_receives_the_files_again(run):
    async def story(shop):
        await set_label(shop)
        node = next(iter(shop.home.backend.store.nodes.all()))
        shop.home.backend.put(replace(node, description=replace(node.description, volumes=(VOLUME,))))
        shop.put("conf/app.conf", b"one")
        await shop.mount("./conf:/conf", more="scale: 2")
        assert ((await start(shop))[1] / "app.conf").read_text() == "one"

    run(story)


def test_file_is_a_writable_copy(run):
    async def story(shop):
        await set_label(shop)
        shop.put("a.conf", b"one")
        assert "each new task gets afresh" in await shop.mount("./a.conf:/a", "./a.conf:/b:ro")
        mounts, _ = await start(shop)
        found = {one.target: (one.is_writable, read_source(one)) for one in mounts}
        assert found == {"/a": (True, "one"), "/b": (False, "one")}
        if not os.geteuid():  # a colleague's checkout
            os.chown(shop.folder / "a.conf", 1234, 1234)
        assert "nothing has changed" in await shop.mount("./a.conf:/a", "./a.conf:/b:ro")
        policy = StackPolicy(id="shop", spec=PolicySpec(images=("docker.io",)))
        reasons = list_revision_violations(
            shop.home.backend.store, policy, shop.service.spec, get_revision(shop)
        )
        assert "/a is a writable copy of a file: mount its folder instead" in reasons
        shop.put("acme.json", b"")
        assert "what a task writes to it would be lost" in await shop.mount("./acme.json:/acme.json")

    run(story)


@pytest.mark.parametrize("more", ["scale: 2", "deploy: {labels: {swarm-agent.project-files: read-only}}"])
def test_folder_stays_read_only(run, more):
    async def story(shop):
        await set_label(shop)
        shop.put("conf/app.conf")
        assert "is deployed as a read-only copy" in await shop.mount("./conf:/conf", more=more)
        assert shop.sources == []

    run(story)


def test_script_in_a_config_is_executable(run):
    async def story(shop):
        await set_label(shop)
        shop.put("run.sh", b"#!/bin/sh\n")
        configs = "configs: {run: {file: run.sh}, plain: {file: key.txt}}"
        shop.write("compose.yaml", f"services: {{web: {{image: a, configs: [run, plain]}}}}\n{configs}")
        await shop.deploy()
        modes = {target: path.stat().st_mode & 0o777 for target, path in (await shop.provide()).items()}
        assert modes == {"/run": 0o555, "/plain": 0o444}
        assert await shop.deploy() == ["nothing has changed"]

    run(story)


@pytest.mark.parametrize("mount", ["./conf:/conf:ro", "./conf/app.conf:/conf:ro"])
def test_project_files_take_the_place_of_a_volume_of_the_image(run, mount):
    async def story(shop):
        await set_label(shop)
        shop.home.backend.registry["web:1"] = ImageFacts(volumes=("/conf",))
        shop.put("conf/app.conf")
        await shop.mount(mount)
        assert (shop.sources, list(await shop.provide())) == ([], ["/conf"])

    run(story)


def test_switch_does_not_run_a_job_with_files_or_privileges_again(run):
    async def story(shop):
        shop.put("conf/app.conf")
        more = "privileged: true, pid: host, deploy: {mode: replicated-job}"
        await shop.mount("./conf:/conf", more=more)
        before = shop.service.job
        shop.write("compose.yaml", RECOMMENDED + (shop.folder / "compose.yaml").read_text())
        await shop.deploy()
        assert (shop.service.spec.labels["swarm-agent.defaults"], shop.service.job) == ("recommended", before)

    run(story)
