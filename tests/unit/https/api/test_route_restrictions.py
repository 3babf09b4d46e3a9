"""Warnings about changes of passwords, allow lists and fronts that do not take effect."""

# ruff: noqa: F811 - fixtures
import pytest

from swarm_agent.core.objects.enums import NodeState
from swarm_agent.core.objects.stored.records import NodeStatus
from tests.unit.core.api.backend_double import NODE_ID, play, replace
from tests.unit.https.api.test_http_routes import label_node, labels
from tests.unit.https.api.test_route_labels import HASH, encode
from tests.unit.https.api.test_trusted_fronts import TARGET
from tests.unit.stacks.api.test_stack_rollback import deploy, roll_back
from tests.unit.stacks.api.test_stacks import shop  # noqa: F401

STALE = "proxy host host1 is"


async def deploy_user(s, user, **given):
    s.write("users", f"{user}:{HASH.decode()}")
    web = {"image": "web:1", "deploy": {"labels": labels(**given)}}
    return "\n".join(await deploy(s, {"web": web}, secrets={"users": {"file": "users"}}))


def set_status(home, **status):
    home.backend.put(replace(home.backend.store.nodes.get(NODE_ID), status=NodeStatus(**status)))


@pytest.mark.parametrize("status", [{"state": NodeState.DOWN}, {"state": NodeState.READY, "pause": 10**9}])
def test_change_names_the_proxy_host_that_misses_it(shop, status):
    async def story(s):
        await label_node(s.home, "true")
        assert STALE not in await deploy_user(s, "ann", auth="secret:users")
        set_status(s.home, **status)
        assert STALE in await deploy_user(s, "bob", auth="secret:users")
        for target, body in (
            ("/swarm-agent/secrets/shop_users/versions", {"Data": encode(b"cy:" + HASH)}),
            (TARGET, {"Headers": ["192.0.2.1"]}),
        ):
            assert STALE in (await s.home.ask("POST", target, body))[1]["Warnings"][0]
        assert STALE in await deploy_user(s, "cy", allow="::1")
        assert STALE not in await deploy_user(s, "dee")

    shop(story)


def test_proxy_protocol_from_a_host_of_the_swarm_is_reported(tmp_path):
    async def story(home):
        set_status(home, state=NodeState.READY, addr="10.0.0.2")
        for subnet, count in (("10.0.0.5", 0), ("fd00::/8", 0), ("10.0.0.0/24", 1)):
            _, response = await home.ask("POST", TARGET, {"ProxyProtocol": [subnet]})
            assert ["host1 is listed as a load balancer" in one for one in response["Warnings"]] == [
                True
            ] * count

    play(tmp_path, story)


def test_rollback_says_that_the_password_file_stays(shop):
    async def story(s):
        await deploy_user(s, "ann", auth="secret:users")
        await deploy_user(s, "bob", auth="secret:users")
        assert "keep using version 2 of secret shop_users" in "".join(await roll_back(s))
        await deploy_user(s, "bob", auth="secret:users", log="all")
        assert "keep using version" not in "".join(await roll_back(s))

    shop(story)
