"""Relative mounts, from the client's folder to the files that a node writes for a task."""

import asyncio
import os
import random
import shutil
import sqlite3
from contextlib import closing
from pathlib import Path
from unittest.mock import Mock

import pytest

from swarm_agent.core.agent.tasks.content_store import ContentStore
from swarm_agent.core.agent.tasks.tmpfs_files import TmpfsFiles
from swarm_agent.core.dispatcher.assignments import pieces
from swarm_agent.core.objects.labels.host_paths import REQUIRE, add_paths
from swarm_agent.core.objects.spec.contents import content_ids
from swarm_agent.core.objects.stored.path_records import PathSurvey
from swarm_agent.data.node.project_files.mount_folders import MountFolders
from swarm_agent.data.node.project_files.part import NodeProjectFiles
from tests.unit.core.api.backend_double import play
from tests.unit.stacks.api.test_stacks import Shop, with_nodes


def open_contents(folder, engine=None):
    part = NodeProjectFiles(Mock(context=Mock(engine=engine)), MountFolders())
    return ContentStore("node", TmpfsFiles(folder), [part])


class Checkout(Shop):
    def __init__(self, home, folder, capsys):
        folder.mkdir()
        super().__init__(home, folder, capsys)
        self.surveys = {}
        home.backend.survey_paths = self._survey

    async def _survey(self, paths):
        return {path: PathSurvey(**self.surveys.get(Path(path), {})) for path in paths}

    def put(self, name, data=b"x", mode=0o644):
        path = self.folder / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(data)
        path.chmod(mode)

    async def mount(self, *mounts, more=""):
        self.write("compose.yaml", f"services: {{web: {{image: 'web:1', volumes: {list(mounts)}, {more}}}}}")
        return await self.ctl("deploy", "shop", "-d")

    @property
    def service(self):
        (found,) = self.home.backend.store.services.all()
        return found

    @property
    def sources(self):
        return [one.source for one in self.service.spec.task_template.container_spec.mounts or ()]

    async def provide(self):
        """Return the files on a node, by their targets."""
        store = self.home.backend.store
        revision, task = store.revisions.get(self.service.revision_id), next(iter(store.tasks.all()))
        contents = open_contents(self.folder.parent / "node")
        contents.take(pieces(store, content_ids(revision)))
        await contents.wipe(task.id)
        await contents.provide(task, revision)  # again before the start
        return {one.target: Path(one.source) for one in await contents.provide(task, revision)}


def leave(name):
    """Return the setting that confirms a change of a mount."""
    return f"deploy: {{labels: {{swarm-agent.leave-data: '{name}'}}}}"


@pytest.fixture
def run(tmp_path, capsys, monkeypatch):
    monkeypatch.setattr("swarm_agent.core.agent.tasks.tmpfs_files._mount", lambda _: None)
    if os.geteuid():
        for name in ("chown", "fchown"):
            monkeypatch.setattr(os, name, lambda *_: None)

    def start(story):
        async def with_host(home):
            with_nodes(home, "host2")
            await story(Checkout(home, tmp_path / "shop", capsys))

        play(tmp_path, with_host)

    return start


def describe(root):
    def read(path):
        return path.readlink() if path.is_symlink() else path.is_file() and path.read_bytes()

    paths = (root, *root.rglob("*"))
    return {str(path.relative_to(root)): (path.lstat().st_mode, read(path)) for path in paths}


def test_files_arrive_unchanged(run):
    async def story(shop):
        shop.put("site/bin/run me.sh", b"#!/bin/sh", 0o755)
        shop.put("site/schlüssel", b"\0\xff{{", 0o600)
        shop.put("site/blank", b"")
        shop.put("../large", random.Random(1).randbytes(2_100_000))
        (shop.folder / "site/void").mkdir()
        (shop.folder / "site/link").symlink_to("bin")
        sources = {"/a": "./site", "/b": "./site/blank", "/c": "../large", "/d": "./site/bin/run me.sh"}
        output = await shop.mount(*(f"{source}:{target}:ro" for target, source in sources.items()))
        assert "note:" not in output
        assert shop.sources == []
        found = {target: describe(path) for target, path in (await shop.provide()).items()}
        assert found == {target: describe(shop.folder / source) for target, source in sources.items()}

    run(story)


@pytest.mark.parametrize("size", [3, 1_100_000])
def test_change_updates_and_rollback_restores(run, size):
    async def story(shop):
        for data in (b"old", b"n" * size):
            shop.put("conf/a", data)
            await shop.mount("./conf:/conf/:ro")
            assert ((await shop.provide())["/conf"] / "a").read_bytes() == data
        assert "exit" not in await shop.ctl("rollback", "shop", "--to", "1", "-d", "-y")
        assert ((await shop.provide())["/conf"] / "a").read_bytes() == b"old"
        assert "shop_conf-" in await shop.ctl("plan", "shop")

    run(story)


def test_other_checkout_and_export_change_nothing(run):
    async def story(shop):
        shop.put("conf/a")
        await shop.mount("./conf:/conf:ro", "./key.txt:/key:ro", "./data:/data")
        before = shop.service.spec, shop.service.revision_id
        assert "exit" not in await shop.ctl("diff", "shop")
        shop.folder = shutil.copytree(shop.folder, shop.folder.with_name("other"), copy_function=shutil.copy)
        assert "exit 1" not in await shop.deploy()
        shop.write("compose.yaml", await shop.ctl("export", "shop"))
        assert "exit 1" not in await shop.deploy()
        assert (shop.service.spec, shop.service.revision_id) == before

    run(story)


def test_project_folder_leaves_secrets_and_data_behind(run):
    async def story(shop):
        for name in ".env prod.env .env.local vars .git/HEAD pg/PG_VERSION node_modules/a app.py".split():  # noqa: SIM905
            shop.put(name, b"A=1")
        with closing(sqlite3.connect(shop.folder / "store")) as database:
            database.execute("create table t (a)")
        mounts = ".:/app:ro", "/app/node_modules", "./key.txt:/app/etc/key:ro"
        assert ". is sent without .env (may hold secrets)" in await shop.mount(*mounts, more="env_file: vars")
        root = (await shop.provide())["/app"]
        expected = [".", "app.py", "compose.yaml", "etc", "etc/key", "key.txt", "node_modules", "pg"]
        assert sorted(describe(root)) == expected
        assert (root / "etc/key").is_file()
        assert (root / "node_modules").is_dir()

    run(story)


@pytest.mark.parametrize(
    "names",
    ["", ".gitkeep", "17/PG_VERSION", "ibdata1 auto.cnf", "dump.rdb", "WiredTiger", "a.sqlite3 a.png"],
)
def test_data_folder_becomes_a_volume(run, names):
    async def story(shop):
        for name in names.split():
            shop.put(f"data/{name}")
        output = await shop.mount("./data:/data")
        assert "its data is kept in volume shop_dir.data" in output
        assert ("Its volume starts empty" in output) == (names not in ("", ".gitkeep"))
        assert (shop.sources, len(shop.home.backend.store.configs)) == (["shop_dir.data"], 0)

    run(story)


@pytest.mark.parametrize(
    ("mount", "more", "affinity"),
    [
        ("./data:/data", "", "require"),
        ("./data:/data", "deploy: {labels: {swarm-agent.volume-affinity: prefer}}", "prefer"),
        ("./data:/data", "deploy: {mode: global}", None),
        ("./data:/data:ro", "", None),
        ("./key.txt:/key:ro", "", None),
    ],
)
def test_data_folder_is_required_unless_the_file_decides(run, mount, more, affinity):
    async def story(shop):
        await shop.mount(mount, more=more)
        assert shop.service.spec.labels.get("swarm-agent.volume-affinity") == affinity

    run(story)


@pytest.mark.parametrize("deploy", ["mode: global", "replicas: 2, placement: {max_replicas_per_node: 1}"])
def test_data_folder_on_several_nodes_is_reported(run, deploy):
    async def story(shop):
        output = await shop.mount("./data:/data", more=f"deploy: {{{deploy}}}")
        assert "./data becomes a separate volume on each node that runs shop_web" in output

    run(story)


def test_filled_folder_stays_a_volume_until_it_is_read_only(run):
    async def story(shop):
        await shop.mount("./data:/data")
        shop.put("data/upload")
        shop.surveys[shop.folder / "data"] = {"present": ("host2",)}
        await shop.mount("./data:/data")
        assert shop.sources == ["shop_dir.data"]
        assert 'swarm-agent.leave-data: "shop_dir.data"' in await shop.mount("./data:/data:ro")
        await shop.mount("./data:/data:ro", more=leave("shop_dir.data"))
        assert list(await shop.provide()) == ["/data"]

    run(story)


def test_similar_paths_get_different_volumes(run):
    async def story(shop):
        await shop.mount("./a/b:/1", "./a.b:/2", "../a/b:/3", "./a b:/4", "./a/../a/b/:/5")
        assert len(set(shop.sources)) == 4
        assert shop.sources[0] == shop.sources[4]

    run(story)


def test_mistyped_file_is_reported_and_can_be_created(run):
    async def story(shop):
        assert "warning: compose.yaml:1: ./ngnix.conf looks like a file" in await shop.mount(
            "./ngnix.conf:/n"
        )
        shop.put("ngnix.conf")
        await shop.mount("./ngnix.conf:/n:ro", more=leave(*shop.sources))
        assert shop.sources == []

    run(story)


@pytest.mark.parametrize("option", ["rw", "ro"])
def test_host_path_is_kept(run, option):
    async def story(shop):
        path = shop.folder / "data"
        for survey in ({"present": ("host2",)}, {"unknown": ("host2",)}, {"existed": True}):
            shop.surveys[path] = survey
            assert "./data is not sent: it is the host path" in await shop.mount(f"./data:/data:{option}")
            assert shop.sources == [str(path)]
            assert add_paths({}, REQUIRE, [str(path)]).items() <= shop.service.spec.labels.items()
            shop.folder = shutil.copytree(shop.folder, Path(f"{shop.folder}2"))

    run(story)


@pytest.mark.parametrize(
    ("survey", "error"),
    [({"unknown": ("host2",)}, "may have data on host2"), ({"existed": True}, "was the host")],
)
def test_empty_volume_does_not_replace_unreachable_data(run, survey, error):
    async def story(shop):
        shop.surveys[shop.folder / "data"] = survey
        assert error in await shop.mount("./data:/data")
        assert not len(shop.home.backend.store.services)

    run(story)


def test_unsuitable_files_are_refused(run):
    async def story(shop):
        shop.put("a", bytes(3 << 20))
        shop.put("b/c", bytes(3 << 20))
        shop.put("db.sqlite3")
        await asyncio.to_thread(os.mkfifo, shop.folder / "pipe")
        output = await shop.mount("./a:/a", "./b:/b", "./db.sqlite3:/db", "./pipe:/pipe")
        assert "the limit of 5 MiB or 2000 entries: COPY it" in output
        assert "./db.sqlite3 is a database" in output
        assert "neither a file nor a folder" in output
        assert not len(shop.home.backend.store.services)

    run(story)


@pytest.mark.parametrize(
    ("other", "mode", "is_data"),
    [("old/error.log.2.gz", "rw", True), (".gitkeep", "ro", False), ("app.log.conf", "rw", False)],
)
def test_writable_folder_with_only_logs_becomes_a_volume(run, other, mode, is_data):
    async def story(shop):
        shop.put("logs/access.log")
        shop.put(f"logs/{other}")
        assert ("./logs has only logs" in await shop.mount(f"./logs:/logs:{mode}")) == is_data
        assert (shop.sources == ["shop_dir.logs"]) == is_data

    run(story)


def test_errors_for_common_habits_name_the_next_step(run):
    async def story(shop):
        assert "write ./data/db" in await shop.mount("data/db:/data")
        await shop.mount()
        assert "add one to the command, or write name:" in await shop.ctl("plan")

    run(story)
