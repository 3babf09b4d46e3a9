"""Relative mounts without :ro, from the client's folder to the node's."""

import os

import pytest

from swarm_agent.access.policy.admission import list_revision_violations
from swarm_agent.core.dispatcher.assignments import assignment, pieces
from swarm_agent.core.objects.data_surveys import DataReport
from swarm_agent.core.objects.image_facts import ImageFacts
from swarm_agent.core.objects.spec.contents import content_ids
from swarm_agent.core.objects.stored.policy_records import PolicySpec, StackPolicy
from swarm_agent.data.node.project_files.mount_folders import MountFolders
from swarm_agent.data.node.project_files.project_mounts import preview_seeds
from swarm_agent.wiring.dispatcher import DISPATCHER
from tests.unit.core.api.backend_double import replace
from tests.unit.stacks.api import test_relative_mounts
from tests.unit.stacks.api.test_relative_mounts import open_contents
from tests.unit.stacks.api.test_stack_defaults import RECOMMENDED, set_label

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


async def start(shop):
    """Return the task's file mounts and the folder of its volume, as they are at its start."""
    store, revision = shop.home.backend.store, get_revision(shop)
    task, engine = next(iter(store.tasks.all())), VolumeEngine(shop.folder.parent / "volume")
    task = replace(task, revision_id=revision.id, service_labels=shop.service.spec.labels)  # as a new one
    is_rollback = assignment(store, task, DISPATCHER.assignment_additions).is_rollback
    contents = open_contents(shop.folder.parent / "node", engine)
    contents.take(pieces(store, content_ids(revision)))
    await contents.wipe(task.id)
    mounts = await contents.provide(task, revision)
    await contents.prepare_start(task, revision, "container", is_rollback=is_rollback)
    return mounts, engine.folder


async def start_and_survey(shop):
    """Start the task, and let the leader's queries reach its volume. Return the volume's folder."""

    async def survey(query):
        seeds = await preview_seeds(VolumeEngine(volume), query.seeds, MountFolders())
        return {node: DataReport(seeds=seeds) for node in query.nodes}

    volume = (await start(shop))[1]
    shop.home.backend.survey_data = survey
    return volume


def test_folder_keeps_what_the_service_writes(run):
    async def story(shop):
        shop.put("conf/app.conf", b"one")
        assert f"is copied into volume {VOLUME}" in await shop.mount("./conf:/conf")
        assert shop.service.spec.labels["swarm-agent.volume-affinity"] == "require"
        mounts, volume = await start(shop)
        assert (mounts, (volume / "app.conf").read_text()) == ((), "one")
        await start_and_survey(shop)
        (volume / "state").write_text("kept")
        shop.put("conf/app.conf", b"two")
        assert "exit" not in await shop.mount("./conf:/conf", more="scale: 2")
        await start(shop)
        assert [(volume / name).read_text() for name in ("app.conf", "state")] == ["two", "kept"]
        (shop.folder / "conf/app.conf").unlink()
        await shop.mount("./conf:/conf")
        assert shop.sources == [VOLUME]
        shop.put("conf/app.conf", b"three")
        assert f'swarm-agent.leave-data: "{VOLUME}"' in await shop.mount("./conf:/conf:ro")

    run(story)


def test_volume_that_was_left_receives_the_files_again(run):
    async def story(shop):
        node = next(iter(shop.home.backend.store.nodes.all()))
        shop.home.backend.put(replace(node, description=replace(node.description, volumes=(VOLUME,))))
        shop.put("conf/app.conf", b"one")
        assert "cannot check what the service has written" in await shop.mount(
            "./conf:/conf", more="scale: 2"
        )
        await shop.deploy("--yes")
        assert ((await start(shop))[1] / "app.conf").read_text() == "one"

    run(story)


def test_file_keeps_what_the_service_writes(run):
    async def story(shop):
        shop.put("acme.json", b"")
        assert "is copied into volume" in await shop.mount("./acme.json:/a")
        (name,) = shop.sources
        assert shop.service.spec.labels["swarm-agent.volume-affinity"] == "require"
        mounts, volume = await start(shop)
        file = volume / "file"
        assert (mounts, file.read_text()) == ((), "")
        file.write_text("keys")
        await start_and_survey(shop)
        if not os.geteuid():  # a colleague's checkout
            os.chown(shop.folder / "acme.json", 1234, 1234)
        assert "nothing has changed" in await shop.mount("./acme.json:/a")
        for data in (b"", None, b"SQLite format 3\0", b""):
            shop.put("acme.json", data or b"", mode=0o600)
            if data is None:
                (shop.folder / "acme.json").unlink()
            assert "looks like a file" not in await shop.mount("./acme.json:/a")
            await start(shop)
            assert (shop.sources, file.read_text()) == ([name], "keys")
        shop.put("acme.json", b"edited")
        await shop.mount("./acme.json:/a")
        await start(shop)
        assert file.read_text() == "keys"
        await shop.deploy("--yes")
        await start(shop)
        assert file.read_text() == "edited"
        assert [one.read_text() for one in (volume / ".swarm-agent-replaced").glob("file.*")] == ["keys"]
        assert f'swarm-agent.leave-data: "{name}"' in await shop.mount("./acme.json:/a:ro")

    run(story)


def test_link_in_the_place_of_a_file_is_never_mounted(run):
    async def story(shop):
        shop.put("a.conf", b"one")
        await shop.mount("./a.conf:/a")
        file = (await start(shop))[1] / "file"
        file.unlink()
        file.symlink_to(shop.folder / "key.txt")
        await start(shop)
        assert (file.is_symlink(), file.read_text()) == (False, "one")
        policy = StackPolicy(id="shop", spec=PolicySpec(images=("docker.io",)))
        store = shop.home.backend.store
        reasons = list_revision_violations(store, policy, shop.service.spec, get_revision(shop))
        assert f"volume {shop.sources[0]} is mounted as a single file: mount a folder instead" in reasons

    run(story)


def test_file_in_a_read_only_folder_has_a_mount_point(run):
    async def story(shop):
        for name in ("conf/app.conf", "a.json", "b.json"):
            shop.put(name)
        output = await shop.mount("./conf:/conf:ro", "./a.json:/conf/a.json", "./b.json:/b.json")
        assert output.count("add :ro if nothing is written") == 1
        assert ((await shop.provide())["/conf"] / "a.json").is_file()

    run(story)


@pytest.mark.parametrize("mount", ["./conf:/conf", "./conf/app.conf:/app.conf"])
@pytest.mark.parametrize("more", ["scale: 2", "deploy: {labels: {swarm-agent.project-files: read-only}}"])
def test_mount_stays_read_only(run, mount, more):
    async def story(shop):
        shop.put("conf/app.conf")
        assert "is deployed as a read-only copy" in await shop.mount(mount, more=more)
        assert shop.sources == []

    run(story)


@pytest.mark.parametrize("mount", ["./conf:/conf", "./conf/app.conf:/app.conf"])
def test_deployed_read_only_copy_becomes_writable_only_if_the_file_changes(run, mount):
    async def story(shop):
        backend = shop.home.backend
        shop.put("conf/app.conf")
        await shop.mount(f"{mount}:ro")
        stack = backend.store.stacks.get("shop")
        backend.put(
            replace(stack, spec=replace(stack.spec, inputs=None))
        )  # as 0.12.0 deployed it without :ro
        for _ in range(2):
            assert "nothing has changed" in await shop.mount(mount)
        await shop.mount(f"{mount}:ro")
        assert "is copied into volume" in await shop.mount(mount)
        assert "swarm-agent.project-files" not in shop.service.spec.labels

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
