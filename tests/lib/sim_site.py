"""An ordinary site in a simulated swarm, under steady writes, for the departures of its nodes."""

from __future__ import annotations

import asyncio
import base64
import json
from collections import defaultdict

from swarm_agent.core.objects import features
from tests.lib.sim_cluster import simulation
from tests.lib.sim_volumes import Row, SimVolumes

ROUTE = "/swarm-agent/departures"
TICK_S = 0.25


def describe(*volumes, image="web:1", **more):
    return {"image": image, "restart": "always", "volumes": list(volumes), **more}


def describe_site():
    """Two services share the uploads, and Redis has only its image's volume."""
    return {
        "web": describe("uploads:/uploads", depends_on=["db", "redis"]),
        "worker": describe("uploads:/uploads", depends_on=["db", "redis"]),
        "db": describe("data:/var/lib/db"),
        "redis": describe("/data"),
        "proxy": describe(deploy={"replicas": 2}),
    }


class SimSite(SimVolumes):
    """Each volume is written on one host at a time, and no acknowledged row may be missing there."""

    def __init__(self, cluster):
        self.pauses = defaultdict(list)  # by volume: the lengths of the periods without a writer
        super().__init__(cluster)

    def _tick(self):
        loop = asyncio.get_running_loop()
        loop.call_later(TICK_S, self._tick)
        for name, hosts in self.list_writers().items() if self.is_pinned else ():
            rows, history = self.storages[hosts[0]].read(name), self.history[name]
            if len(set(hosts)) > 1:
                self.violations.append(f"{name} is written on several hosts: {hosts}")
            if rows != history:
                self.violations.append(f"acknowledged rows of {name} are missing on {hosts[0]}")
            if history and (pause := loop.time() - history[-1].at) > 1.5 * TICK_S:
                self.pauses[name].append(pause)
            row = Row(loop.time(), name)
            rows.append(row)
            history.append(row)
            self.required.add(row)

    async def start(self, managers=3, workers=0):
        await self.cluster.start(managers, workers)
        await self.until("the latest level", lambda: self.cluster.store.feature_level == features.CURRENT)

    async def add_hosts(self, *names, role="Manager"):
        for name in names:
            await self.cluster.join(self.cluster.add_host(name), role)
        await self.cluster.until("the new nodes are ready", self.cluster.nodes_trouble)

    async def deploy(self, services=None, stack="shop", **top):
        services = services or describe_site()
        sources = {one.partition(":")[0] for service in services.values() for one in service["volumes"]}
        volumes = {name: {} for name in sources if not name.startswith("/")}
        project = {"services": services, "volumes": volumes, "x-swarm-defaults": "recommended", **top}
        content = base64.b64encode(json.dumps(project).encode()).decode()
        body = {"Files": ["/c.yaml"], "Contents": {"/c.yaml": content}, "Name": stack, "Digests": False}
        found = await self.cluster.api("POST", "/swarm-agent/compose", body, "mounts=1")
        await self.cluster.api("POST", f"/swarm-agent/stacks/{stack}/deploy", {"Spec": found["Spec"]})
        for name, service in services.items():
            replicas = service.get("deploy", {}).get("replicas", 1)
            await self.cluster.until_running(f"{stack}_{name}", replicas, 90)
        await asyncio.sleep(3)
        self.pauses.clear()

    async def create(self, name, *sources, on="", replicas=1, labels=None, **more):
        """Create a service that starts on the host ``on``, but is free to leave it."""
        cluster = self.cluster
        others = [host for host in cluster.hosts if on and host != on]
        for host in others:
            await cluster.set_node(host, Availability="pause")
        mounts = [
            {"Type": "bind" if source[0] == "/" else "volume", "Source": source, "Target": f"/mnt/{number}"}
            for number, source in enumerate(sources)
        ]
        await cluster.create(name, replicas, Labels=labels or {}, Container={"Mounts": mounts}, **more)
        await self.until(
            f"{name} starts", lambda: sum(bool(t.status.started_at) for t in cluster.tasks(name)) >= replicas
        )
        await asyncio.sleep(2)
        for host in others:
            await cluster.set_node(host, Availability="active")

    async def plan(self, *hosts, **body):
        return await self.cluster.api("POST", ROUTE, {"Absent": list(hosts), **body}, "plan=1")

    async def depart(self, *hosts, **body):
        return await self.cluster.api("POST", ROUTE, {"Absent": list(hosts), **body})

    async def show(self):
        return await self.cluster.api("GET", ROUTE)

    async def until(self, what, condition, patience_s=120):
        def find_problem():
            assert not self.violations, self.violations[0]
            if self.cluster.leading() is None:
                return "no leader"
            return "" if condition() else "not yet"

        try:
            await self.cluster.until(what, find_problem, patience_s)
        except AssertionError as err:
            err.add_note(str(await self.show()))
            raise

    async def until_only(self, *hosts, patience_s=120):
        await self.until(f"only {hosts} are left", lambda: self.list_nodes() == sorted(hosts), patience_s)
        await asyncio.sleep(1)
        self.check()

    def list_nodes(self):
        return sorted(node.description.hostname for node in self.cluster.store.nodes.all())

    def list_owners(self, prefix=""):
        """Return the hosts on which the volumes with this prefix are being written."""
        writers = self.list_writers()
        return sorted({host for name, hosts in writers.items() if name.startswith(prefix) for host in hosts})

    def find_move(self):
        moves = (volume.operation for volume in self.cluster.store.volumes.all() if volume.operation)
        return next((operation for operation in moves if operation.kind == "move"), None)

    async def list_findings(self, code):
        found = (await self.cluster.api("GET", "/swarm-agent/doctor"))["Findings"]
        return [one["What"] for one in found if one["Code"] == code]


def simulate(scenario, *arguments, seed=1):
    async def main(cluster):
        site = SimSite(cluster)
        await scenario(site, *arguments)
        site.check()

    with simulation(seed) as sim:
        sim.run(main(sim.cluster))
