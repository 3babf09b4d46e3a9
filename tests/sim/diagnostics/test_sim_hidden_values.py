"""A password in a service's spec appears in no report, page, message or log line of a cluster."""

import asyncio
import logging

import h11

from swarm_agent.core.http.server import Request
from swarm_agent.wiring.api import ROUTES
from tests.lib import fake_engine
from tests.lib.sim_host import _serve
from tests.lib.sim_receivers import SimReceivers
from tests.sim.diagnostics.test_sim_findings import play

PASSWORD = "pw-7f3a91c2"
# Streams, the engine's own data, and what needs a child process or has no data of the swarm.
SKIPPED = ("/events", "/lines", "/blobs/", "/engine/", "/exec/", "/runs/", "/what-if", "/openapi.json")
SHARE = {"type": "cifs", "device": "//nas/share", "o": f"username=shop,password={PASSWORD}"}
TEMPLATE = {
    "ContainerSpec": {
        "Env": [f"DB_PASSWORD={PASSWORD}"],
        "Args": ["--password", PASSWORD],
        "Healthcheck": {"Test": ["CMD", "check", PASSWORD]},
        "Mounts": [
            {
                "Type": "volume",
                "Source": "share",
                "Target": "/share",
                "VolumeOptions": {"DriverConfig": {"Name": "local", "Options": SHARE}},
            }
        ],
    },
    "LogDriver": {"Name": "json-file", "Options": {"token": PASSWORD}},
}


async def read_reports(cluster, *ids):
    """Return the responses of all our own GET routes, by path. Docker's routes return specs."""
    host, found = cluster["m1"], {}
    paths = {one.path for one in ROUTES if one.method == "GET" and one.path.startswith("/swarm-agent/")}
    for path in sorted({path.replace("{id}", id_) for path in paths for id_ in ids}):
        if not any(part in path for part in SKIPPED):
            head = h11.Request(method="GET", target=path, headers=[("Host", "swarm")])
            _, body = await host.process.run(_serve(host.daemon, Request(head, None, b"")))
            found[path] = body.decode()
    return found


def test_password_of_a_failing_service_appears_nowhere(monkeypatch, caplog):
    caplog.set_level(logging.DEBUG)

    start = fake_engine.FakeEngine._start

    async def refuse(self, container):
        if not container.task_id:  # the probe of the engine
            return await start(self, container)
        return fake_engine._message(500, f"failed to mount local volume: data: {SHARE['o']}: access denied")

    async def run_inline(function, *args, **kwargs):
        return function(*args, **kwargs)

    monkeypatch.setattr(fake_engine.FakeEngine, "_start", refuse)
    monkeypatch.setattr(asyncio, "to_thread", run_inline)  # for the dashboard: virtual time has no threads

    async def story(cluster):
        await cluster.start(1, 0)
        receivers = SimReceivers(cluster)
        await receivers.add("ops")
        labels = {"swarm-agent.pre-start": f"migrate {PASSWORD}"}
        await cluster.create("web")
        template = {**TEMPLATE, "ContainerSpec": {**TEMPLATE["ContainerSpec"], "Image": "web:1"}}
        await cluster.update("web", lambda spec: spec.update(TaskTemplate=template))
        await cluster.api(
            "POST", "/services/create", {"Name": "db", "Labels": labels, "TaskTemplate": template}
        )
        await asyncio.sleep(120)
        found = await read_reports(cluster, "web", "db", cluster.tasks("web")[0].id)
        found["notifications"] = "".join(one.title + one.body for one in receivers.messages["ops"])
        found["log"] = caplog.text
        for name in (
            "/swarm-agent/services/web/why",
            "/swarm-agent/dashboard/services/web",
            "notifications",
            "log",
        ):
            assert "access denied" in found[name], name
        assert "ContainerSpec.Env" in found["/swarm-agent/audit"]
        leaks = {name: text[: text.index(PASSWORD)][-80:] for name, text in found.items() if PASSWORD in text}
        assert not leaks, leaks

    play(story)
