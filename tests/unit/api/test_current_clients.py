"""What the docker CLI 29, Traefik and Prometheus send and read."""

from __future__ import annotations

from swarm_agent.objects.diff import service_diff
from tests.unit.api.backend_double import play

WEB = {"Name": "web", "TaskTemplate": {"ContainerSpec": {"Image": "web:1"}}}


async def send_back(house, query="", **changes):
    shown = await house.get("/services/web")
    path = f"/services/web/update?version={shown['Version']['Index']}{query}"
    status, response = await house.ask("POST", path, shown["Spec"] | changes)
    assert status == 200, response
    house.backend.settle()


def test_rollback_none_is_an_ordinary_update(tmp_path):
    async def scenario(house):
        await house.ask("POST", "/services/create", WEB)
        await send_back(house, "&rollback=none", Labels={"a": "b"})
        assert (await house.get("/services/web"))["Spec"]["Labels"] == {"a": "b"}

    play(tmp_path, scenario)


def test_enum_defaults_are_shown_and_change_nothing_when_sent_back(tmp_path):
    async def scenario(house):
        sent = WEB | {"EndpointSpec": {"Ports": [{"TargetPort": 80}]}, "UpdateConfig": {"Parallelism": 2}}
        await house.ask("POST", "/services/create", sent)
        house.backend.settle()
        (before,) = house.backend.store.services.all()
        (listed,) = await house.get("/services")
        assert listed["Spec"]["EndpointSpec"] == {
            "Mode": "vip",
            "Ports": [{"Protocol": "tcp", "TargetPort": 80, "PublishMode": "ingress"}],
        }
        assert listed["Spec"]["UpdateConfig"]["Order"] == "stop-first"
        assert listed["Spec"]["UpdateConfig"]["FailureAction"] == "pause"
        await send_back(house)
        (after,) = house.backend.store.services.all()
        assert before.endpoint.ports
        assert (after.revision_id, after.endpoint) == (before.revision_id, before.endpoint)
        assert service_diff(before.spec, after.spec) == ()

    play(tmp_path, scenario)


def test_relayed_requests_keep_the_clients_version(tmp_path):
    async def scenario(house):
        house.engine.version = "1.51"
        requests = ["GET /v1.43/info", "GET /v1.44/networks", "POST /v1.48/networks/create"]
        for request in requests:
            await house.ask(*request.split())
        assert house.engine.asked() == requests

    play(tmp_path, scenario)
