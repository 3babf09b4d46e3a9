"""Swarms and backups of released commits, opened by this one. The expected values are their own responses."""

import asyncio

import pytest
from msgspec.structs import replace

from devtools.released import FORMAT_1
from swarm_agent.core.objects import data_mounts, features
from swarm_agent.core.objects.spec.specs import RecoverOptions
from swarm_agent.core.objects.stored.records import Attachment
from swarm_agent.version import compute_version
from tests.lib.released_state import RELEASES, load_fixture, omit_filled, resume_swarm
from tests.lib.responses import find_losses
from tests.lib.sim_cluster import simulation

SEED = 2  # not the recording's, which would generate the same ids again


def list_running(c):
    return {container.id for host in c.hosts.values() for container in host.engine.running()}


def load_lasting(release):
    """Return a fixture without what its swarm observes anew, or is about to change."""
    fixture = load_fixture(release)
    for node in fixture["api"]["/nodes"]:
        if node["Status"]["State"] != "down":
            node["Status"] |= {"Message": "", "Conditions": []}
            (node.get("ManagerStatus") or {}).pop("Reachability", None)
        elif release == FORMAT_1:  # it showed the swarm's root for every node
            del node["Description"]["TLSInfo"]["TrustRoot"]
    for service in omit_filled(fixture["api"]["/services"]):
        if (service.get("UpdateStatus") or {}).get("State") == "updating":
            del service["UpdateStatus"]
    tasks = fixture["api"]["/tasks"]
    tasks[:] = [task for task in tasks if task["Status"]["State"] != "pending"]
    return fixture


async def assert_unchanged(c, fixture, paths):
    for path in paths:
        losses = "\n".join(find_losses(fixture["api"][path], await c.api("GET", path), path))
        assert not losses, losses


@pytest.mark.parametrize("release", RELEASES)
def test_swarm_resumes_with_all_objects_and_containers(release):
    fixture = load_lasting(release)
    containers = (container for host in fixture["hosts"].values() for container in host["containers"])
    running = {id_ for id_, _, _, status in containers if status == "running"}

    async def run(c):
        await resume_swarm(c, fixture)
        await asyncio.sleep(10)
        await assert_unchanged(c, fixture, fixture["api"])
        for kind, table in c.store.tables.items():
            if kind is not Attachment:  # the recorded one has no container, so its node releases it
                assert table.rows.keys() >= set(fixture["rows"].get(kind.__name__, ())), kind
        assert c.store.feature_level == features.CURRENT
        assert c.store.logins.rows.keys() == fixture["records"].get("Login", {}).keys()
        for name, host in fixture["hosts"].items():
            for volume, recorded in host.get("volumes", {}).items():
                assert c[name].volumes.read(volume) == recorded.get("Rows", []), (name, volume)
        assert len({sum(manager.store.snapshot().digests()) for _, manager in c.managers()}) == 1
        nodes = [node for node in await c.api("GET", "/nodes") if node["Status"]["State"] != "down"]
        assert {node["Description"]["AgentVersion"] for node in nodes} == {compute_version()}
        assert b'"join_port":2400' in (c["w1"].directory / "membership.json").read_bytes()

        for stored in c.store.revisions.all():
            service = c.store.services.get(stored.service_id)
            assert stored.data == data_mounts.list_of_revision(service, replace(stored, data=()))

        revision = c.service("web").revision_id
        await c.scale("web", 3)
        await c.until_running("web", 3)
        assert c.service("web").revision_id == revision
        assert running < list_running(c)

    with simulation(SEED) as sim:
        sim.run(run(sim.cluster))


@pytest.mark.parametrize("release", RELEASES)
def test_backup_restores(release):
    fixture = load_lasting(release)

    async def run(c):
        await asyncio.sleep(fixture["time"])
        host = c.add_host("new")
        options = RecoverOptions(advertise_addr=host.addr)
        await host.process.run(host.daemon.host.recover(options, fixture["backup"], fixture["backup_key"]))
        await asyncio.sleep(20)
        swarm = {key: value for key, value in fixture["api"]["/swarm"].items() if key != "JoinTokens"}
        kept = {"api": fixture["api"] | {"/swarm": swarm}}  # a restore replaces the tokens
        await assert_unchanged(c, kept, fixture["api"].keys() - {"/nodes", "/tasks"})
        assert [task.node_id for task in c.running("web")] == [host.node_id] * 2
        assert (await c.api("GET", "/networks/ingress"))["Ingress"]
        if fixture["api"]["/secrets"]:
            assert {b"Secret 2", b"Config 2"} <= {content.data for content in c.store.contents.all()}

    with simulation(SEED) as sim:
        sim.run(run(sim.cluster))


def test_expired_certificates_of_format_1_are_reissued():
    async def run(c):
        await resume_swarm(c, load_fixture(FORMAT_1), downtime_s=100 * 86400)
        ids = [host.node_id for host in c.hosts.values() if host.process]
        assert len(set(ids)) == 4
        await c.until(
            "new certificates", lambda: " ".join(i for i in ids if not c.store.nodes.get(i).cert_keys), 120
        )

    with simulation(SEED) as sim:
        sim.run(run(sim.cluster))


def test_stray_without_cluster_label_is_removed_only_on_its_own_node():
    fixture = load_fixture(FORMAT_1)
    for name, owner in (("stray", "m1"), ("foreign", "m2")):
        body = fixture["hosts"][owner]["containers"][0][2]
        labels = {**body["Labels"], "com.docker.swarm.task.id": name}
        fixture["hosts"]["m1"]["containers"].append(
            (name.encode().hex(), name, {**body, "Labels": labels}, "running")
        )

    async def run(c):
        await resume_swarm(c, fixture)
        await asyncio.sleep(5)
        assert c["m1"].engine.containers.keys() & {"stray", "foreign"} == {"foreign"}

    with simulation(SEED) as sim:
        sim.run(run(sim.cluster))
