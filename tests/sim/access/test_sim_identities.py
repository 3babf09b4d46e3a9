"""How soon a follower closes an identity's connection, and which keys work after a recovery."""

import asyncio
from types import SimpleNamespace

import h11
import pytest

from swarm_agent.core.api.leader.execute import serve
from swarm_agent.core.ca import ca
from swarm_agent.core.http.server import Request
from swarm_agent.core.objects.commands import IssueCertificate
from swarm_agent.core.objects.spec.specs import RecoverOptions
from swarm_agent.core.objects.stored.identity_records import ClientCredential
from swarm_agent.core.rpc.messages import Order
from tests.lib.sim_cluster import simulation

PATH = "/swarm-agent/identities/support"
KEY = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAINSwhiDmbw3xCmTZ9KuimO7A5kl4M9YFXxe5I7HvyMDR"


class Connection:
    """Stands for one that stays open."""

    client = "identity support"

    def __init__(self, credential):
        self.credential, self.closed = credential, asyncio.Event()
        self.writer = SimpleNamespace(
            is_closing=self.closed.is_set, transport=SimpleNamespace(abort=self.closed.set)
        )

    async def get(self, host, target):
        head = h11.Request(method="GET", target=target, headers=[("Host", "swarm")])
        return (await host.process.run(host.daemon.api.handle(Request(head, self)))).status


@pytest.mark.parametrize(("cut_off", "limit_s"), [(False, 5), (True, 60)])
def test_revocation_reaches_a_follower(cut_off, limit_s):
    async def story(cluster):
        await cluster.start(3, 0)
        leader = cluster.leader()
        follower = next(host for host in cluster.hosts.values() if host is not leader)
        await cluster.create("web", Labels={"com.docker.stack.namespace": "shop"})
        await cluster.create("other")
        body = {"Role": "viewer", "Stacks": ["shop"], "Expires": "2090-01-01", "SSHKeys": [KEY]}
        await leader.api("POST", PATH, body)
        (identity,) = await leader.api("GET", "/swarm-agent/identities")
        connection = Connection(ClientCredential("support", identity["Keys"][0]["Fingerprint"]))
        targets = ("/swarm-agent/services/web/why", "/swarm-agent/services/other/why", "/swarm")
        assert [await connection.get(follower, target) for target in targets] == [200, 404, 403]
        assert leader.daemon.audited()[-1].did.startswith("refused GET /swarm")
        await asyncio.sleep(50)
        assert not connection.closed.is_set()
        if cut_off:
            cluster.isolate(follower.name)
        async with asyncio.timeout(limit_s):
            await leader.api("POST", f"{PATH}/revoke", {})
            await connection.closed.wait()
        await asyncio.sleep(5)
        assert await connection.get(follower, "/services") == 403

    with simulation(1) as sim:
        sim.run(story(sim.cluster))


async def grant(host):
    """Give the identity an SSH key and a certificate, and return a connection for each."""
    body = {"Role": "admin", "Expires": "2090-01-01", "SSHKeys": [KEY], "Owner": "inventory"}
    await host.api("POST", PATH, body)
    command = IssueCertificate("support", ca.make_request(host.daemon.certificates)[1], "swarm")
    assert (await host.process.run(serve(host.daemon, Order(command, "test")))).status == 200
    (identity,) = await host.api("GET", "/swarm-agent/identities")
    return [Connection(ClientCredential("support", key["Fingerprint"])) for key in identity["Keys"]]


async def restore_backup(cluster, **options):
    source, key = cluster.leader(), bytes(32)
    archive = b"".join(await source.process.run(source.daemon.host.backup(key)))
    await source.api("POST", f"{PATH}/revoke", {})
    tokens = (await source.api("GET", "/swarm"))["JoinTokens"]
    for host in cluster.hosts.values():
        await host.power_cut()
    new = cluster.add_host("new")
    given = RecoverOptions(advertise_addr=new.addr, **options)
    await new.process.run(new.daemon.host.recover(given, archive, key))
    assert not {*tokens.values()} & {*(await new.api("GET", "/swarm"))["JoinTokens"].values()}
    return new


async def rehearse(cluster):
    return await restore_backup(cluster, rehearsal="isolated")


async def force_new_cluster(cluster):
    leader = cluster.leader()
    survivor = next(host for host in cluster.hosts.values() if host is not leader)
    await asyncio.sleep(2)
    cluster.isolate(survivor.name)
    await leader.api("POST", f"{PATH}/revoke", {})
    for host in cluster.hosts.values():
        if host is not survivor:
            await host.power_cut()
    await survivor.api("POST", "/swarm/init", {"ForceNewCluster": True})
    return survivor


@pytest.mark.parametrize("recover", [restore_backup, rehearse, force_new_cluster])
def test_older_state_does_not_undo_a_revocation(recover):
    async def story(cluster):
        await cluster.start(3 if recover is force_new_cluster else 1, 0)
        ssh, certificate = await grant(cluster.leader())
        host = await recover(cluster)

        async def list_statuses():
            return [await one.get(host, "/services") for one in (ssh, certificate)]

        assert await list_statuses() == [403, 403]
        findings = (await host.api("GET", "/swarm-agent/doctor"))["Findings"]
        assert "KEY_UNCONFIRMED" in [one["Code"] for one in findings]
        await host.api("POST", PATH, {"SSHKeys": [KEY], "Owner": "inventory"})
        assert await list_statuses() == [200, 403]
        await host.api("POST", f"{PATH}/confirm", {"Key": certificate.credential.fingerprint})
        assert await list_statuses() == [200, 200]

    with simulation(1) as sim:
        sim.run(story(sim.cluster))


def test_suspension_closes_connections_on_a_follower():
    async def story(cluster):
        await cluster.start(3, 0)
        leader = cluster.leader()
        follower = next(host for host in cluster.hosts.values() if host is not leader)
        connections = await grant(leader)
        assert [await one.get(follower, "/services") for one in connections] == [200, 200]
        async with asyncio.timeout(5):
            await leader.api("POST", f"{PATH}/withdraw", {"Owner": "inventory"})
            for one in connections:
                await one.closed.wait()
        assert [await one.get(follower, "/services") for one in connections] == [403, 403]

    with simulation(1) as sim:
        sim.run(story(sim.cluster))
