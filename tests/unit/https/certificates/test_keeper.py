"""The keeper on a store without Raft, over days of virtual time."""

import asyncio
import datetime

import pytest
from msgspec.structs import replace

from swarm_agent.core.objects.errors import Unavailable
from swarm_agent.core.objects.spec.specs import ContainerSpec, NodeSpec, ServiceSpec, TaskTemplate
from swarm_agent.core.objects.stored.certificate_records import ISSUERS_ID, AcmeSettings, CertificateIssuers
from swarm_agent.core.objects.stored.records import NodeStatus, Service
from swarm_agent.core.store.writes import StoreEntry, encode_entry
from swarm_agent.https.api.certificate_views import describe_certificate
from swarm_agent.https.certificates import jobs, settings
from swarm_agent.https.certificates.keeper import CertificateKeeper
from tests.lib import virtual_loop
from tests.lib.sim_acme import DIRECTORY, SimAcme
from tests.unit.core.api.backend_double import NODE_ID, BackendDouble


class Swarm:
    """``sizes``: of the keeper's log entries. ``errors``: for its next proposals, after their effect."""

    def __init__(self, address="10.0.0.1"):
        self.backend, loop = BackendDouble(None), asyncio.get_running_loop()
        self.backend.now = lambda: int((1_800_000_000 + loop.time()) * 1e9)
        self.store, self.acme = self.backend.store, SimAcme(self.backend.now)
        self.sizes, self.errors = [], []
        spec = NodeSpec(labels={"swarm-agent.proxy": "true"})
        node = replace(self.store.nodes.get(NODE_ID), spec=spec, status=NodeStatus(addr=address))
        account = settings.configure(None, AcmeSettings(directory=DIRECTORY), self.acme.source, 0)
        self.backend.put(node, CertificateIssuers(id=ISSUERS_ID, acme=account))
        self.keeper = CertificateKeeper(self.store, self.propose, self.acme.source, self.acme.run)

    async def propose(self, groups):
        await asyncio.sleep(0.01)
        self.sizes.append(len(encode_entry(StoreEntry(0, groups))))
        result = await self.backend.propose(groups)
        if self.errors:
            raise self.errors.pop()
        return result

    def deploy(self, name, *hosts):
        labels = {"swarm-agent.http.hosts": ",".join(hosts), "swarm-agent.http.port": "80"}
        template = TaskTemplate(container_spec=ContainerSpec(image="web"))
        self.backend.put(Service(id=name, spec=ServiceSpec(name=name, labels=labels, task_template=template)))


def play(story):
    async def run():
        swarm = Swarm()
        async with asyncio.TaskGroup() as group:
            task = group.create_task(swarm.keeper.run())
            await story(swarm, swarm.acme)
            task.cancel()

    virtual_loop.run(run())


def test_commit_that_fails_after_its_effect_costs_no_second_order():
    async def story(swarm, acme):
        swarm.errors = [Unavailable("timeout")] * 2
        swarm.deploy("web", "shop.example.com")
        await asyncio.sleep(100)
        assert [swarm.store.certificates.get("shop.example.com").current.chain] == list(acme.issued.values())
        assert len(acme.orders) == 1

    play(story)


def test_new_name_behind_a_redirect_gets_an_interim_certificate():
    async def story(swarm, acme):
        host, other = "shop.example.com", "other.example.com"
        acme.checks = {
            host: jobs.NameCheck("failed", "no TLS", True),
            other: jobs.NameCheck("failed", "parked"),
        }
        acme.failures[jobs.FinishOrder] = jobs.JobResult(error="not validated")
        swarm.deploy("web", host, other)
        await asyncio.sleep(5)
        records = swarm.store.certificates
        interim = records.get(host).current
        assert (interim.source, records.get(other).current, acme.orders) == ("interim", None, [])
        assert describe_certificate(swarm.store, host, acme.source.now()).state == "pending"
        acme.checks.clear()
        await asyncio.sleep(30)
        assert [one.severity for one in swarm.keeper.find_problems()] == ["critical"]
        assert (records.get(host).current, describe_certificate(swarm.store, host, 0).state) == (
            interim,
            "failed",
        )
        acme.failures.clear()
        await asyncio.sleep(100)
        record = records.get(host)
        assert (record.current.chain in acme.issued.values(), record.check_unreliable) == (True, False)

    play(story)


def test_unavailable_directory_gets_one_request_a_minute_for_all_names():
    async def story(swarm, acme):
        acme.failures[jobs.PlaceOrder] = jobs.JobResult(error="refused", unavailable=True)
        swarm.deploy("web", *(f"h{n}.example.com" for n in range(20)))
        await asyncio.sleep(600)
        assert len(acme.list_times(jobs.PlaceOrder)) == 10
        acme.failures.clear()
        await asyncio.sleep(120)
        assert (len(acme.issued), list(swarm.keeper.find_problems())) == (20, [])

    play(story)


def test_chain_for_another_key_is_refused():
    async def story(swarm, acme):
        acme.issued["order/1"] = acme._sign("shop.example.com", acme.source.key())
        swarm.deploy("web", "shop.example.com")
        await asyncio.sleep(10)
        (found,) = swarm.keeper.find_problems()
        assert (found.severity, "belongs to none" in found.what) == ("critical", True)
        await asyncio.sleep(70)
        assert swarm.store.certificates.get("shop.example.com").current.chain == acme.issued["order/2"]

    play(story)


@pytest.mark.parametrize("count", [25, pytest.param(1000, marks=pytest.mark.part("programs"))])
def test_each_certificate_writes_two_entries_and_polling_none(count):
    async def story(swarm, acme):
        acme.lifetime = datetime.timedelta(hours=15)
        for service in range(count // 25):
            swarm.deploy(f"s{service}", *(f"h{n}.s{service}.example.com" for n in range(25)))
        await asyncio.sleep(3600)
        assert (len(acme.issued), len(swarm.sizes)) == (count, 2 * count)
        first, acme.jobs = sum(swarm.sizes), []
        await asyncio.sleep(8 * 3600)
        assert len(swarm.sizes) == 2 * count
        assert len(acme.jobs) < 10 * (2 + count // 40)  # names share processes
        await asyncio.sleep(3 * 3600)
        assert (len(acme.issued), len(swarm.sizes)) == (2 * count, 4 * count)
        chain = len(acme.issued["order/1"])
        assert first < count * (chain + 1200)
        assert sum(swarm.sizes) - first < count * (2 * chain + 1700)

    play(story)
