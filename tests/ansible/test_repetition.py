"""swarmctl and the modules repeat a write whose response was lost, and only where that is harmless."""

import asyncio
import base64
import http.client

import pytest
from ansible_collections.swarm.cluster.plugins.module_utils import _client
from ansible_collections.swarm.cluster.plugins.module_utils._shared.client import repetition as _repetition

from swarm_agent.cli import client
from swarm_agent.core.api import write_keys
from swarm_agent.core.api.routing import Where
from swarm_agent.shared.client import repetition
from swarm_agent.wiring.api import ROUTES
from tests.unit.core.api.backend_double import play

SECRET = {"Name": "key", "Data": base64.b64encode(b"one").decode()}
LOST_LEADER = (503, "outcome_unknown")
NO_LEADER = (500, "no_leader")


def lose_responses(monkeypatch, count):
    """Drop the first responses to writes, after the agent has sent them. Returns the list of all writes."""
    get_response, writes = http.client.HTTPConnection.getresponse, []

    def drop(connection):
        response = get_response(connection)
        if connection._method != "GET":
            writes.append(response.status)
            if len(writes) <= count:
                response.close()
                raise ConnectionResetError
        return response

    monkeypatch.setattr(http.client.HTTPConnection, "getresponse", drop)
    return writes


def remove_with_swarmctl(path):
    """Return whether the command has succeeded, and whether it has reported an unknown outcome."""
    try:
        client.call(path, "DELETE", "/secrets/key")
    except client.Failed as err:
        return False, err.code == 4 and repetition.OUTCOME_UNKNOWN in str(err)
    return True, False


def remove_with_module(path):
    try:
        _client.Client(path).change("DELETE", "/secrets/key")
    except _client.ApiError as err:
        return False, repetition.OUTCOME_UNKNOWN in str(err)
    return True, False


@pytest.fixture
def clock(monkeypatch):
    """Only pauses take time."""
    now = [0.0]

    class Clock:
        time = monotonic = staticmethod(lambda: now[0])
        sleep = staticmethod(lambda seconds: now.__setitem__(0, now[0] + seconds))

    monkeypatch.setattr(repetition, "time", Clock)
    monkeypatch.setattr(_repetition, "time", Clock)
    return Clock


@pytest.mark.usefixtures("clock")
@pytest.mark.parametrize("remove", [remove_with_swarmctl, remove_with_module])
@pytest.mark.parametrize(
    ("losses", "result", "attempts"),
    [(2, (True, False), 3), (99, (False, True), 11)],
    ids=["recovers", "deadline"],
)
def test_lost_response(tmp_path, monkeypatch, remove, losses, result, attempts):
    async def story(home):
        await home.ask("POST", "/secrets/create", SECRET)
        writes = lose_responses(monkeypatch, losses)
        assert await asyncio.to_thread(remove, home.path) == result
        assert (writes, len(home.backend.store.secrets)) == ([204] * attempts, 0)

    play(tmp_path, story)


@pytest.mark.usefixtures("clock")
@pytest.mark.parametrize(
    ("responses", "repeats", "is_in_doubt"),
    [
        ([NO_LEADER], 0, False),
        ([(503, "")], 0, False),
        ([LOST_LEADER, NO_LEADER, (200, "")], 2, False),
        ([LOST_LEADER, (404, "")], 1, False),
        ([LOST_LEADER, (401, "")], 1, True),
        ([LOST_LEADER, (410, "key_expired")], 1, True),
        ([(502, "")], 1, True),
    ],
)
def test_only_the_leader_ends_a_doubt(responses, repeats, is_in_doubt):
    attempts = repetition.Repetition(may_repeat=True)
    waits = [attempts.wait_after_response(*response) for response in responses]
    assert (sum(waits), attempts.is_in_doubt) == (repeats, is_in_doubt)


def test_old_index_is_read_again(clock):
    source = repetition.KeySource()
    source.note_success("7")
    assert (source.needs_read, source.make_headers()[write_keys.KEY_HEADER][:2]) == (False, "7.")
    clock.sleep(repetition.FRESH_S + 1)
    assert source.needs_read


def test_keys_go_to_the_routes_of_the_leader():
    """Any other route would ignore a key, so a repetition would apply its request twice."""
    passed_on = {
        "/networks/create",
        "/networks/{id}",
        "/swarm-agent/identities/{id}/certificates",
        *(f"/swarm-agent/declare/{kind}" for kind in ("service", "secret", "config", "network")),
    }
    for route in (one for one in ROUTES if one.method not in ("GET", "HEAD")):
        is_at_leader = route.where in (Where.LEADER, Where.DRY_RUN) or route.path in passed_on
        target = route.path.format(id="x", exec="y", path="services/create") + "?a=b"
        assert repetition.takes_key(route.method, target) == is_at_leader, route.path
    outer = "/swarm-agent/drafts/run"
    assert repetition.takes_key("POST", f"{outer}/swarm-agent/drafts/lists")
    assert not repetition.takes_key("POST", f"{outer}/swarm-agent/drafts/lists/swarm-agent/compose")
