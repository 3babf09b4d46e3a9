"""A service's access log is read from all proxy hosts."""

import asyncio
import json

from swarm_agent.core.manager.log_reading import LogQuery
from swarm_agent.https.node.part import NodeRoutes
from tests.sim.https.test_sim_route_readiness import create, play


def test_follower_gets_new_hosts_and_resumes_after_a_reported_gap():
    async def story(c):
        await create(c)
        service, seen = c.service("web").id, []

        def log(name, path, owner=service):
            access_log = c[name].daemon.member.parts.get(NodeRoutes).proxy.access_log
            access_log.connected.set()
            access_log._add(f"{c[name].now() // 1000} {owner} SC 503 ::1 <NOSRV> 0 9 61 GET {path}".encode())

        async def follow():
            query = LogQuery(service, follow=True, engine={"follow": "1"}, access_log=True)
            async for batch in c["m1"].daemon.logs(query):
                seen.extend(one.text.decode() if one.gap else json.loads(one.text)["Path"] for one in batch)

        async def wait_for(text):
            await c.until(text, lambda: "" if seen and text in seen[-1] else str(seen), 120)

        log("m1", "/foreign", "other")
        log("m1", "/1")
        follower = c["m1"].process.spawn(follow())
        await wait_for("/1")
        await c.set_node("w1", Labels={"swarm-agent.proxy": "true"})
        await wait_for("delayed from node w1, retrying: its proxy is not running")
        log("w1", "/2")
        await wait_for("/2")
        c.isolate("w1")
        await wait_for("delayed from node w1")
        log("w1", "/3")
        c.heal()
        await wait_for("/3")
        assert [text for text in seen if text.startswith("/")] == ["/1", "/2", "/3"]
        await c.remove("web")
        await asyncio.wait_for(follower, 30)

    play(story, workers=1)
