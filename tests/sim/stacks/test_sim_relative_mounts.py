"""Project files and data folders on a swarm of several nodes."""

import asyncio
import base64
import json

import pytest

from swarm_agent.shared.client.project_files import read_mounts
from tests.lib.levels import NEWEST
from tests.lib.sim_cluster import simulation
from tests.lib.sim_host import ApiError
from tests.sim.data.test_sim_host_paths import wait_for_reason
from tests.sim.stacks.test_sim_large_stack import without_threads  # noqa: F401

SERVICE = {"image": "web:1", "user": "1000:100", "volumes": ["./conf:/conf:ro", "./data:/data"]}


async def deploy(c, folder, name="shop", top=(), **services):
    (folder / "conf").mkdir(parents=True, exist_ok=True)
    (folder / "conf/a").write_text("text")
    services = services or {"a": SERVICE, "b": SERVICE}
    file, text = (
        str(folder / "compose.yaml"),
        json.dumps({"services": services, "volumes": {"cache": {}}, **dict(top)}),
    )
    contents = {file: base64.b64encode(text.encode()).decode()}
    body = {"Files": [file], "Contents": contents, "Name": name, "Digests": False}
    while "NeededMounts" in (found := await c.api("POST", "/swarm-agent/compose", body, "mounts=1")):
        body["Mounts"] = read_mounts(found["NeededMounts"])
    await c.api("POST", f"/swarm-agent/stacks/{name}/deploy", {"Spec": found["Spec"]})
    return found


async def find_host(c):
    """Return the one host of both services."""
    for name in ("shop_a", "shop_b"):
        await c.until_running(name, 1)
    (node,) = {task.node_id for name in ("shop_a", "shop_b") for task in c.running(name)}
    return c.host_of(node)


def play(story):
    def prepare(host):
        host.settings.update(source_guard=True)

    async def run(c):
        c.prepare_host = prepare
        await c.start(1, 2)
        await c.until("the level", lambda: "" if c.store.feature_level == NEWEST else "lower")
        await story(c)

    with simulation(1) as sim:
        sim.run(run(sim.cluster))


@pytest.mark.slow
@pytest.mark.parametrize("policies", [{}, {"shop": {"images": ["web"]}}])
def test_services_share_files_and_data(tmp_path, policies):
    async def story(c):
        await c.api("POST", "/swarm-agent/policies", {"Policies": policies, "Replace": True})
        assert (await deploy(c, tmp_path))["Warnings"] == []
        host = await find_host(c)
        assert [files["config-0"].entries[1].data for files in host.files.held.values()] == [b"text"] * 2
        assert list(host.files.writable.values()) == [(1000, 100)]

    play(story)


@pytest.mark.parametrize("policies", [{}, {"shop": {"images": ["web"]}}])
def test_services_share_a_writable_file_unless_they_are_restricted(tmp_path, policies):
    async def story(c):
        await c.api("POST", "/swarm-agent/policies", {"Policies": policies, "Replace": True})
        a, b = ({"image": "web:1", "volumes": [f"./conf/a:/a:{mode}"]} for mode in ("rw", "ro"))
        found = await deploy(c, tmp_path, top={"x-swarm-defaults": "recommended"}, a=a, b=b)
        assert ("is deployed as a read-only copy" in str(found)) == bool(policies)
        if policies:
            return
        host = await find_host(c)
        ((folder, entries),) = host.files.seeded.items()
        assert entries[1].data == b"text"
        for name, is_read_only in (("shop_a", False), ("shop_b", True)):
            container = host.engine.containers[c.running(name)[0].name]
            volume, file = container.body["HostConfig"]["Mounts"][:2]
            assert (volume["Type"], volume["ReadOnly"]) == ("volume", True)
            assert file == {
                "Type": "bind",
                "Source": f"{folder}/file",
                "Target": "/a",
                "ReadOnly": is_read_only,
            }

    play(story)


@pytest.mark.slow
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
        (warning,) = (await deploy(c, tmp_path / "other", "blog"))["Warnings"]
        assert f"a removed service used {tmp_path}/data" in warning
        for _ in ("missing", "with files"):
            with pytest.raises(ApiError, match=f"which is in the host path {tmp_path}/data. Mount"):
                await deploy(c, tmp_path / "other")
            (tmp_path / "other/data").mkdir(exist_ok=True)
            (tmp_path / "other/data/upload").touch()
        old = SERVICE | {"volumes": [f"{tmp_path}/data:/data"]}
        await deploy(c, tmp_path / "third", a=old, b=old | {"volumes": [*old["volumes"], "./data:/new"]})
        assert await find_host(c) is host

    play(story)


@pytest.mark.slow
@pytest.mark.parametrize("has_volume", [False, True])
def test_missing_folder_is_created_in_its_parent_unless_it_has_a_volume(tmp_path, has_volume):
    async def story(c):
        host, inner = list(c.hosts.values())[-1], str(tmp_path / "web/acme")
        host.paths.add(str(tmp_path / "web"))
        a, b = (SERVICE | {"volumes": [mount]} for mount in ("./web:/web:ro", "./web/acme:/out"))
        if has_volume:
            await deploy(c, tmp_path, b=b)
        found = await deploy(c, tmp_path, a=a, b=b)
        assert not found["Warnings"]
        assert ("the services that mount ./web do not see its files" in str(found["Notes"])) == has_volume
        assert ("shop_dir.web.acme" in str(found["Spec"])) == has_volume
        if not has_volume:
            assert await find_host(c) is host
            assert inner in host.paths
        assert (await deploy(c, tmp_path, a=a, b=b))["Spec"] == found["Spec"]

    play(story)


def test_new_checkout_on_the_host_keeps_the_data(tmp_path):
    async def story(c):
        host = await c.any_leader()
        for release in ("1", "2"):
            (tmp_path / release / "data").mkdir(parents=True)
            (tmp_path / release / "data/.gitkeep").touch()
            host.paths.add(str(tmp_path / release / "data"))
            service = SERVICE | {"environment": {"RELEASE": release}}
            await deploy(c, tmp_path / release, a=service, b=service)
            await asyncio.sleep(30)
            mounts = host.engine.containers[c.running("shop_a")[0].name].mounts
            assert [one["Source"] for one in mounts if one["Target"] == "/data"] == [f"{tmp_path}/1/data"]

    play(story)


@pytest.mark.slow
@pytest.mark.parametrize("is_on_host", [False, True])
def test_renamed_service_of_another_checkout_does_not_start_empty(tmp_path, is_on_host):
    async def story(c):
        host = await c.any_leader()
        host.paths |= {f"{tmp_path}/data", *[f"{tmp_path}/other/data"] * is_on_host}
        await deploy(c, tmp_path)
        await find_host(c)
        with pytest.raises(ApiError, match="which is in the host path"):
            await deploy(c, tmp_path / "other", renamed=SERVICE)

    play(story)


@pytest.mark.slow
@pytest.mark.parametrize("fault", ["drain", "power"])
def test_tasks_wait_for_their_data_folder(tmp_path, fault):
    async def set_availability(c, node, availability):
        shown = await c.api("GET", f"/nodes/{node}")
        spec = shown["Spec"] | {"Availability": availability}
        await c.api("POST", f"/nodes/{node}/update", spec, f"version={shown['Version']['Index']}")

    async def story(c):
        writer = SERVICE | {"deploy": {"placement": {"constraints": ["node.role==worker"]}}}
        await deploy(c, tmp_path, a=writer, b=writer | {"volumes": ["./data:/data:ro"]})
        host = await find_host(c)
        node = c.running("shop_a")[0].node_id
        await asyncio.sleep(10)
        await (host.power_cut() if fault == "power" else set_availability(c, node, "drain"))
        await asyncio.sleep(400 if fault == "power" else 60)
        text = f'volume "shop_dir.data" is on node {host.name}'
        await wait_for_reason(c, text, "a")
        assert f"is on node {host.name}" in str(await c.api("GET", "/swarm-agent/findings"))
        assert [one for one in c.hosts.values() if "shop_dir.data" in one.engine.volumes] == [host]
        if fault == "power":
            host.start()
        else:
            await set_availability(c, node, "active")
        assert await find_host(c) is host

    play(story)


@pytest.mark.slow
@pytest.mark.parametrize("named", [[], ["cache:/cache"]])
def test_replicas_share_their_data_folder(tmp_path, named):
    async def story(c):
        other = {"image": "web:1", "volumes": named, "scale": 3}
        await deploy(c, tmp_path, other=other)
        await c.until_running("shop_other", 3)
        await asyncio.sleep(10)
        await deploy(c, tmp_path, other=other, a=other | {"volumes": ["./data:/data", *named]})
        await c.until_running("shop_a", 3)
        assert len({task.node_id for task in c.running("shop_a")}) == 1

    play(story)


@pytest.mark.slow
def test_job_and_later_service_follow_the_data_folder_after_a_removal(tmp_path):
    async def story(c):
        job = SERVICE | {"deploy": {"mode": "replicated-job"}}
        waiting = SERVICE | {"depends_on": ["job"]}
        await deploy(c, tmp_path)
        host = await find_host(c)
        await asyncio.sleep(10)
        await c.api("DELETE", "/swarm-agent/stacks/shop")
        await deploy(c, tmp_path / "other", job=job, a=waiting, b=waiting)
        assert await find_host(c) is host
        assert [one for one in c.hosts.values() if "shop_dir.data" in one.engine.volumes] == [host]

    play(story)


@pytest.mark.slow
def test_only_a_node_within_the_constraints_delays_a_new_data_folder(tmp_path):
    async def story(c):
        host = list(c.hosts.values())[-1]
        await host.power_cut()
        with pytest.raises(ApiError, match=f"may have data on {host.name}"):
            await deploy(c, tmp_path)
        placed = SERVICE | {"deploy": {"placement": {"constraints": [f"node.hostname!={host.name}"]}}}
        await deploy(c, tmp_path, a=placed, b=placed)
        await find_host(c)

    play(story)
