"""Without -c, a stack with the recommended defaults has the files and the name of docker compose."""

import json
import os
import subprocess

import pytest

from devtools.hosts.releases import fetch_compose
from tests.unit.stacks.api import test_stacks
from tests.unit.stacks.api.test_stack_defaults import RECOMMENDED, set_label

shop = test_stacks.shop

MAIN = {"compose.yaml": "base", ".env": "COMPOSE_PROJECT_NAME=paper"}
OVERRIDES = {
    "compose.override.yml": "first",
    "compose.override.yaml": "second",
    "docker-compose.override.yml": "third",
    "docker-compose.override.yaml": "fourth",
}
PRODUCTION = {**MAIN, "compose.override.yaml": "dev", "prod.yaml": "prod"}
IN_FOLDER = {"sub/a.yml": "a", "sub/.env": "TAG=sub"}
NAME = "COMPOSE_PROJECT_NAME=paper\n"
# The files, each with one service, and the images that Compose finds in them.
CASES = [
    ({**MAIN, **OVERRIDES}, "base:1 first:1"),
    ({**MAIN, **dict(list(OVERRIDES.items())[2:])}, "base:1 third:1"),
    ({**MAIN, "docker-compose.override.yaml": "fourth"}, "base:1 fourth:1"),
    ({**PRODUCTION, ".env": NAME + "COMPOSE_FILE=compose.yaml:prod.yaml"}, "base:1 prod:1"),
    (
        {**PRODUCTION, ".env": NAME + "COMPOSE_FILE=compose.yaml,prod.yaml\nCOMPOSE_PATH_SEPARATOR=,"},
        "base:1 prod:1",
    ),
    ({**IN_FOLDER, ".env": NAME + "COMPOSE_FILE=sub/a.yml"}, "a:sub"),
    ({**IN_FOLDER, ".env": NAME + "COMPOSE_FILE=sub/a.yml\nTAG=top"}, "a:top"),
]


@pytest.fixture(autouse=True)
def _in_project(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for name in ("COMPOSE_FILE", "COMPOSE_PROJECT_NAME", "TAG"):
        monkeypatch.delenv(name, raising=False)


def write(folder, files):
    (folder / "compose.yaml").unlink(missing_ok=True)
    for name, text in files.items():
        (folder / name).parent.mkdir(exist_ok=True)
        service = f"services: {{{text}: {{image: 'registry.test/{text}:${{TAG:-1}}'}}}}\n"
        (folder / name).write_text(text if name.endswith(".env") else service)


def join_images(images):
    return " ".join(sorted(image.removeprefix("registry.test/") for image in images))


async def deploy(s):
    """Return the output, and the images of the stack paper."""
    output = await s.run("deploy", "-d", "--resolve-image", "never")
    specs = [one.spec for one in s.home.backend.store.services.all() if one.spec.name.startswith("paper_")]
    return output, join_images(spec.task_template.container_spec.image for spec in specs)


@pytest.mark.part("cluster-core")
@pytest.mark.parametrize(("files", "images"), CASES)
def test_compose_reads_the_expected_files(tmp_path, files, images):
    write(tmp_path, files)
    command = [fetch_compose(), "config", "--format=json"]
    environment = {**os.environ, "DOCKER_HOST": f"unix://{tmp_path}/absent"}
    project = json.loads(subprocess.run(command, env=environment, capture_output=True, check=True).stdout)
    assert project["name"] == "paper"
    assert join_images(service["image"] for service in project["services"].values()) == images


@pytest.mark.parametrize(("files", "images"), CASES)
def test_recommended_stack_reads_the_files_of_compose(shop, files, images):
    async def story(s):
        await set_label(s)
        write(s.folder, files)
        output, found = await deploy(s)
        assert (found, "warning" in output) == (images, False), output

    shop(story)


@pytest.mark.parametrize(
    ("case", "images", "advice"),
    [
        (
            2,
            "base:1",
            "docker-compose.override.yaml is not read, although docker compose would read it: rename it to",
        ),
        (3, "base:1 dev:1", "Pass -c compose.yaml -c prod.yaml"),
        (5, "", "Pass -c sub/a.yml"),
    ],
)
def test_other_stack_keeps_its_files(shop, case, images, advice):
    async def story(s):
        write(s.folder, CASES[case][0])
        output, found = await deploy(s)
        assert (found, advice in output) == (images, True), output
        if images:
            await set_label(s)
            assert (await deploy(s))[1] == images

    shop(story)


def test_broken_file_that_only_compose_reads_is_no_obstacle(shop):
    async def story(s):
        write(s.folder, MAIN)
        (s.folder / "docker-compose.override.yml").mkdir()
        assert "service paper_base created" in (await deploy(s))[0]
        s.write("compose.override.yml", "services: [")
        assert "nothing has changed" in (await deploy(s))[0]

    shop(story)


@pytest.mark.parametrize(("file", "images"), [("prod.yaml", "base:1 prod:1"), ("compose.override.yaml", "")])
def test_choice_must_be_in_the_files_of_compose(shop, file, images):
    async def story(s):
        write(s.folder, CASES[3][0])
        s.write(file, RECOMMENDED + (s.folder / file).read_text())
        output, found = await deploy(s)
        assert (found, "one has x-swarm-defaults" in output) == (images, not images), output

    shop(story)


def test_name_in_the_file_precedes_the_variable(shop):
    async def story(s):
        write(s.folder, MAIN)
        s.write("compose.yaml", "name: shop\nservices: {a: {image: a}}")
        output, _ = await deploy(s)
        assert "service shop_a created" in output
        assert "name the stack paper in the command" in output

    shop(story)
