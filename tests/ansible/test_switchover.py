"""The steps of reboot.yml and upgrade.yml switch standby groups first, in a simulated swarm."""

import asyncio
import functools
import itertools
import time
from types import SimpleNamespace

import pytest
import yaml
from ansible_collections.swarm.cluster.plugins.module_utils import _leases, _switchover
from ansible_collections.swarm.cluster.plugins.module_utils._client import Client
from ansible_collections.swarm.cluster.plugins.module_utils._shared.client import polling

from swarm_agent.core.objects.volumes import MAINTENANCE_LABEL
from tests.ansible.test_outcomes import Swarm, call_without_thread
from tests.ansible.test_playbooks import COLLECTION
from tests.lib.ansible_modules import run_module
from tests.lib.sim_cluster import simulation
from tests.lib.sim_volumes import SimVolumes

GROUP = {"swarm-agent.standby-group": "shop"}
HOSTS = ("m1", "m2", "m3")


class Site(Swarm):
    def start(self, labels=GROUP):
        """Start db on m1, which other tasks make the busiest node."""
        for host in HOSTS[1:]:
            self.sim.run(self.cluster.set_node(host, Availability="pause"))
        mounts = [{"Type": "volume", "Source": "data", "Target": "/data"}]
        self.sim.run(self.cluster.create("db", 1, "slow:1", Labels=labels, Container={"Mounts": mounts}))
        self.sim.run(self.cluster.until_running("db", 1))
        self.sim.run(
            self.cluster.create("web", 2, TaskTemplate={"Placement": {"Constraints": ["node.hostname==m1"]}})
        )
        for host in HOSTS[1:]:
            self.sim.run(self.cluster.set_node(host, Availability="active"))
        self.sleep(5)

    @property
    def owner(self):
        return self.cluster.store.volumes.get("data").hostname

    def switch(self, host, **options):
        options = {"wait_timeout": 60, **options}
        return self.run("swarm_maintenance", node=self.cluster[host].node_id, step="switch", **options)

    def reboot(self, host):
        self.sim.run(self.cluster.set_node(host, Availability="drain", Labels={MAINTENANCE_LABEL: "true"}))
        self.sim.run(self.cluster[host].power_cut())
        self.sleep(20)
        self.sim.loop.call_soon(self.cluster[host].start)
        self.sleep(3)
        self.sim.run(self.cluster.until("all nodes are ready", self.cluster.nodes_trouble))
        self.sim.run(self.cluster.set_node(host, Availability="active"))


@pytest.fixture
def site(monkeypatch, capsys, tmp_path):
    async def start(cluster):
        found.volumes = SimVolumes(cluster)
        await cluster.start(3, 0)
        await cluster.until("level 12", lambda: "" if cluster.store.feature_level >= 12 else "lower")

    async def read_clock():
        return asyncio.get_running_loop().time()

    monkeypatch.setattr(asyncio, "to_thread", call_without_thread)
    with simulation(1) as sim:
        found = Site(sim, functools.partial(run_module, capsys, str(tmp_path / "unused")))
        sim.run(start(sim.cluster))
        monkeypatch.setattr(Client, "exchange", lambda _client, *request: found.exchange(*request))
        clock = SimpleNamespace(sleep=found.sleep, monotonic=lambda: sim.run(read_clock()), time=time.time)
        for module in (_switchover, polling):
            monkeypatch.setattr(module, "time", clock)
        yield found
        found.volumes.check()


def test_rolling_reboot_switches_twice_and_loses_no_write(site):
    site.start()
    switches = 0
    for host in HOSTS:
        result = site.switch(host)
        assert not result.get("failed"), result["msg"]
        switches += result["changed"]
        assert site.owner != host
        assert not site.switch(host)["changed"]
        site.reboot(host)
    assert (switches, site.owner) == (2, "m1")
    times = [row.at for row in site.volumes.history["data"]]
    assert max(later - earlier for earlier, later in itertools.pairwise(times)) < 15
    assert not site.volumes.lost["data"]


@pytest.mark.slow
def test_no_host_is_maintained_while_the_standby_fails(site):
    for host in HOSTS[1:]:
        site.volumes.storages[host].errors["pull"] = "the pool is full"
    site.start()
    result = site.switch("m1", wait_timeout=5)
    assert "the maintenance of m1 has not begun: volume data has no current standby" in result["msg"]
    assert "the pool is full" in result["msg"]
    standby = site.cluster.host_of(site.cluster.store.volumes.get("data").standbys[0].node_id).name
    (third,) = set(HOSTS[1:]) - {standby}
    assert site.switch(third, wait_timeout=1)["failed"]
    assert not site.switch(standby).get("failed")
    assert site.owner == "m1"


@pytest.mark.slow
@pytest.mark.parametrize("is_interrupted", [True, False])
def test_only_an_interrupted_runs_standby_is_activated(site, is_interrupted):
    site.start()
    (standby,) = site.cluster.store.volumes.get("data").standbys
    host = site.cluster.host_of(standby.node_id).name
    site.sim.run(site.cluster.set_node(host, Labels={MAINTENANCE_LABEL: "true"}))
    if is_interrupted:
        site.run("swarm_maintenance", node=standby.node_id, step="start")
    site.sim.run(site.cluster.set_node(host, Availability="drain"))
    result = site.switch("m1", wait_timeout=10)
    assert site.owner == (host if is_interrupted else "m1")
    assert is_interrupted or f"standby {host} is drained" in result["msg"]


@pytest.mark.slow
def test_failed_switch_stops_the_run_with_its_cause(site):
    site.start()
    assert site.switch("m1", _ansible_check_mode=True)["switched"] == ["data"]
    for storage in site.volumes.storages.values():
        storage.errors["sync"] = "I/O error"
    message = site.switch("m1")["msg"]
    assert "volume data did not switch to m" in message
    assert "I/O error" in message
    site.sim.run(site.cluster.until_running("db", 1))
    assert site.owner == "m1"


@pytest.mark.slow
@pytest.mark.parametrize(
    "labels", [GROUP | {"swarm-agent.volume.on-drain": "wait"}, {"swarm-agent.volume.standbys": "1"}]
)
def test_other_volumes_wait_for_their_host(site, labels):
    site.start(labels)
    assert site.switch("m1")["switched"] == []


def test_playbooks_switch_before_they_drain_or_restart():
    def list_names(tasks):
        return [task["name"] for task in tasks]

    drain = list_names(yaml.safe_load((COLLECTION / "playbooks/tasks/empty.yml").read_text()))
    assert drain.index("Switch data to its standbys") < drain.index("Put the node into maintenance")
    plays = {
        play["name"]: play for play in yaml.safe_load((COLLECTION / "playbooks/upgrade.yml").read_text())
    }
    upgrade = list_names(plays["Upgrade agents one at a time"]["tasks"][-1]["block"])
    assert upgrade.index("Switch data to its standbys") < upgrade.index("Upgrade the agent")


def test_restart_with_the_long_lease_switches_nothing(site, monkeypatch):
    site.start()
    node = site.cluster["m1"].node_id
    site.run("swarm_maintenance", node=node, step="prepare_restart", wait_timeout=60)
    assert site.owner == "m1"
    monkeypatch.setattr(_leases, "LONG_LEASE_LEVEL", site.cluster.store.feature_level + 1)
    site.run("swarm_maintenance", node=node, step="prepare_restart", wait_timeout=60)
    assert site.owner != "m1"
