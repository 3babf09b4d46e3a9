"""Files that a service has written, from the plan to the node's folder, and declared data."""

import json
import shutil

import pytest

from swarm_agent.core.objects import features
from swarm_agent.core.objects.spec.project_files import DATA_LABEL
from tests.ansible.test_credentials import Modules
from tests.unit.core.api.backend_double import replace
from tests.unit.stacks.api import test_relative_mounts
from tests.unit.stacks.api.test_stack_defaults import set_label
from tests.unit.stacks.api.test_writable_mounts import start, start_and_survey

run = test_relative_mounts.run
VOLUME = "shop_dir.data.Files"
DECLARED = "x-swarm-data: [./data]"


def declare(shop, top="", mount="./data:/data", more=""):
    shop.write("compose.yaml", f"{top}\nservices: {{web: {{image: 'web:1', volumes: ['{mount}'], {more}}}}}")


def set_nodes(shop, **fields):
    for node in list(shop.home.backend.store.nodes.all()):
        shop.home.backend.put(replace(node, **fields))


def read(volume):
    return {one.name: one.read_text() for one in volume.iterdir() if not one.name.startswith(".")}


async def go_live(shop, top="", count=1):
    """Deploy ./data, let the service write to it, and change the checkout. Return the volume's folder."""
    await set_label(shop)
    set_nodes(shop, feature_level=features.CURRENT)
    shop.put("data/db.json", b"test1")
    for number in range(count):
        shop.put(f"data/{number:02}.jpg", b"photo")
    declare(shop, top)
    await shop.deploy()
    volume = await start_and_survey(shop)
    (volume / "db.json").write_text("live")
    shutil.rmtree(shop.folder / "data")
    shop.put("data/db.json", b"test2")
    return volume


def test_changed_and_deleted_files_are_named_and_return_with_a_rollback(run):
    async def story(shop):
        volume = await go_live(shop)
        for output in (await shop.ctl("plan", "shop"), "\n".join(await shop.deploy("--strict", "-y"))):
            assert f"replaces files that the service has written, in volume {VOLUME} on host" in output
            for text in (": /data/db.json\n", ": /data/00.jpg\n", "x-swarm-data"):
                assert text in output
            assert ":ro" not in output
            assert "exit" not in output
        await start(shop)
        assert read(volume) == {"db.json": "test2"}
        output = await shop.run("rollback", "shop", "-d")
        assert "brings back the files that the service had before" in output
        await start(shop)
        assert read(volume) == {"db.json": "live", "00.jpg": "photo"}
        await shop.deploy("--yes")
        await start(shop)
        assert read(volume) == {"db.json": "test2"}

    run(story)


@pytest.mark.parametrize("is_silent", [False, True])
def test_script_or_play_replaces_no_changed_file_unasked(run, capsys, is_silent):
    async def story(shop):
        async def stay_silent(query):
            return {}

        await go_live(shop)
        if is_silent:
            shop.home.backend.survey_data = stay_silent
        before, modules = shop.service.revision_id, Modules(shop.home, capsys)
        stack = {"name": "shop", "compose": [str(shop.folder / "compose.yaml")], "resolve_image": "never"}
        for refusal in (
            "\n".join(await shop.deploy()),
            (await modules.run("swarm_stack", **stack))["msg"],
            (await modules.run("swarm_stack", check=True, **stack))["msg"],
            (await modules.run("swarm_workloads", owner="inventory", stacks=[{**stack, "adopt": True}]))[
                "msg"
            ],
        ):
            assert "/data/db.json" in refusal
            assert ("pass --yes" if "swarmctl: " in refusal else "set replace_files: true") in refusal
        assert shop.service.revision_id == before

    run(story)


def test_script_deletes_a_file_that_no_service_has_changed(run):
    async def story(shop):
        volume = await go_live(shop)
        (volume / "db.json").write_text("test1")
        assert "service shop_web updated" in await shop.deploy()

    run(story)


def test_build_output_is_no_longer_questioned_once_it_is_read_only(run):
    async def story(shop):
        await set_label(shop)
        set_nodes(shop, feature_level=features.CURRENT)
        declare(shop)
        shop.put("data/app-1.js", b"one")
        await shop.deploy()
        await start_and_survey(shop)
        (shop.folder / "data/app-1.js").rename(shop.folder / "data/app-2.js")
        assert "mount it with :ro instead" in await shop.ctl("plan", "shop")
        declare(shop, mount="./data:/data:ro", more=test_relative_mounts.leave("shop_dir.data.Files"))
        assert "service shop_web updated" in await shop.deploy()
        (shop.folder / "data/app-2.js").rename(shop.folder / "data/app-3.js")
        assert "warning" not in await shop.ctl("plan", "shop")

    run(story)


def test_module_names_the_files_in_check_mode_and_in_its_diff(run, capsys):
    async def story(shop):
        await go_live(shop)
        options = {"name": "shop", "compose": [str(shop.folder / "compose.yaml")], "resolve_image": "never"}
        for check in (True, False):
            result = await Modules(shop.home, capsys).run(
                "swarm_stack", check=check, detach=True, strict=True, replace_files=True, **options
            )
            files = [(one["action"], one["path"]) for one in result["live_files"]]
            assert files == [("deleted", "/data/00.jpg"), ("replaced", "/data/db.json")]
            assert result["diff"]["after"]["live files"][1].startswith(f"replaced /data/db.json in {VOLUME}")

    run(story)


def test_change_of_a_file_that_only_the_project_changed_is_not_named(run):
    async def story(shop):
        volume = await go_live(shop, count=0)
        (volume / "db.json").write_text("test1")
        assert "this change" not in await shop.ctl("plan", "shop")

    run(story)


def test_long_list_is_cut_and_available_in_full(run):
    async def story(shop):
        await go_live(shop, count=12)
        assert "/data/09.jpg and 2 more (--verbose lists all" in await shop.ctl("plan", "shop")
        assert "deleted: /data/11.jpg" in await shop.ctl("plan", "shop", "--verbose")
        answer, _ = json.JSONDecoder().raw_decode(await shop.ctl("plan", "shop", "--json"))
        assert len(answer["Files"]) == 13

    run(story)


def test_node_that_cannot_check_is_reported(run):
    async def story(shop):
        async def stay_silent(query):
            return {}

        await go_live(shop)
        shop.home.backend.survey_data = stay_silent
        output = await shop.ctl("plan", "shop", "--strict")
        assert f"cannot check what the service has written to volume {VOLUME}" in output
        assert "does not respond" in output
        assert ": /data/00.jpg, /data/db.json\n" in output
        assert "exit" not in output

    run(story)


@pytest.mark.parametrize(
    ("words", "reply", "is_deployed"), [((), "n", False), ((), "y", True), (("--yes",), None, True)]
)
def test_terminal_asks_first(run, monkeypatch, words, reply, is_deployed):
    async def story(shop):
        await go_live(shop)
        before = shop.service.revision_id
        for stream in ("stdin", "stderr"):
            monkeypatch.setattr(f"sys.{stream}.isatty", lambda: True)
        monkeypatch.setattr("builtins.input", lambda _: reply)
        output = "\n".join(await shop.deploy(*words))
        assert output.count("/data/db.json") == 1
        assert ("replace or delete these files?" in output) == bool(reply)
        assert (shop.service.revision_id != before, "exit 2" not in output) == (is_deployed, is_deployed)

    run(story)


@pytest.mark.parametrize("first", ["", DECLARED])
def test_data_is_left_alone_whatever_the_checkout_has(run, first):
    async def story(shop):
        volume = await go_live(shop, first)
        revision = shop.service.revision_id
        shop.put("data/upload.bin", bytes(6 << 20))
        if not first:
            assert "list it under x-swarm-data" in await shop.ctl("plan", "shop")
        declare(shop, DECLARED)
        output = "\n".join(await shop.deploy("--strict"))
        assert ("is treated as data" in output, "warning" in output, "exit" in output) == (True, False, False)
        assert (shop.service.revision_id, shop.service.spec.labels[DATA_LABEL]) == (revision, VOLUME)
        shutil.rmtree(shop.folder / "data")
        assert "nothing has changed" in await shop.deploy("--strict")
        (volume / ".swarm-agent-files").write_text('{"db.json": ["file other", 420]}')  # as from a backup
        await start(shop)
        assert read(volume) == {"db.json": "live", "00.jpg": "photo"}

    run(story)


def test_data_is_left_alone_after_the_stack_was_removed(run):
    async def story(shop):
        volume = await go_live(shop, DECLARED)
        await shop.run("rm", "shop")
        node = next(iter(shop.home.backend.store.nodes.all()))
        shop.home.backend.put(replace(node, description=replace(node.description, volumes=(VOLUME,))))
        await shop.deploy()
        assert "nothing has changed" in await shop.deploy()
        await start(shop)
        assert (shop.sources, read(volume)) == ([VOLUME], {"db.json": "live", "00.jpg": "photo"})

    run(story)


def test_rollback_is_not_advised_after_the_stack_was_removed(run):
    async def story(shop):
        await go_live(shop)
        await shop.run("rm", "shop")
        node = next(iter(shop.home.backend.store.nodes.all()))
        shop.home.backend.put(replace(node, description=replace(node.description, volumes=(VOLUME,))))
        output = await shop.ctl("plan", "shop")
        assert ("/data/db.json" in output, "roll it" in output or "stack rollback" in output) == (True, False)

    run(story)


def test_single_file_is_data_with_any_defaults_and_replicas(run):
    async def story(shop):
        shop.put("db.json", b"test1")
        declare(shop, "x-swarm-data: [db.json]", "./db.json:/db.json", "scale: 2")
        await shop.deploy()
        volume = (await start(shop))[1]
        assert read(volume) == {"file": "test1"}
        shop.put("db.json", bytes(6 << 20))
        assert "nothing has changed" in await shop.deploy()

    run(story)


@pytest.mark.parametrize(
    ("top", "mount", "text"),
    [
        ("x-swarm-data: [./date]", "./data:/data", "no service mounts ./date"),
        ("x-swarm-data: {./data: true}", "./data:/data", "must be a list"),
        (DECLARED, "./data:/data:ro", "all its mounts are read-only"),
    ],
)
def test_invalid_declaration_is_rejected(run, top, mount, text):
    async def story(shop):
        shop.put("data/db.json")
        declare(shop, top, mount)
        output = await shop.ctl("plan", "shop")
        assert text in output
        assert output.endswith("exit 2")

    run(story)


def test_files_that_are_sent_to_a_data_folder_are_checked_and_rolled_back(run):
    async def story(shop):
        set_nodes(shop, feature_level=features.CURRENT)
        declare(shop)
        await shop.deploy()
        volume = await start_and_survey(shop)
        (volume / "db.json").write_text("live")
        shop.put("data/db.json", b"test1")
        output = "\n".join(await shop.deploy("--send-files", "./data", "--yes"))
        assert "replaces files that the service has written, in volume shop_dir.data on" in output
        await start(shop)
        assert read(volume) == {"db.json": "test1"}
        assert "brings back the files" in await shop.run("rollback", "shop", "-d")
        await start(shop)
        assert read(volume) == {"db.json": "live"}

    run(story)


def test_inventory_names_the_files_in_check_mode_and_in_its_diff(run, capsys):
    async def story(shop):
        await go_live(shop)
        stack = {"name": "shop", "compose": [str(shop.folder / "compose.yaml")], "resolve_image": "never"}
        result = await Modules(shop.home, capsys).run(
            "swarm_workloads",
            check=True,
            owner="inventory",
            stacks=[{**stack, "adopt": True, "replace_files": True}],
        )
        assert "/data/db.json" in str(result["warnings"])
        assert f"replaced /data/db.json in {VOLUME}" in str(result["diff"])

    run(story)


def test_no_advice_leads_to_a_mount_that_hides_a_live_database(run):
    async def story(shop):
        await set_label(shop)
        shop.put("app/main.py")
        shop.put("app/app.sqlite3")
        output = await shop.mount("./app:/app")
        assert ("is sent without app.sqlite3" in output, "own name" in output) == (True, False)
        mounts = ["./app:/app", "./app/app.sqlite3:/app/app.sqlite3"]
        output = await shop.mount(*mounts)
        assert ("remove this mount" in output, "add :ro" in output) == (True, False)
        mounts[1] += ":ro"
        assert "is a new mount inside volume shop_dir.app.Files" in await shop.mount(*mounts)
        assert "new mount" not in await shop.mount(*mounts)

    run(story)
