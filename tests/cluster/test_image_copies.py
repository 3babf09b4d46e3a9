"""Engines 20.10, 26 and 28 (containerd store) run the managers' copies, and lose only unused images."""

import asyncio
import sys

import pytest

from swarm_agent.core.agent.engine.engine_client import EngineClient
from swarm_agent.core.agent.engine.images import Images
from swarm_agent.core.agent.engine.pulled_images import PulledImages
from swarm_agent.core.system.state_writer import StateWriter
from swarm_agent.images import image_cleanup
from tests.cluster.network.lab import until
from tests.cluster.swarm_lab import swarm_lab
from tests.cluster.swarms import wait_until_ready
from tests.cluster.test_stored_images import create, join, make_image, wait_for_tasks
from tests.lib import upstream_registry
from tests.lib.sim_images import MadeImage
from tests.unit.images.test_image_cleanup import build_disks

pytestmark = [pytest.mark.engine, pytest.mark.host, pytest.mark.part("cluster-services")]


@pytest.fixture(scope="module")
def lab(tmp_path_factory):
    def prepare(host):
        host.containerd_store = host.number == 2
        host.engine_options = {"insecure-registries": ["10.92.0.1:5000"]}

    with swarm_lab(tmp_path_factory.mktemp("copies"), prepare=prepare) as found:
        found[1].swarm("swarm", "init", "--advertise-addr", found[1].address, "--dispatcher-heartbeat=20s")
        for number in (2, 3):
            join(found, number, "worker")
        wait_until_ready(found)
        yield found


@pytest.fixture
def registry(lab):
    host = lab[1]
    arguments = (upstream_registry.__file__, str(lab[1].folder / "served"), host.address, "5000")
    process = host.spawn(sys.executable, "-P", *arguments, log="registry.log")
    until(lambda: ":5000" in host.space.run("ss", "-Hltn"), "the registry to listen", 30)
    yield process
    process.kill()
    process.wait()


def read_names(host, image_id):
    found = host.api("GET", f"/images/{image_id}/json")[1]
    return [*(found["RepoTags"] or ()), *(found["RepoDigests"] or ())]


def test_image_is_pulled_once_and_runs_without_its_registry(lab, registry):
    image = make_image(lab, "kept").wrap_in_index(MadeImage(b"absent", architecture="arm64"))
    upstream_registry.fill(lab[1].folder / "served", image)
    swarm = lab[1].get("/swarm")
    swarm["Spec"]["Labels"] = {"swarm-agent.keep-images": "true"}
    assert (
        lab[1].call_api("POST", f"/swarm/update?version={swarm['Version']['Index']}", swarm["Spec"])[0] == 200
    )
    name = f"{lab[1].address}:5000/web:1@{image.digest}"
    create(
        lab, "early", name, "--no-resolve-image", "--mode=global", f"--constraint=node.id!={lab.node_id(2)}"
    )
    wait_for_tasks(lab, "early", 2)
    layer = max(image.blobs, key=lambda digest: len(image.blobs[digest]))
    assert upstream_registry.count_requests(lab[1].folder / "served", layer) == 1
    registry.kill()
    create(lab, "late", name, "--no-resolve-image", "--mode=global")
    wait_for_tasks(lab, "late", 3)
    for host in lab.hosts.values():  # each may remove it later, because it knows all of its names
        path = host.folder / "state/pulled-images.json"
        until(path.exists, "the list of pulled images", 90)
        ((image_id, pulled),) = PulledImages(None, path, None, None).images.items()
        assert set(pulled.names) >= set(read_names(host, image_id))


@pytest.mark.parametrize("number", [1, 2, 3])
def test_only_unused_images_of_the_agent_are_removed(lab, registry, number, tmp_path, monkeypatch):
    monkeypatch.setattr(image_cleanup, "MIN_IDLE", 0)
    host, prefix = lab[number], f"{lab[1].address}:5000"
    kinds = ("unused", "two-names", "user", "tagged", "container", "needed")
    made = {kind: make_image(lab, kind, 10) for kind in kinds}
    upstream_registry.fill(lab[1].folder / "served", *made.values())
    names = {kind: f"{prefix}/{kind}:1@{image.digest}" for kind, image in made.items()}
    host.docker("pull", names["user"].replace("/user", "/by-hand"))

    async def read_disks(_info):
        return build_disks(99)

    async def filter_needed(asked):
        return [name for name in asked if "/needed" in name and "@" in name]

    async def scenario():
        engine = EngineClient(str(host.engine_socket))
        pulled = PulledImages(engine, tmp_path / "pulled", StateWriter(), lambda: 0)
        for name in (*names.values(), names["two-names"].replace("/two-names", "/second")):
            await Images(engine, pulled=pulled).ensure(name)
        ids = {kind: (await engine.call("GET", f"/images/{name}/json"))["Id"] for kind, name in names.items()}
        host.docker("tag", ids["tagged"], "mine:1")
        host.docker("create", ids["container"], "/task")
        await image_cleanup.ImageCleaner(engine, pulled, 85, read_disks, filter_needed, lambda: 0).clean()
        left = {one["Id"] for one in await engine.call("GET", "/images/json", query={"all": "1"})}
        await engine.close()
        return [kind for kind in kinds if ids[kind] in left]

    assert asyncio.run(scenario()) == ["user", "tagged", "container", "needed"]
