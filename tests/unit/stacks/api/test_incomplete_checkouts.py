"""A checkout that lacks deployed files is refused, and files that are not sent are named."""

import base64
import shutil

import pytest

from swarm_agent.core.objects import features
from swarm_agent.shared.client.project_files import read_mounts
from tests.unit.stacks.api import test_relative_mounts
from tests.unit.stacks.api.test_writable_mounts import start, start_and_survey

run = test_relative_mounts.run


async def deploy(shop, *options):
    return "\n".join(await shop.deploy(*options))


async def read_directly(shop, *, sends_unsent=True):
    """Return the status and the body of the last response to a client that uses only the API."""

    def encode(path):
        return base64.b64encode(path.read_bytes()).decode() if path.exists() else None

    file = shop.folder / "compose.yaml"
    body = {"Files": [str(file)], "Contents": {str(file): encode(file)}, "Name": "shop", "Digests": False}
    while True:
        status, found = await shop.home.ask("POST", "/swarm-agent/compose?mounts=1", body)
        if "Needed" in found:
            body["Contents"] |= {name: encode(shop.folder / name) for name in found["Needed"]}
        elif "NeededMounts" in found:
            body["Mounts"] = read_mounts(found["NeededMounts"])
            for one in body["Mounts"].values() if not sends_unsent else ():
                one.pop("Unsent", None)
        else:
            return status, found


@pytest.mark.parametrize("mode", ["ro", "rw"])
def test_missing_or_empty_folder_is_refused_until_it_is_allowed(run, mode):
    async def story(shop):
        shop.put("dist/assets/index.html")
        await shop.mount(f"./dist:/html:{mode}")
        before = shop.service.spec
        (shop.folder / "dist/assets/index.html").unlink()
        assert "./dist is empty, but its contents are deployed in shop_web" in await deploy(shop)
        for name in (".gitkeep", ".env"):
            (shop.folder / "dist" / name).touch()
            assert "./dist is empty" in await deploy(shop)
            (shop.folder / "dist" / name).unlink()
        shutil.rmtree(shop.folder / "dist")
        output = await deploy(shop, "--allow-empty", "./other")
        assert "./dist does not exist, but" in output
        assert "--allow-empty ./dist" in output
        status, refusal = await read_directly(shop)
        assert (status, "remove the mount" in refusal["message"]) == (400, True)
        assert shop.service.spec == before
        assert "shop_web updated" in await deploy(shop, "--allow-empty", "dist/")
        assert "nothing has changed" in await deploy(shop)

    run(story)


@pytest.mark.parametrize("size", [0, 3, 1_100_000])
def test_missing_file_is_refused_but_an_emptied_one_is_deployed(run, size):
    async def story(shop):
        shop.put("app.conf", b"x" * size)
        await shop.mount("./app.conf:/app.conf:ro")
        (shop.folder / "app.conf").unlink()
        assert ("./app.conf does not exist, but" in await deploy(shop)) == bool(size)
        shop.put("app.conf", b"")
        assert "shop_web updated" in await deploy(shop)

    run(story)


def test_advised_path_is_quoted(run):
    async def story(shop):
        shop.put("my site/index.html")
        await shop.mount("./my site:/html:ro")
        shutil.rmtree(shop.folder / "my site")
        assert "pass --allow-empty './my site'" in await deploy(shop)

    run(story)


def test_control_characters_of_file_names_are_escaped(run):
    async def story(shop):
        await shop.mount("./uploads:/uploads")
        shop.put("uploads/a\x1b]0;title\x07")
        assert r"are not sent (a\x1b]0;title\x07)" in await deploy(shop)

    run(story)


def test_missing_folder_is_refused_for_a_renamed_service(run):
    async def story(shop):
        shop.put("dist/a")
        await shop.mount("./dist:/html:ro")
        shutil.rmtree(shop.folder / "dist")
        shop.write("compose.yaml", "services: {site: {image: a, volumes: ['./dist:/html:ro']}}")
        assert "./dist does not exist, but" in await deploy(shop, "--prune")
        assert "shop_site created" in await deploy(shop, "--allow-empty", "./dist")
        assert "nothing has changed" in await deploy(shop)

    run(story)


def test_files_of_a_data_folder_are_named_and_sent_on_request(run):
    async def story(shop):
        shop.put("plugins/.gitkeep")
        await shop.mount("./plugins:/plugins")
        volume = await start_and_survey(shop)
        (volume / "live").write_text("live")
        shop.put("plugins/seo/main.php", b"one")
        output = await deploy(shop, "--strict")
        assert "warning: compose.yaml:1: ./plugins has local files that are not sent (seo/main.php)" in output
        assert ("--send-files ./plugins" in output, "exit" in output) == (True, False)
        assert "local files that are not sent" in str((await read_directly(shop))[1]["Notes"])
        status, refusal = await read_directly(shop, sends_unsent=False)
        assert (status, features.OLD_CLIENT in refusal["message"]) == (400, True)
        for data, options in ((b"one", ["--send-files", "./plugins"]), (b"two", [])):
            shop.put("plugins/seo/main.php", data)
            output = await deploy(shop, *options)
            assert "exit" not in output, output
            assert "not sent" not in output
            await start(shop)
            assert shop.sources == ["shop_dir.plugins"]
            assert ((volume / "seo/main.php").read_bytes(), (volume / "live").read_text()) == (data, "live")

    run(story)


@pytest.mark.parametrize("name", ["PG_VERSION", "app.sqlite3", "error.log"])
def test_local_database_or_log_in_a_data_folder_gets_no_warning(run, name):
    async def story(shop):
        await shop.mount("./data:/data")
        shop.put(f"data/{name}")
        assert "warning" not in await deploy(shop)

    run(story)


@pytest.mark.parametrize("is_writable", [True, False])
def test_local_database_does_not_hide_deployed_files_silently(run, is_writable):
    async def story(shop):
        shop.put("app/settings.json")
        await shop.mount("./app:/app", more="" if is_writable else "scale: 2")
        shop.put("app/app.sqlite3")
        expected = (
            "not sent (settings.json), because it has a database" if is_writable else "move the database"
        )
        assert expected in await deploy(shop)

    run(story)
