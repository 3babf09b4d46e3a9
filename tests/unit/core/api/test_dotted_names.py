"""Services, networks and volumes may have dots in their names, as under Compose."""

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
