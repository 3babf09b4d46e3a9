"""Counts the function calls of the hot paths in a simulated swarm. It reads no clock."""

import asyncio
import cProfile
import itertools
from collections import Counter
from pathlib import Path

import swarm_agent
from tests.lib.sim_cluster import simulation
from tests.lib.sim_volumes import SimVolumes

SOURCE = f"{Path(swarm_agent.__file__).parent}/"
# Seconds of virtual time. They are fixed, so that the same periodic tasks fall into each measurement.
HEALTHY_AT, OUTAGE_AT = 22.3, 92.3
IDLE_S = 10
REPEATS = 3  # of a short path. The cheapest counts, because the others can include a periodic task.

ON_WORKERS = {"Placement": {"Constraints": ["node.role==worker"]}, "Networks": [{"Target": "app"}]}
NOWHERE = {"Placement": {"Constraints": ["node.labels.nowhere==true"]}}
BACKED_UP = {
    "swarm-agent.volume.backup.repository": "/repository",
    "swarm-agent.volume.backup.secret": "password",
    "swarm-agent.volume.backup.consistency": "stop",
    "swarm-agent.volume.backup.schedule": "0 0 29 2 *",
}


class QuietVolumes(SimVolumes):
    def _tick(self):
        """Nothing writes, and nothing is checked for loss."""


def is_ours(code):
    return not isinstance(code, str) and code.co_filename.startswith(SOURCE)


async def count_calls(work):
    """Return, by function of swarm_agent, how often it was called and has called a built-in or a library."""
    with cProfile.Profile() as profile:
        await work()
    calls = Counter()
    for entry in profile.getstats():
        if is_ours(code := entry.code):
            outside = sum(one.callcount for one in entry.calls or () if not is_ours(one.code))
            calls[f"{code.co_filename.removeprefix(SOURCE)} {code.co_qualname}"] += entry.callcount + outside
    return calls


async def count_least(work):
    return min([await count_calls(work) for _ in range(REPEATS)], key=Counter.total)


async def sleep_until(moment):
    delay = moment - asyncio.get_running_loop().time()
    assert delay > 0
    await asyncio.sleep(delay)


async def create_stack(cluster, number):
    """Create two services: a database with a volume that has backups, and an application with a route."""
    stack = {"com.docker.stack.namespace": f"k{number}"}
    mounts = [{"Type": "volume", "Source": f"k{number}_data", "Target": "/data"}]
    await cluster.create(
        f"k{number}_db", Labels=stack | BACKED_UP, Container={"Mounts": mounts}, TaskTemplate=dict(ON_WORKERS)
    )
    route = {"swarm-agent.http.hosts": f"k{number}.internal", "swarm-agent.http.port": "80"}
    await cluster.create(
        f"k{number}_web",
        Labels=stack | route | {"swarm-agent.depends-on": "db"},
        TaskTemplate=dict(ON_WORKERS),
        EndpointSpec={"Ports": [{"TargetPort": 80, "PublishedPort": 9000 + number}]},
    )


class HotPaths:
    def __init__(self, cluster):
        self.cluster, self.serial = cluster, itertools.count()

    async def create(self):
        await self.cluster.create(f"n{next(self.serial)}", 3, TaskTemplate=dict(NOWHERE))
        await asyncio.sleep(0.02)  # includes the control loop's passes

    async def update(self):
        await self.cluster.update("k0_web", lambda spec: spec["Labels"].update(a=str(next(self.serial))))
        await asyncio.sleep(0.02)

    async def label(self):
        await self.cluster.set_node("m1", Labels={"beat": str(next(self.serial))})
        await asyncio.sleep(0.02)

    async def start(self):
        """The tasks start on the manager, whose agent has none of the other services."""
        name, placement = f"r{next(self.serial)}", {"Constraints": ["node.role==manager"]}
        await self.cluster.create(name, 2, TaskTemplate={"Placement": placement})
        await asyncio.sleep(0.5)
        assert len(self.cluster.running(name)) == 2

    async def count_page(self, page):
        """Count a page for which the facts and the findings are outdated."""
        path = f"/swarm-agent/dashboard/{page}"
        await self.cluster.api("GET", path)
        await asyncio.sleep(0.5)
        await self.label()
        return await count_calls(lambda: self.cluster.api("GET", path))

    async def count_all(self):
        api = self.cluster.api
        return {
            "idle": await count_calls(lambda: asyncio.sleep(IDLE_S)),
            "list": await count_least(lambda: api("GET", "/services")),
            "list with status": await count_least(lambda: api("GET", "/services", query="status=true")),
            "page of nodes": await self.count_page("nodes"),
            "page of stacks": await self.count_page("stacks"),
            "create": await count_least(self.create),
            "update": await count_least(self.update),
            "node label": await count_least(self.label),
        }


async def _run_story(cluster, services):
    QuietVolumes(cluster)
    await cluster.start(managers=1, workers=1)
    await cluster.api("POST", "/networks/create", {"Name": "app", "Driver": "overlay"})
    await cluster.api("POST", "/secrets/create", {"Name": "password", "Data": "eA=="})
    for number in range(services // 2):
        await create_stack(cluster, number)
    await sleep_until(HEALTHY_AT)
    assert sum(task.ready for task in cluster.store.tasks.all()) == services
    paths = HotPaths(cluster)
    healthy = await paths.count_all() | {"start": await count_least(paths.start)}

    await cluster.set_node("m1", Availability="drain")
    await cluster["w1"].power_cut()
    await sleep_until(OUTAGE_AT)
    found = (await cluster.api("GET", "/swarm-agent/findings"))["Findings"]
    assert sum(one["Code"] == "SERVICE_SHORT" for one in found) >= services
    await asyncio.sleep(IDLE_S / 2)  # the query has postponed the doctor's next round, which must be counted
    outage = await paths.count_all()
    states = {"healthy": healthy, "outage": outage}
    return {f"{state}: {path}": calls for state, counted in states.items() for path, calls in counted.items()}


def count_paths(services):
    """Return the calls of each path by function, in a swarm with so many services."""
    with simulation(1) as sim:

        def run_inline(_executor, function, *arguments):  # pages are rendered in a thread
            future = sim.loop.create_future()
            future.set_result(function(*arguments))
            return future

        sim.loop.run_in_executor = run_inline
        return sim.run(_run_story(sim.cluster, services))
