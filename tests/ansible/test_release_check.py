"""swarmctl and the modules refuse an agent or a swarm that is too old, before any change."""

import asyncio

import pytest
from ansible_collections.swarm.cluster.plugins.module_utils._shared.client import release_check

from swarm_agent import cli
from swarm_agent.core.api.api_socket import listening_at
from swarm_agent.core.api.router import HEADERS
from swarm_agent.core.http.server import HttpServer, json_response
from swarm_agent.core.objects import features
from tests.lib.ansible_modules import run_module

UPGRADE = "run the playbook swarm.cluster.upgrade"
RETRY = "POST /swarm-agent/services/web/retry"


def describe_manager(level):
    swarm = {"ControlAvailable": True, "LocalNodeState": "active", "FeatureLevel": level}
    return {"GET /info": {"Swarm": swarm}, "GET /swarm": {}, "GET /nodes": [], RETRY: {"Retried": 1}}


def describe_blank_host(version):
    document = {"GET /swarm-agent/openapi.json": {"info": {"version": version}}} if version else {}
    return {"GET /info": {"Swarm": {"LocalNodeState": "inactive"}}, **document}


@pytest.fixture
def run(tmp_path, capsys):
    """Run a command line or a module against these responses. Return its error, and the requests."""
    path = str(tmp_path / "socket")

    def call(command, options):
        if command.startswith("swarm_"):
            return run_module(capsys, path, command, **options).get("msg", "")
        try:
            cli.main(["--socket", path, *command.split()])
        except SystemExit:
            return capsys.readouterr().err
        return ""

    async def serve(responses, command, headers=(), **options):
        requests = []

        async def respond(request):
            requests.append(line := f"{request.method} {request.path}")
            found = responses.get(line, {"message": "page not found"})
            return json_response(found, 200 if line in responses else 404)

        server = HttpServer(respond, headers=headers)
        server.listen(listening_at(path))
        try:
            return await asyncio.to_thread(call, command, options), requests
        finally:
            await server.stop()

    return lambda *given, **options: asyncio.run(serve(*given, **options))


def test_clients_accept_the_previous_level():
    assert release_check.PREVIOUS == features.PREVIOUS
    assert release_check.is_accepted(dict(HEADERS)[release_check.HEADER])


@pytest.mark.parametrize(
    ("responses", "command", "options"),
    [
        (describe_manager(13), "retry web", {}),
        (describe_manager(13), "volume ls", {}),
        (describe_manager(13), "swarm_service", {"name": "web", "image": "web:1"}),
        (describe_manager(1), "swarm_volume_backup", {"name": "data"}),
        (describe_blank_host("0.11.0"), "log-level debug", {}),
        (describe_blank_host("0.9.0"), "swarm_member", {}),
        (describe_blank_host(""), "log-level debug", {}),
        (describe_blank_host(""), "swarm_member", {}),
    ],
)
def test_old_agent_is_refused_before_any_change(run, responses, command, options):
    error, requests = run(responses, command, **options)
    assert UPGRADE in error
    assert all(line.startswith("GET ") for line in requests)


def test_module_refuses_a_manager_of_docker_swarm(run):
    responses = {"GET /info": {"Swarm": {"ControlAvailable": True, "LocalNodeState": "active"}}}
    assert "belongs to Docker's own Swarm mode" in run(responses, "swarm_secret_info")[0]


def test_restore_is_not_sent_to_an_old_agent(run, tmp_path):
    for name in ("backup", "key"):
        (tmp_path / name).write_text("x" * 64)
    error, requests = run(
        describe_blank_host("0.11.0"), f"restore {tmp_path}/backup --key-file {tmp_path}/key"
    )
    assert UPGRADE in error
    assert all(line.startswith("GET ") for line in requests)


def test_previous_release_is_accepted_also_without_its_engine(run):
    responses = describe_manager(features.PREVIOUS)
    assert run(responses, "retry web") == ("", ["GET /swarm", "GET /info", RETRY])
    responses |= describe_blank_host("0.13.0")
    del responses["GET /info"]
    assert run(responses, "retry web")[0] == ""


def test_header_spares_the_request_for_the_level(run):
    responses = {"GET /swarm-agent/logins": [], **describe_manager(features.CURRENT)}
    assert run(responses, "registry ls", HEADERS) == ("", ["GET /swarm-agent/logins"])
    assert run(responses, "retry web", HEADERS) == ("", ["GET /swarm", RETRY])


@pytest.mark.parametrize("command", ["versions", "swarm_volume_backup"])
def test_what_precedes_an_upgrade_reaches_the_first_release(run, command):
    assert run(describe_manager(1), command)[0] == ""


@pytest.mark.parametrize("kind", ["service", "secret", "config", "network"])
@pytest.mark.parametrize("check", [False, True])
def test_module_that_only_asks_refuses_the_previous_release(run, kind, check):
    header = ((release_check.HEADER, str(features.PREVIOUS - 1)),)
    error, _requests = run(
        describe_manager(features.PREVIOUS), f"swarm_{kind}", header, name="a", check=check
    )
    assert UPGRADE in error


@pytest.mark.parametrize(
    ("states", "is_refused"), [(["down"], False), (["ready", "ready"], False), (["ready"], True)]
)
def test_previous_release_removes_any_host_but_the_last_working_proxy(run, states, is_refused):
    spec = {"Labels": {"swarm-agent.proxy": "true"}}
    nodes = [{"ID": f"n{index}", "Spec": spec, "Status": {"State": one}} for index, one in enumerate(states)]
    error, _requests = run({"GET /nodes": nodes}, "swarm_maintenance", step="check_proxies", nodes=["n0"])
    assert (bool(error), UPGRADE in error) == (is_refused, is_refused)
