"""The core runs a swarm without any feature. That needs its own process, because other tests import them."""

import dataclasses
import subprocess
import sys
from pathlib import Path

from swarm_agent.core.api.extensions import ApiExtensions, ManagerApi
from swarm_agent.core.api.leader.extensions import Admission
from swarm_agent.core.api.routes import ROUTES
from swarm_agent.core.api.routing import RouteTable, add_dry_runs
from swarm_agent.core.control.extensions import ControlExtensions
from swarm_agent.core.dispatcher.extensions import DispatcherExtensions
from swarm_agent.core.extensions import Extensions, StoredForms
from swarm_agent.core.manager.extensions import ManagerExtensions, ManagerMigrations
from swarm_agent.core.store.replay import StateReader
from tests.lib.sim_cluster import simulation

REPLICAS = 5


def build_empty(kind, **given):
    return kind(**{field.name: () for field in dataclasses.fields(kind)} | given)


async def convert_nothing(*_):
    pass


def build_no_extensions():
    manager = build_empty(
        ManagerExtensions,
        dispatcher=build_empty(DispatcherExtensions),
        control=build_empty(ControlExtensions),
        migrations=ManagerMigrations(StateReader(), lambda *_: [], convert_nothing, lambda *_: False),
    )
    commands = build_empty(
        ManagerApi, commands={}, questions={}, admission=build_empty(Admission), authorizer=None
    )
    api = ApiExtensions(
        routes=RouteTable(add_dry_runs(*ROUTES)), load_manager=lambda: commands, client_ca=None
    )
    forms = StoredForms(StateReader(), dict, dict, bytes)
    return build_empty(Extensions, load_manager=lambda: manager, api=api, stored_forms=forms)


def list_images(cluster):
    """Return the images of the containers that the engines run."""
    return [one.body["Image"] for host in cluster.hosts.values() for one in host.engine.running()]


async def await_images(cluster, wanted):
    def compare():
        return "" if sorted(found := list_images(cluster)) == wanted else str(found)

    await cluster.until(f"{wanted} run", compare, 120)


async def check_overlay(cluster, network):
    """Each task has its own address, and its host knows those of all others."""
    await cluster.until_running("web", REPLICAS)
    tasks = cluster.running("web")
    hosts = [cluster.host_of(task.node_id) for task in tasks]
    addresses = set()
    for task, host in zip(tasks, hosts, strict=True):
        ((attached_to, address, _),) = host.network.attached[task.id].overlays
        assert attached_to == network
        addresses.add(address.partition("/")[0])
    assert len(addresses) == REPLICAS
    assert len(set(hosts)) > 1

    def list_unknown(host):
        return addresses - {one.address.partition("/")[0] for one in host.network.view.endpoints}

    await cluster.until("all endpoints are known", lambda: " ".join(h.name for h in hosts if list_unknown(h)))


async def check_rolling_update(cluster):
    counts = set()

    def observe():
        images = list_images(cluster)
        counts.add((images.count("web:1"), images.count("web:2")))
        status = cluster.service("web").update_status
        return "" if status and status.state == "completed" else str(status)

    await cluster.set_image("web", "web:2")
    await cluster.until("the update is complete", observe, 120)
    assert {new for _, new in counts} == set(range(REPLICAS + 1))
    assert min(map(sum, counts)) >= REPLICAS - 1


async def run_swarm(cluster):
    cluster.prepare_host = lambda host: setattr(host, "build_extensions", build_no_extensions)
    await cluster.start(3, 2)
    network = (await cluster.api("POST", "/networks/create", {"Name": "back", "Driver": "overlay"}))["Id"]
    template = {"Networks": [{"Target": network}]}
    await cluster.create("db", 1, "slow:1", TaskTemplate=template)
    await cluster.create(
        "web", REPLICAS, TaskTemplate=template, UpdateConfig={"Parallelism": 1, "Delay": 10**9}
    )
    await check_overlay(cluster, network)
    await check_rolling_update(cluster)

    await cluster.leader().power_cut()
    await await_images(cluster, ["slow:1"] + ["web:2"] * REPLICAS)
    await check_overlay(cluster, network)
    for path in ("/swarm", "/nodes", "/services", "/tasks", f"/networks/{network}"):
        assert await cluster.api("GET", path)

    await cluster.remove("web")
    await await_images(cluster, ["slow:1"])
    for host in cluster.hosts.values():
        assert host.process is None or not host.daemon.member.list_failures()


def test_core_runs_a_swarm_without_importing_a_feature():
    command = [sys.executable, "-m", "tests.sim.core.test_core_alone"]
    done = subprocess.run(
        command, cwd=Path(__file__).parents[3], capture_output=True, text=True, timeout=300, check=False
    )
    assert done.returncode == 0, done.stderr
    assert "Traceback" not in done.stderr  # of a supervised loop
    # The simulated hosts read their files with the wiring's readers, which use only the core.
    modules = set(done.stdout.split()) - {"swarm_agent.wiring", "swarm_agent.wiring.stored_forms"}
    packages = {name.split(".")[1] for name in modules if name.startswith("swarm_agent.")}
    assert packages == {"core", "shared", "version"}


if __name__ == "__main__":
    with simulation(1) as sim:
        sim.run(run_swarm(sim.cluster))
    print(*sys.modules)
