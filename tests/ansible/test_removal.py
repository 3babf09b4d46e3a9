"""A host is not removed while tasks need its volumes, and the refusal's advice works in a simulated swarm."""

import asyncio
import functools
import json
import re

import pytest
from ansible_collections.swarm.cluster.plugins.module_utils._client import Client

from tests.ansible.test_outcomes import Swarm, call_without_thread
from tests.ansible.test_playbooks import COLLECTION
from tests.lib.ansible_modules import run_module
from tests.lib.sim_cluster import simulation
from tests.lib.sim_volumes import SimVolumes

DB = {"image": "web:1", "volumes": ["data:/data"]}


class Site(Swarm):
    """A stack with the recommended defaults runs on w1, and w2 is empty."""

    def start(self, services, directory):
        (directory / "conf").mkdir(exist_ok=True)
        (directory / "conf/app.conf").write_text("port 80")
        project = {"x-swarm-defaults": "recommended", "services": services, "volumes": {"data": None}}
        (directory / "compose.yml").write_text(json.dumps(project))
        self.set_availability("w2", "pause")
        compose = [str(directory / "compose.yml")]
        result = self.run("swarm_stack", name="shop", compose=compose, resolve_image="never", detach=True)
        assert not result.get("failed"), result["msg"]
        self.sleep(10)
        self.set_availability("w2", "active")

    def set_availability(self, host, availability):
        self.sim.run(self.cluster.set_node(host, Availability=availability))

    def scale(self, replicas):
        self.sim.run(self.cluster.scale("shop_db", replicas))
        self.sleep(10)

    def step(self, step, **options):
        return self.run("swarm_maintenance", node=self.node_id, step=step, **options)

    def refuse(self, **options):
        message = self.step("check_movable", **options)["msg"]
        assert "w1 was not removed: it has the only current copy of volume shop_" in message
        assert message.endswith(f"run: docker node rm --force {self.node_id}")
        return message

    def move(self):
        for name in list(self.cluster["w1"].engine.volumes):
            self.sim.run(self.cluster.api("POST", f"/swarm-agent/volumes/{name}/move", {"Node": "w2"}))
            self.sleep(20)

    def follow(self, message):
        (node,) = re.findall(r"To keep the data, run: swarmctl node remove (\S+)$", message, re.MULTILINE)
        self.sim.run(self.cluster.api("POST", "/swarm-agent/departures", {"Absent": [node]}))
        self.sleep(60)
        assert self.cluster.store.nodes.get(node) is None

    def remove(self):
        assert not self.step("check_movable").get("failed")
        self.sim.run(self.cluster.change_node(self.node_id, Availability="drain"))
        self.sleep(5)
        assert not self.step("check_moved").get("failed")
        assert self.run("swarm_node", node=self.node_id, state="absent", force=True, wait=False)["changed"]


@pytest.fixture
def site(monkeypatch, capsys, tmp_path, request):
    async def start(cluster):
        cluster.feature_level = getattr(request, "param", None)
        found.volumes = SimVolumes(cluster)
        await cluster.start(1, 2)
        await cluster.set_node("m1", Availability="drain")
        await cluster.until("level 11", lambda: "" if cluster.store.feature_level >= 11 else "lower")

    monkeypatch.setattr(asyncio, "to_thread", call_without_thread)
    with simulation(1) as sim:
        found = Site(sim, functools.partial(run_module, capsys, str(tmp_path / "unused")))
        sim.run(start(sim.cluster))
        found.node_id = sim.cluster["w1"].node_id
        monkeypatch.setattr(Client, "exchange", lambda _client, *sent: found.exchange(*sent))
        yield found


@pytest.mark.parametrize(
    ("services", "replicas"),
    [
        ({"db": DB}, 1),
        ({"db": DB}, 0),
        ({"db": DB, "worker": DB | {"command": "work"}}, 1),
        ({"db": {"image": "web:1", "volumes": ["/data", "/cache"], "deploy": {"replicas": 2}}}, 1),
        ({"db": {"image": "web:1", "volumes": ["./conf:/conf"]}}, 1),
    ],
    ids=["named", "scaled-to-zero", "two-writers", "kept-and-scaled-down", "project-files"],
)
def test_host_is_removed_by_the_advised_command_with_its_data(site, tmp_path, services, replicas):
    site.start(services, tmp_path)
    site.scale(replicas)
    assert "Its tasks wait for this node" in site.step("report")["warnings"][0]
    written = {
        name: list(site.volumes.storages["w1"].read(name)) for name in site.cluster["w1"].engine.volumes
    }
    site.follow(site.refuse())
    site.scale(services["db"].get("deploy", {}).get("replicas", 1))
    for name, rows in written.items():
        moved = site.volumes.storages["w2"].read(name)
        assert moved[: len(rows)] == rows
        assert len(moved) > len(rows) > 0  # a task continues to write


@pytest.mark.slow
def test_removal_warns_of_diverged_copies(site, tmp_path):
    site.start({"db": DB}, tmp_path)
    site.move()
    assert site.step("check_movable")["warnings"] == ["w1 keeps earlier copies of volumes: shop_data"]
    for node in ("w1", "w2"):
        site.sim.run(site.cluster.api("POST", "/swarm-agent/volumes/shop_data/use", {"Node": node}))
        site.sleep(20)
    assert "ones may lack. The swarm stops tracking them: shop_data" in str(
        site.step("check_movable")["warnings"]
    )


def test_obstacle_to_a_move_is_named(site, tmp_path):
    site.start({"db": DB | {"deploy": {"placement": {"constraints": ["node.hostname==w1"]}}}}, tmp_path)
    assert "shop_db.1 cannot run on w2" in site.refuse()
    assert "on w2" not in site.refuse(nodes=[site.cluster["w2"].node_id])


def test_volume_that_no_task_waits_for_only_causes_a_warning(site, tmp_path):
    site.start({"db": DB | {"deploy": {"labels": {"swarm-agent.volume-affinity": "prefer"}}}}, tmp_path)
    assert "start without it" in site.step("report")["warnings"][0]
    site.remove()


def test_volume_that_is_no_longer_mounted_does_not_prevent_the_removal(site, tmp_path):
    service = {"image": "web:1", "deploy": {"labels": {"swarm-agent.volume-affinity": "require"}}}
    site.start({"db": service | DB}, tmp_path)
    site.start({"db": service}, tmp_path)
    site.remove()


def test_lost_host_is_removed_with_a_warning(site, tmp_path):
    site.start({"db": DB}, tmp_path)
    site.sim.run(site.cluster["w1"].power_cut())
    site.sleep(30)
    assert "Start its agent" in site.refuse(reachable=True)
    assert "only current copy of volume shop_data" in site.step("check_movable")["warnings"][0]
    site.remove()


@pytest.mark.parametrize("playbook", ["reset", "scale"])
def test_playbook_refuses_before_it_silences_or_drains(playbook):
    text = (COLLECTION / f"playbooks/{playbook}.yml").read_text()
    assert text.index("step: check_movable") < text.index("silence.yml") < text.index("availability: drain")
