"""A confirmation whose response is lost is sent again, and takes effect once."""

import asyncio
import http.client
import re
from urllib.parse import urlencode

import pytest

from swarm_agent.cli.dashboard import DO, PAGES
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.errors import NoLeader, Unavailable
from swarm_agent.diagnostics.api.dashboard import dashboard_actions
from swarm_agent.shared.client import repetition
from tests.unit.core.api.backend_double import play
from tests.unit.core.api.test_swarmctl_calls import create, image, update, with_nodes
from tests.unit.diagnostics.dashboard.test_dashboard import door_to, enter, get
from tests.unit.diagnostics.dashboard.test_dashboard_actions import planned, send

UNKNOWN = Unavailable("the leader is gone").with_cause(Cause.OUTCOME_UNKNOWN)
PREVIEW = f"{PAGES}/plan?do=rollback&service=web"


@pytest.fixture(autouse=True)
def no_pauses(monkeypatch):
    monkeypatch.setattr(repetition, "FIRST_PAUSE_S", 0)


async def plan_rollback(home):
    with_nodes(home)
    await create(home)
    await update(home, image("web:2"))
    return (await planned(home, do="rollback", service="web"))[1]


async def fetch_image(home):
    return (await home.get("/services/web"))["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"]


def post(door, form):
    connection = http.client.HTTPConnection("127.0.0.1", door.server_port, timeout=20)
    headers = {"Host": door.host, "Origin": f"http://{door.host}", "Cookie": enter(door)}
    connection.request("POST", DO, urlencode(form), headers)
    response = connection.getresponse()
    text = response.read().decode()
    connection.close()
    return response.status, text


def lose_responses(monkeypatch, *faults):
    """Apply each attempt, and then fail as the next fault. None cuts the connection. Return the attempts."""
    ask_leader, attempts = dashboard_actions.ask_leader, []

    async def ask(backend, request, *more, **options):
        response = await ask_leader(backend, request, *more, **options)
        attempts.append(response)
        for fault in faults[len(attempts) - 1 :][:1]:
            if fault is not None:
                raise fault
            request.connection.writer.transport.abort()
        return response

    monkeypatch.setattr(dashboard_actions, "ask_leader", ask)
    return attempts


@pytest.mark.parametrize("faults", [(None,), (UNKNOWN, NoLeader())])
def test_proxy_asks_again_until_it_has_the_result(tmp_path, monkeypatch, faults):
    attempts = lose_responses(monkeypatch, *faults)

    async def scenario(home):
        form = await plan_rollback(home)
        with door_to(home) as door:
            status, _ = await asyncio.to_thread(post, door, form)
        assert (status, len(attempts), await fetch_image(home)) == (303, len(faults) + 1, "web:1")

    play(tmp_path, scenario)


@pytest.mark.parametrize(("fault", "expected"), [(None, 502), (UNKNOWN, 503)])
@pytest.mark.parametrize("has_key", [True, False])
def test_unknown_outcome_advises_a_reload_only_with_a_key(tmp_path, monkeypatch, fault, expected, has_key):
    attempts = lose_responses(monkeypatch, fault)
    monkeypatch.setattr(repetition, "REPEAT_S", 0 if has_key else 60)

    async def scenario(home):
        form = await plan_rollback(home)
        if not has_key:
            del form["key"]
        with door_to(home) as door:
            status, text = await asyncio.to_thread(post, door, form)
        assert (status, len(attempts), "Reload" in text) == (expected, 1, has_key)
        status, text, _ = await asyncio.to_thread(send, home, "POST", DO, **form)
        assert (status == 303, "Nothing was changed" in text) == (has_key, False)
        assert await fetch_image(home) == "web:1"

    play(tmp_path, scenario)


def test_preview_keeps_its_key_until_that_is_used_or_expired(tmp_path):
    async def scenario(home):
        await plan_rollback(home)
        with door_to(home) as door:
            cookie = await asyncio.to_thread(enter, door)

            async def visit(path):
                status, text, headers = await asyncio.to_thread(
                    get, door, path, Cookie=cookie, Accept="text/html"
                )
                return status, dict(re.findall(r'"hidden" name="(\w+)" value="([^"]*)"', text)), headers

            address = (await visit(PREVIEW))[2]["Location"]
            _, early, _ = await visit(address)
            await update(home, image("web:3"))
            _, late, _ = await visit(address)
            assert (early["key"], early["version"] == late["version"]) == (late["key"], False)
            for form, expected in ((early, 409), (late, 303), (early, 200)):
                assert (await asyncio.to_thread(send, home, "POST", DO, **form))[0] == expected
            assert (await visit(address))[:2] == (200, {})
            assert await fetch_image(home) == "web:2"
            status, _, headers = await visit(f"{PREVIEW}&key=999999.{'x' * 16}")
            assert (status, "999999" in headers["Location"]) == (303, False)

    play(tmp_path, scenario)
