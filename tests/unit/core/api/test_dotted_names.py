"""Services, networks and volumes may have dots in their names, as under Compose."""

import pytest

from swarm_agent.core.objects import features
from tests.unit.core.api.backend_double import replace
from tests.unit.stacks.api import test_stacks

shop = test_stacks.shop

FILE = """
services:
  wazuh.manager: {image: "registry.test/db:1", networks: [meet.jitsi], volumes: ["etc.d:/etc/d"]}
  wazuh.dashboard:
    image: "registry.test/web:1"
    networks: [meet.jitsi]
    depends_on: [wazuh.manager]
    deploy: {labels: {swarm-agent.placement.affinity: service==~wazuh.manager}}
networks: {meet.jitsi: }
volumes: {etc.d: }
"""
SERVICE = {"Name": "app.web", "TaskTemplate": {"ContainerSpec": {"Image": "registry.test/web:1"}}}


def test_stack_with_dotted_names_is_deployed(shop):
    async def story(s):
        s.write("compose.yaml", FILE)
        await s.deploy()
        assert (await s.home.get("/services/shop_wazuh.manager"))["Spec"]["Name"] == "shop_wazuh.manager"
        assert (await s.home.get("/networks/shop_meet.jitsi?scope=swarm"))["Name"] == "shop_meet.jitsi"
        assert await s.ctl("diff", "shop") == "shop is as it was deployed\n"

    shop(story)


@pytest.mark.parametrize(
    ("path", "body"),
    [("/services/create", SERVICE), ("/networks/create", {"Name": "meet.jitsi", "Driver": "overlay"})],
)
def test_dot_needs_feature_level_11(shop, path, body):
    async def story(s):
        s.home.backend.put(replace(s.home.backend.store.cluster, feature_level=features.LEVEL_10))
        assert (
            "a name with a dot needs feature level 11" in (await s.home.ask("POST", path, body))[1]["message"]
        )

    shop(story)


def test_refused_service_names_the_variable_that_holds_the_level(shop):
    async def story(s):
        s.home.backend.put(replace(s.home.backend.store.cluster, feature_level=features.LEVEL_10))
        _, response = await s.home.ask("POST", "/services/create", SERVICE)
        assert "if swarm_agent_feature_level is set, remove it" in response["message"]

    shop(story)
