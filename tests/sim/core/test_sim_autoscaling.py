"""Autoscaled services in whole clusters, from the nodes' counters to running tasks."""

import asyncio
import re
from collections import defaultdict

import pytest

from swarm_agent.core.agent.usage.cgroups import UsageCounters
from swarm_agent.core.agent.usage.usage_sampler import UsageReading
from swarm_agent.core.objects.spec import defaults
from tests.lib.sim_cluster import simulation

AUTOSCALE = "swarm-agent.autoscale"
RESERVED = 10**8


class Demand:
    """Spreads a load, in tasks at a target of 50%, over the ready tasks of the service web."""

    def __init__(self, cluster, tasks):
        self.tasks = tasks
        self._cluster = cluster
        self._used = defaultdict(int)
        self._running = asyncio.create_task(self._run())
        for host in cluster.hosts.values():
            host.read_usage = self._read

    def _read(self, containers):
        return UsageReading(
            UsageCounters(0, 0), {id_: UsageCounters(self._used[id_], 0) for id_ in containers}
        )

    async def _run(self):
        while True:
            await asyncio.sleep(1)
            ready = self._cluster.running("web")
            for task in ready:
                self._used[task.id] += int(self.tasks * RESERVED / 2 / len(ready))


def play(story, managers=1, maximum=10, template=(), **labels):
    async def run(cluster):
        await cluster.start(managers, 1)
        given = {"min": 2, "max": maximum, "cpu": "50%", **labels}
        await cluster.create(
            "web",
            2,
            Labels={f"{AUTOSCALE}.{key}": str(value) for key, value in given.items()},
            TaskTemplate={"Resources": {"Reservations": {"NanoCPUs": RESERVED}}, **dict(template)},
        )
        demand = Demand(cluster, 1.9)
        await asyncio.sleep(40)
        await story(cluster, demand)

    with simulation(1) as sim:
        sim.run(run(sim.cluster))


def list_counts(cluster):
    status = cluster.service("web").scaling
    return [decision.after for decision in status.decisions] if status else []


async def find(cluster, code):
    findings = (await cluster.api("GET", "/swarm-agent/findings"))["Findings"]
    return next((one for one in findings if one["Code"] == code), None)


@pytest.mark.slow
def test_service_follows_a_step_through_a_leader_change():
    async def story(cluster, demand):
        before = await cluster.api("GET", "/services/web")
        demand.tasks *= 4
        await cluster.until_running("web", 8, 60)
        assert len(cluster.store.revisions) == 1
        assert cluster.service("web").previous_spec is None
        # A client that read the service before it grew is not out of sequence, and does not shrink it.
        version = f"version={before['Version']['Index']}"
        await cluster.api("POST", "/services/web/update", before["Spec"], version)
        assert defaults.replicas(cluster.service("web").spec) == 8

        demand.tasks /= 4
        await asyncio.sleep(100)
        old = cluster.leader()
        await old.kill()
        await cluster.any_leader(besides=old.name)
        old.start()
        await asyncio.sleep(290)
        assert list_counts(cluster)[-1] == 8
        await cluster.until_running("web", 2, 60)
        counts = list_counts(cluster)
        peak = counts.index(8)
        assert counts == sorted(counts[:peak]) + sorted(counts[peak:], reverse=True)
        notes = (await cluster.api("GET", "/swarm-agent/services/web/why"))["Notes"]
        assert re.search(
            r"scaled from . to 2: . tasks use \d+% of the CPU reservation, with a target of 50%", notes[1]
        )

    play(story, managers=3)


@pytest.mark.slow
def test_service_at_its_maximum_is_a_finding_until_the_load_falls():
    async def story(cluster, demand):
        demand.tasks = 8
        await asyncio.sleep(180)
        assert "3 replicas are its maximum" in (await find(cluster, "AUTOSCALE_AT_MAXIMUM"))["What"]
        demand.tasks = 3
        await asyncio.sleep(150)
        assert await find(cluster, "AUTOSCALE_AT_MAXIMUM") is None

    play(story, maximum=3)


@pytest.mark.slow
def test_tasks_without_a_node_name_the_hosts_to_add_and_are_removed_again():
    async def story(cluster, demand):
        demand.tasks = 6.9
        await asyncio.sleep(100)
        assert list_counts(cluster)[-1] == 7
        assert "add 2 hosts like" in (await find(cluster, "AUTOSCALE_NO_CAPACITY"))["Do"]
        demand.tasks = 1.9
        await cluster.until_running("web", 2, 340)

    play(story, template={"Placement": {"MaxReplicas": 2}})


def test_advisory_mode_only_reports():
    async def story(cluster, demand):
        demand.tasks = 7.6
        await asyncio.sleep(120)
        assert (list_counts(cluster)[-1], len(cluster.running("web"))) == (8, 2)
        index = cluster.store.index
        await asyncio.sleep(60)
        assert cluster.store.index == index

    play(story, mode="advise")


def test_automatic_rollback_keeps_the_live_count():
    async def story(cluster, demand):
        def update_slowly(spec):
            spec["TaskTemplate"]["ContainerSpec"]["Image"] = "web:2"
            spec["UpdateConfig"] = {
                "Parallelism": 1,
                "FailureAction": "rollback",
                "Delay": 10**12,
                "Monitor": 10**12,
            }

        await cluster.update("web", update_slowly)
        demand.tasks = 7.6
        await cluster.until("growth", lambda: "" if list_counts(cluster) else "not yet", 40)
        task = next(t for t in cluster.running("web") if t.revision_id == cluster.service("web").revision_id)
        engine = cluster.host_of(task.node_id).engine
        engine.fail(next(one for one in engine.running() if one.task_id == task.id))
        await cluster.until("the rollback", lambda: "not yet" if cluster.service("web").previous_spec else "")
        assert defaults.replicas(cluster.service("web").spec) == list_counts(cluster)[-1] > 2

    play(story)
