"""A port that a firewall closes is reported with its command, until the user opens or denies it."""

import asyncio

from swarm_agent.core.objects.spec.specs import STACK_LABEL
from swarm_agent.shared.firewall_rules import DENIED, LIMITED, OPEN, Firewall, InputRule
from tests.lib.sim_cluster import service_spec, simulation


def publish(number, **more):
    return {"Ports": [{"Protocol": "tcp", "TargetPort": 80, "PublishedPort": number, **more}]}


async def list_closed(cluster, service):
    await asyncio.sleep(7)
    findings = (await cluster.api("GET", f"/swarm-agent/services/{service}/why"))["Findings"]
    return [one for one in findings if one["Code"] == "PORT_CLOSED"]


def test_closed_port_is_reported_by_deployments_and_why():
    async def story(cluster):
        await cluster.start(1, 1)
        cluster["w1"].firewall = Firewall("ufw")
        await asyncio.sleep(10)

        async def create(name, endpoint, **more):
            spec = service_spec(name, 1, "web:1", EndpointSpec=endpoint, **more)
            return "".join((await cluster.api("POST", "/services/create", spec)).get("Warnings") or ())

        assert "service web: on w1, ufw closes port 8080/tcp; to open it" in await create(
            "web", publish(8080)
        )
        assert "`ufw allow 53/tcp`" in await create("dns", publish(53, PublishMode="host"))
        assert await create("db", publish(5432), Labels={"swarm-agent.publish.addresses": "127.0.0.1"}) == ""
        (found,) = await list_closed(cluster, "web")
        assert (found["Node"], found["Severity"]) == ("w1", "info")
        assert "`ufw allow 8080/tcp`" in found["Do"]

        spec = service_spec("shop_web", 1, "web:1", EndpointSpec=publish(8081), Labels={STACK_LABEL: "shop"})
        await cluster.api("POST", "/swarm-agent/stacks/shop/deploy", {"Spec": {"Services": [spec]}})
        (service,) = (await cluster.api("GET", "/swarm-agent/stacks/shop"))["Services"]
        assert "`ufw allow 8081/tcp`" in "".join(service["Warnings"])

        cluster["m1"].firewall = Firewall("ufw")
        (found,) = await list_closed(cluster, "web")
        assert (found["Severity"], "on m1, w1, ufw" in found["What"]) == ("warning", True)
        for action in (OPEN, LIMITED, DENIED):
            cluster["m1"].firewall = cluster["w1"].firewall = Firewall(
                "ufw", (InputRule(action, "tcp", 8080, 8080),)
            )
            assert await list_closed(cluster, "web") == []

        cluster["w1"].firewall = Firewall("firewalld", zones=("public; reboot",))
        (found,) = await list_closed(cluster, "web")
        assert ("report is invalid" in found["What"], "reboot" in found["Do"]) == (True, False)

    with simulation(1) as sim:
        sim.run(story(sim.cluster))
