"""A deployment from another checkout, or by another user, leaves a service's data where it is."""

import json

import pytest

from tests.unit.stacks.api import test_relative_mounts

run = test_relative_mounts.run
PRESENT = {"present": ("host2",)}
CREATED = {"type": "bind", "source": "./uploads", "target": "/uploads", "bind": {"create_host_path": True}}


async def release(shop, number, mount, *names, top=(), options=()):
    """Deploy from a new checkout on a host, which has these files."""
    shop.folder = shop.folder.with_name(f"release{number}")
    for name in ("uploads/.gitkeep", *names):
        shop.put(name, b"" if name.endswith(".gitkeep") else b"x")
    shop.surveys |= dict.fromkeys((shop.folder, shop.folder / "uploads"), PRESENT)
    services = {"web": {"image": "web:1", "volumes": [mount]}}
    shop.write("compose.yaml", json.dumps({"services": services, **dict(top)}))
    return "\n".join(await shop.deploy(*options))


@pytest.mark.parametrize("mount", ["./uploads:/uploads", "./uploads:/uploads:ro", CREATED])
@pytest.mark.parametrize("survey", [PRESENT, {"unknown": ("host2",)}])
def test_placeholder_does_not_replace_the_deployed_directory(run, mount, survey):
    async def story(shop):
        await release(shop, 1, mount)
        first = shop.folder / "uploads"
        shop.surveys[first] = survey
        assert "nothing has changed" in await release(shop, 2, mount, "uploads/error.log")
        assert shop.sources == [str(first)]
        await shop.mount(f"{shop.folder}/uploads:/uploads", more=test_relative_mounts.leave(first))
        await release(shop, 2, mount)
        assert shop.sources == [f"{shop.folder}/uploads"]

    run(story)


def test_files_of_a_new_checkout_need_a_decision(run):
    async def story(shop):
        await release(shop, 1, "./uploads:/uploads")
        first = f"{shop.folder}/uploads"
        output = await release(shop, 2, "./uploads:/uploads", "uploads/sample.png")
        assert f"has files in this checkout, but the stack writes to the host path {first}" in output
        assert "exit" not in await release(shop, 2, "./uploads:/uploads", top={"x-swarm-data": ["./uploads"]})
        assert shop.sources == [first]
        await release(shop, 2, "./uploads:/uploads:ro")
        assert shop.sources == [f"{shop.folder}/uploads"]

    run(story)


def test_whole_project_is_not_replaced_unasked(run):
    async def story(shop):
        await release(shop, 1, ".:/app")
        first = str(shop.folder)
        assert f"the stack writes to the host path {first}" in await release(shop, 2, ".:/app")
        assert shop.sources == [first]

    run(story)


@pytest.mark.parametrize(
    ("names", "options"), [(["uploads/invoice.pdf"], []), ([], ["--allow-empty", "./uploads"])]
)
def test_directory_that_is_gone_is_replaced_by_files_or_on_request(run, names, options):
    async def story(shop):
        await release(shop, 1, "./uploads:/uploads")
        shop.surveys[shop.folder / "uploads"] = {"existed": True}
        assert "no node has the host path" in await release(shop, 2, "./uploads:/uploads")
        await release(shop, 2, "./uploads:/uploads", *names, options=options)
        assert shop.sources == [f"{shop.folder}/uploads"]

    run(story)


def test_link_to_the_same_directory_is_followed(run, tmp_path):
    async def story(shop):
        (tmp_path / "shared").mkdir()
        for number in (1, 2):
            (tmp_path / f"release{number}").mkdir()
            (tmp_path / f"release{number}/uploads").symlink_to("../shared")
            await release(shop, number, "./uploads:/uploads", "uploads/invoice.pdf")
            assert shop.sources == [f"{shop.folder}/uploads"]

    run(story)


@pytest.mark.parametrize(("variable", "source"), [("PWD", "${PWD}/data"), ("HOME", "~/data")])
def test_directory_of_the_client_moves_no_data(run, monkeypatch, variable, source):
    async def story(shop):
        monkeypatch.setenv(variable, "/home/ann")
        await shop.mount(f"{source}:/data")
        monkeypatch.setenv(variable, "/home/bob")
        output = await shop.mount(f"{source}:/data")
        assert "/data would change from the host path /home/ann/data to /home/bob/data" in output
        assert shop.sources == ["/home/ann/data"]
        await shop.mount("/home/bob/data:/data")
        assert shop.sources == ["/home/bob/data"]

    run(story)
