"""What a deployment prints besides its changes: notes, warnings about mounts, and the next command."""

import sys

import pytest

from swarm_agent.cli.stacks import changes, deployment, notes
from tests.unit.stacks.api import test_relative_mounts
from tests.unit.stacks.api.test_stack_defaults import set_label
from tests.unit.stacks.api.test_writable_mounts import start

run = test_relative_mounts.run
TWO = """
services:
  web: {image: 'web:%s', volumes: ['./uploads:/uploads', './shared:/shared']}
  db: {image: 'db:1', volumes: ['./pg:/pg%s', './shared:/shared']}
"""
ANCHOR = """
services:
  django: &django
    image: web:1
    ports: ["8000:8000"]
    deploy:
      labels: {swarm-agent.http.hosts: shop.example.com, swarm-agent.http.port: "8000"}
  worker:
    %s
"""


def test_terminal_shows_only_the_notes_of_mounts_that_change(run, monkeypatch):
    async def story(shop):
        async def list_noted(versions, *words):
            shop.write("compose.yaml", TWO % versions)
            output = "\n".join(await shop.deploy(*words))
            return [name for name in ("./uploads", "./pg", "./shared", "3 notes") if name in output]

        monkeypatch.setattr(notes, "is_terminal", lambda: True)
        monkeypatch.setattr(sys.stderr, "isatty", lambda: True)
        everything = ["./uploads", "./pg", "./shared"]
        assert await list_noted((1, 1)) == everything
        assert await list_noted((2, 1)) == []
        assert await list_noted((1, 2)) == ["./pg"]
        assert await list_noted((1, 2)) == ["3 notes"]
        assert await list_noted((1, 2), "--verbose") == everything
        monkeypatch.setattr(notes, "is_terminal", lambda: False)
        assert await list_noted((1, 2)) == everything

    run(story)


@pytest.mark.parametrize("inherit", ["<<: *django", "extends: django"])
def test_inherited_route_and_port_are_refused_with_their_cure(run, inherit):
    async def story(shop):
        shop.write("compose.yaml", ANCHOR % inherit)
        route, port, code = await shop.deploy()
        assert "worker: inherits the route shop.example.com from line 7, but django already uses it" in route
        assert "inherits the port 8000/tcp from line 5" in port
        assert code == "exit 2"
        cures = [line.partition("write ")[2].removesuffix(" in this service") for line in (route, port)]
        shop.write("compose.yaml", ANCHOR % "\n    ".join([inherit, *cures]))
        assert "service shop_worker created" in await shop.deploy()

    run(story)


def test_folder_that_replicas_make_read_only_is_writable_once_declared(run):
    async def story(shop):
        await set_label(shop)
        shop.put("uploads/default.png", b"image")
        text = "services: {web: {image: 'web:1', volumes: ['./uploads:/uploads'], scale: 3}}"
        shop.write("compose.yaml", text)
        (warning,) = [line for line in await shop.deploy("--strict") if line.startswith(("warning", "exit"))]
        assert "./uploads is deployed as a read-only copy, because shop_web may have several tasks" in warning
        assert "write x-swarm-data: [./uploads] at the top" in warning
        shop.write("compose.yaml", f"x-swarm-data: [./uploads]\n{text}")
        assert "read-only" not in "\n".join(await shop.deploy())
        (mount,) = shop.service.spec.task_template.container_spec.mounts
        assert (mount.type, bool(mount.read_only)) == ("volume", False)
        assert ((await start(shop))[1] / "default.png").read_bytes() == b"image"

    run(story)


@pytest.mark.parametrize(
    ("state", "releases", "has_way_back"),
    [("failed", 1, False), ("failed", 2, True), ("rolled back", 2, False)],
)
def test_failure_names_the_next_commands(run, monkeypatch, state, releases, has_way_back):
    call = deployment.deployments.fetch_deployed

    def fail(*request):
        response = call(*request)
        if "Outcome" in response:
            log = {"TaskID": "t1", "Slot": 1, "Node": "host1", "Lines": ["crash"], "Error": ""}
            response["Outcome"] |= {"State": state, "Message": "it failed", "Service": "shop_web"}
            response["Outcome"] |= {"TaskID": "t1", "Log": log}
        return response

    async def story(shop):
        monkeypatch.setattr(deployment.deployments, "fetch_deployed", fail)
        for number in range(releases):
            shop.write("compose.yaml", f"services: {{web: {{image: 'web:{number}'}}}}")
            *_, steps, error, _ = (await shop.ctl("deploy", "shop")).splitlines()
        assert steps.startswith("next: to read the logs, run swarmctl logs shop_web; ")
        assert ("to return to deployment 1, run swarmctl stack rollback shop" in steps) == has_way_back
        assert error.startswith("swarmctl: it failed")

    run(story)


@pytest.mark.parametrize("action", ["create", "update"])
def test_node_of_new_data_is_called_a_forecast(capsys, monkeypatch, action):
    monkeypatch.setattr(sys.stderr, "isatty", lambda: True)
    changes.print_data({"Data": {"Text": "needs n1"}, "Changes": [{"Action": action, "Placement": []}]})
    assert ("forecast" in capsys.readouterr().err) == (action == "create")
