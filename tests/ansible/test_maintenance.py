"""The maintenance steps against the real API and scheduler."""

import asyncio

import pytest
from msgspec.structs import replace

from swarm_agent.core.objects import features
from swarm_agent.core.store import Group, Put, rehearsal
from tests.ansible.in_process import Modules
from tests.unit.core.api.backend_double import NODE_ID, play
from tests.unit.core.api.test_swarmctl_calls import with_nodes

VOLUME = {"source": "data", "target": "/data"}
NFS = {"source": "shared", "target": "/nfs", "driver_config": {"options": {"type": "nfs"}}}


class Cluster(Modules):
    async def call(self, module, **options):
        call = asyncio.create_task(self.run(module, **options))
        while not call.done():
            await asyncio.sleep(0.002)
            self.home.backend.settle()
        return call.result()

    async def step(self, step, **options):
        return await self.call(
            "swarm_maintenance", node=NODE_ID, step=step, **{"wait_timeout": 20, **options}
        )

    async def deploy(self, name, **options):
        result = await self.call(
            "swarm_service", name=name, image="app:1", resolve_image="never", wait=False, **options
        )
        assert result["changed"], result

    async def set_availability(self, availability):
        await self.call("swarm_node", node=NODE_ID, availability=availability, wait=False)

    def list_nodes(self, name):
        return [t.node_id for t in self.home.backend.store.tasks.all() if t.service_name == name and t.ready]

    async def get_specs(self):
        return [(await self.home.get(path))["Spec"] for path in (f"/nodes/{NODE_ID}", "/services/db")]


@pytest.fixture
def run(tmp_path, capsys):
    """Run a scenario on two nodes, with the service db and its volume on the first."""

    def run_scenario(scenario, **db):
        async def prepare(home):
            backend, cluster = home.backend, Cluster(home, capsys)
            backend.put(replace(backend.store.cluster, feature_level=features.CURRENT))
            with_nodes(home)
            await cluster.deploy(
                "db", **{"mounts": [VOLUME], "placement": {"replicas_max_per_node": 9}, **db}
            )
            with_nodes(home, "host2")
            node = backend.store.nodes.get(NODE_ID)
            backend.put(replace(node, description=replace(node.description, volumes=("data",))))
            await scenario(cluster)

        play(tmp_path, prepare)

    return run_scenario


@pytest.mark.parametrize("availability", ["active", "pause"])
def test_task_waits_for_its_volume(run, availability):
    async def scenario(cluster):
        await cluster.deploy("web", replicas=2)
        await cluster.set_availability(availability)
        before = await cluster.get_specs()
        await cluster.step("start", check=True)
        assert await cluster.get_specs() == before

        await cluster.step("start")
        await cluster.set_availability("drain")
        started = await cluster.step("start")  # as in a run after an interruption
        assert not started["changed"]
        assert cluster.list_nodes("db") == []
        assert NODE_ID not in cluster.list_nodes("web")

        finished = await cluster.step("finish", replicas=started["replicas"])
        assert finished == {"changed": True, "warnings": []}
        assert cluster.list_nodes("db") == [NODE_ID]
        assert cluster.list_nodes("web").count(NODE_ID) == (availability == "active")
        assert await cluster.get_specs() == before

    run(scenario)


def test_drained_node_stays_drained(run):
    async def scenario(cluster):
        await cluster.set_availability("drain")
        before = await cluster.get_specs()
        await cluster.step("start")
        await cluster.step("finish")
        assert await cluster.get_specs() == before

    run(scenario)


def test_task_that_does_not_return_stops_the_run(run):
    async def scenario(cluster):
        started = await cluster.step("start")
        await cluster.set_availability("drain")
        await cluster.deploy("db", reservations={"cpus": 99}, exclusive=False)
        result = await cluster.step("finish", replicas=started["replicas"], wait_timeout=0)
        assert "tasks of db did not start" in result["msg"]

    run(scenario)


def test_stored_pin_ends_with_the_maintenance(run):
    async def scenario(cluster):
        await cluster.step("finish")
        _, spec = await cluster.get_specs()
        assert "swarm-agent-maintenance-pin" not in spec["Labels"]
        assert spec["TaskTemplate"]["Placement"]["Constraints"] == ["node.role==manager"]

    placement = {"constraints": ["node.role==manager", f"node.id=={NODE_ID}"]}
    run(scenario, labels={"swarm-agent-maintenance-pin": NODE_ID}, placement=placement)


def test_report_names_only_local_data(run):
    async def scenario(cluster):
        (warning,) = (await cluster.step("report"))["warnings"]
        assert "stays on host1: volume data and host path /srv. Its tasks wait" in warning

    run(scenario, mounts=[VOLUME, NFS, {"source": "/srv", "target": "/srv"}])


def test_report_names_the_host_path_that_no_task_waits_for(run):
    async def scenario(cluster):
        (warning,) = (await cluster.step("report"))["warnings"]
        assert "stays on host1: host path /srv. Tasks that move" in warning

    mounts = [{"source": path, "target": path} for path in ("/srv", "/run/app")]
    run(scenario, mounts=mounts, labels={"swarm-agent.volume-affinity": "ignore"})


def test_rehearsal_is_reported_and_checked_although_it_plans_no_removal(run):
    async def scenario(cluster):
        backend = cluster.home.backend
        backend.put(replace(backend.store.cluster, rehearsal=rehearsal.ISOLATED))
        assert await cluster.step("report") == {"changed": False, "warnings": []}
        assert not (await cluster.step("check_movable")).get("failed")

    run(scenario, mounts=[])


def test_start_awaits_no_service_on_shared_storage(run):
    async def scenario(cluster):
        await cluster.call("swarm_node", node="host2", availability="pause", wait=False)
        mount = {**NFS, "driver_config": {"options": {"type": "lustre"}}}
        await cluster.deploy("web", mounts=[mount], replicas=2)
        db = await cluster.home.get("/services/db")
        assert (await cluster.step("start"))["replicas"] == {db["ID"]: 1}

    run(scenario)


@pytest.mark.parametrize("on_drain", ["move", "wait"])
def test_owner_of_a_managed_volume_is_not_removed(run, on_drain):
    async def scenario(cluster):
        cluster.home.backend.settle()
        assert ("only current copy" in str(await cluster.step("check_movable"))) == (on_drain == "wait")
        drained = await cluster.call("swarm_node", node=NODE_ID, availability="drain", wait=False)
        assert drained["changed"]
        waited = await cluster.call("swarm_node", node=NODE_ID, availability="drain", wait_timeout=0)
        assert ("has moved (last attempt: node host1" in str(waited)) == (on_drain == "move"), waited
        assert "only current copy of volume data" in (await cluster.step("check_moved"))["msg"]

    run(scenario, labels={"swarm-agent.volume.on-drain": on_drain})


def test_rebalance_spreads_only_stateless_services(run):
    async def scenario(cluster):
        await cluster.call("swarm_node", node="host2", availability="pause", wait=False)
        await cluster.deploy("web", replicas=2)
        await cluster.call("swarm_node", node="host2", availability="active", wait=False)
        assert not (await cluster.step("rebalance", check=True))["changed"]
        assert cluster.list_nodes("web") == [NODE_ID] * 2
        assert (await cluster.step("rebalance"))["changed"]
        assert len(set(cluster.list_nodes("web"))) == 2
        assert cluster.list_nodes("db") == [NODE_ID] * 2
        assert not (await cluster.step("rebalance"))["changed"]

    run(scenario, replicas=2)


@pytest.mark.parametrize("step", ["rebalance", "finish"])
@pytest.mark.parametrize("volume", ["declared", "of the image", "ephemeral"])
def test_rebalance_keeps_anonymous_volumes(run, step, volume):
    async def scenario(cluster):
        empty = "host2" if step == "rebalance" else NODE_ID
        await cluster.call("swarm_node", node=empty, availability="drain", wait=False)
        mounts = [{"Type": "volume", "Target": "/cache"}] * (volume == "declared")
        spec = {
            "Name": "web",
            "Labels": {"swarm-agent.ephemeral-volumes": "/tmp, /cache"} if volume == "ephemeral" else {},
            "Mode": {"Replicated": {"Replicas": 2}},
            "TaskTemplate": {"ContainerSpec": {"Image": "app:1", "Mounts": mounts}},
        }
        await cluster.home.ask("POST", "/services/create", spec)
        cluster.home.backend.settle()
        await cluster.call("swarm_node", node="host2", availability="active", wait=False)
        (source,) = set(cluster.list_nodes("web"))
        if volume == "of the image":
            backend = cluster.home.backend
            (service,) = backend.store.services.by("name", "web")
            recorded = Put(replace(service, image_paths=("/cache",), kept_paths=("/cache",)), service.version)
            await backend.propose((Group("web", (recorded,)),))
        await cluster.step(step, availability="active")
        assert (cluster.list_nodes("web") == [source] * 2) == (volume != "ephemeral")

    run(scenario)
