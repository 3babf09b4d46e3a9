"""The discovery socket in a simulated cluster: who gets it, and what it serves during failures."""

import asyncio
from pathlib import Path

import h11
import msgspec
import pytest

from swarm_agent.core.config import AgentConfig
from swarm_agent.core.http.server import Request
from swarm_agent.core.node import discovery_socket
from swarm_agent.core.objects.errors import PermissionDenied
from swarm_agent.core.rpc.messages import DiscoveryQuery
from swarm_agent.core.system import service_manager
from tests.lib import sim_host
from tests.lib.sim_cluster import simulation
from tests.lib.sim_host import ApiError

LABEL = {"swarm-agent-socket": "discovery"}
MOUNTS = [{"Type": "bind", "Source": "/var/run/docker.sock", "Target": "/var/run/docker.sock"}]


class Sockets:
    """Replaces systemd and the accept loop, which the virtual event loop cannot run."""

    def __init__(self):
        self.kept = {}
        self.handlers = {}

    def create_server(self, handler):
        handlers = self.handlers

        class Server:
            def listen(self, listener):
                handlers[listener.getsockname()] = handler

            async def stop(self):
                pass

        return Server()

    def forget(self, name):
        listener = self.kept.pop(name)
        del self.handlers[listener.getsockname()]
        listener.close()

    async def get(self, host, path):
        request = Request(h11.Request(method="GET", target=path, headers=[("Host", "docker")]), None)
        response = await host.process.run(self.handlers[host.daemon.discovery.path](request))
        return msgspec.json.decode(response.body)

    async def count_web_tasks(self, host):
        return len(await self.get(host, '/tasks?filters={"service":["web"],"desired-state":["running"]}'))

    async def restart(self, host):
        async def resume():
            host.daemon.discovery.resume(dict(self.kept))

        await host.kill()
        await host.start().run(resume())


@pytest.fixture
def sockets(monkeypatch, tmp_path):
    def create_config(state_dir, **settings):
        return AgentConfig(state_dir=state_dir, socket=str(tmp_path / Path(state_dir).name), **settings)

    found = Sockets()
    monkeypatch.setattr(discovery_socket, "_LimitedServer", found.create_server)
    monkeypatch.setattr(service_manager, "keep", found.kept.__setitem__)
    monkeypatch.setattr(service_manager, "forget", found.forget)

    monkeypatch.setattr(sim_host, "AgentConfig", create_config)
    yield found
    for listener in found.kept.values():
        listener.close()


def play(scenario):
    with simulation(1) as sim:
        sim.run(scenario(sim.cluster))


async def create_proxy(cluster, labels=LABEL):
    await cluster.create("proxy", 0, Labels=labels, Container={"Mounts": MOUNTS})

    def place(spec):
        spec["TaskTemplate"]["Placement"] = {"Constraints": ["node.role == worker"]}
        spec["Mode"] = {"Replicated": {"Replicas": 1}}

    await cluster.update("proxy", place)


def list_sources(host):
    containers = (c for c in host.engine.containers.values() if c.name.startswith("proxy.") and c.running)
    return [mount["Source"] for c in containers for mount in c.body["HostConfig"]["Mounts"]]


def test_worker_serves_discovery_without_a_leader_and_after_a_restart(sockets, tmp_path):
    async def scenario(cluster):
        await cluster.start(1, 1)
        worker = cluster["w1"]
        await cluster.create("web", 2, Container={"Env": ["PASSWORD=marker"]})
        await cluster.until_running("web", 2)
        assert not sockets.handlers
        with pytest.raises(PermissionDenied, match="has no task with swarm-agent-socket=discovery"):
            await worker.process.run(worker.daemon.member.leader.query_discovery(DiscoveryQuery()))

        await create_proxy(cluster)
        await cluster.until_running("proxy", 1)
        assert list_sources(worker) == list(sockets.handlers) == [worker.daemon.discovery.path]
        await cluster.scale("web", 3)
        await asyncio.sleep(5)
        assert await sockets.count_web_tasks(worker) == 3
        assert b"marker" not in (tmp_path / "w1.discovery/snapshot").read_bytes()

        await cluster["m1"].kill()
        await asyncio.sleep(60)
        assert await sockets.count_web_tasks(worker) == 3
        await sockets.restart(worker)
        await asyncio.sleep(60)
        assert await sockets.count_web_tasks(worker) == 3

        cluster["m1"].start()
        await cluster.any_leader(60)
        await cluster.until("the nodes are back", cluster.nodes_trouble, 60)
        await cluster.scale("web", 1)
        await asyncio.sleep(10)
        assert await sockets.count_web_tasks(worker) == 1

        await cluster.remove("proxy")
        await asyncio.sleep(40)
        assert (sockets.kept, list(tmp_path.glob("*.discovery"))) == ({}, [])

    play(scenario)


def test_label_replaces_tasks(sockets):
    async def scenario(cluster):
        await cluster.start(1, 1)
        worker = cluster["w1"]
        await create_proxy(cluster, {})
        await cluster.until_running("proxy", 1)
        await cluster.update("proxy", lambda spec: spec["Labels"].update(LABEL))
        await cluster.update("proxy", lambda spec: spec["Labels"].update(team="a"))  # during the update
        assert cluster.service("proxy").previous_spec.labels == {"team": "a"}
        await asyncio.sleep(30)
        assert list_sources(worker) == [worker.daemon.discovery.path]
        with pytest.raises(ApiError, match="a different value of the label swarm-agent-socket"):
            await cluster.api("POST", "/swarm-agent/services/proxy/rollback", query="to=2")

    play(scenario)
