"""Project files and data folders on a swarm of several nodes."""

import base64
import json

import pytest

from swarm_agent.cli.stacks.project_files import read_mounts
from tests.lib.sim_cluster import simulation
from tests.lib.sim_host import ApiError
from tests.sim.test_sim_large_stack import without_threads  # noqa: F401

SERVICE = {"image": "web:1", "user": "1000:100", "volumes": ["./conf:/conf:ro", "./data:/data"]}


async def deploy(c, folder):
    (folder / "conf").mkdir(parents=True, exist_ok=True)
    (folder / "conf/a").write_text("text")
    file, text = str(folder / "compose.yaml"), json.dumps({"services": {"a": SERVICE, "b": SERVICE}})
    contents = {file: base64.b64encode(text.encode()).decode()}
    body = {"Files": [file], "Contents": contents, "Name": "shop", "Digests": False}
    while "NeededMounts" in (found := await c.api("POST", "/swarm-agent/compose", body, "mounts=1")):
        body["Mounts"] = read_mounts(found["NeededMounts"])
    await c.api("POST", "/swarm-agent/stacks/shop/deploy", {"Spec": found["Spec"]})
    return found


async def find_host(c):
    """Return the one host of both services."""
    for name in ("shop_a", "shop_b"):
        await c.until_running(name, 1)
    (node,) = {task.node_id for name in ("shop_a", "shop_b") for task in c.running(name)}
    return c.host_of(node)


def play(story, level=10):
    def prepare(host):
        host.settings.update(source_guard=True)
        host.feature_level = level

    async def run(c):
        c.prepare_host = prepare
        await c.start(1, 2)
        await c.until("the level", lambda: "" if c.store.feature_level == level else "lower")
        await story(c)

    with simulation(1) as sim:
        sim.run(run(sim.cluster))


@pytest.mark.parametrize("policies", [{}, {"shop": {"images": ["web"]}}])
def test_services_share_files_and_data(tmp_path, policies):
    async def story(c):
        await c.api("POST", "/swarm-agent/policies", {"Policies": policies, "Replace": True})
        assert (await deploy(c, tmp_path))["Warnings"] == []
        host = await find_host(c)
        assert [files["config-0"].entries[1].data for files in host.files.held.values()] == [b"text"] * 2
        assert list(host.files.writable.values()) == [(1000, 100)]

    play(story)


def test_host_folder_guides_placement_and_outlives_the_stack(tmp_path):
    async def story(c):
        host = list(c.hosts.values())[-1]
        host.paths.add(str(tmp_path / "data"))
        await deploy(c, tmp_path)
        assert await find_host(c) is host
        await c.api("DELETE", "/swarm-agent/stacks/shop")
        c.isolate(host.name)
        with pytest.raises(ApiError, match="was the host path"):
            await deploy(c, tmp_path)
        c.heal()
        await c.until("all nodes", c.nodes_trouble)
        (warning,) = (await deploy(c, tmp_path / "other"))["Warnings"]
        assert f"a removed service used {tmp_path}/data" in warning

    play(story)


def test_lower_level_keeps_bind_mounts(tmp_path):
    async def story(c):
        assert "./conf must exist on the nodes" in (await deploy(c, tmp_path))["Notes"][0]
        mounts = c.service("shop_a").spec.task_template.container_spec.mounts
        assert [one.source for one in mounts] == [f"{tmp_path}/conf", f"{tmp_path}/data"]

    play(story, 9)
