"""A dry run answers as the call itself would, with its refusals and warnings, and changes nothing."""

from __future__ import annotations

import base64
from pathlib import Path
from typing import Any

import pytest

from swarm_agent.core.api.routing import Where
from swarm_agent.core.objects.commands import DryRun
from swarm_agent.core.rpc.messages import CommandReply
from swarm_agent.core.store import Store
from swarm_agent.wiring.api import ROUTES
from tests.unit.core.api.backend_double import NODE_ID, House, play

WEB: dict[str, Any] = {
    "Name": "web",
    "TaskTemplate": {"ContainerSpec": {"Image": "web:1"}},
    "Mode": {"Replicated": {"Replicas": 1}},
}
KEY = {"Name": "key", "Data": base64.b64encode(b"one").decode()}
NET = {"Name": "net", "Driver": "overlay"}
TINY = {**WEB, "TaskTemplate": {**WEB["TaskTemplate"], "Resources": {"Limits": {"MemoryBytes": 5 << 20}}}}


def rows(store: Store) -> list[Any]:
    return [row for table in store.tables.values() for row in table.all()]


@pytest.mark.parametrize(
    ("method", "path", "body"),
    [
        ("POST", "/services/create", {**WEB, "Name": "other"}),
        ("POST", "/services/create", {**TINY, "Name": "other"}),
        ("POST", "/services/create", WEB),  # the name is taken
        ("POST", "/services/create", {**WEB, "Name": "other", "Mode": {"Replicated": {"Replicas": -1}}}),
        ("POST", "/services/web/update?version={web}", TINY),
        ("POST", "/services/web/update?version=1", WEB),
        ("DELETE", "/services/web", None),
        ("DELETE", "/services/nobody", None),
        ("POST", "/secrets/create", {**KEY, "Name": "other"}),
        ("POST", "/secrets/create", KEY),
        ("POST", "/swarm-agent/secrets/key/versions", {"Data": KEY["Data"]}),
        ("POST", "/swarm-agent/trusted-fronts", {"Headers": ["192.0.2.7"]}),
        ("DELETE", "/secrets/key", None),
        ("POST", "/networks/create", {**NET, "Name": "other"}),
        ("POST", "/networks/create", NET),
        ("DELETE", "/networks/net", None),
        ("DELETE", f"/nodes/{NODE_ID}", None),
        ("DELETE", "/swarm-agent/stacks/nobody", None),
    ],
)
def test_it_answers_like_the_call_itself(tmp_path: Path, method: str, path: str, body: Any) -> None:
    async def story(home: House) -> None:
        home.backend.controllers  # noqa: B018 - the leader's
        for where, spec in (("/services", WEB), ("/secrets", KEY), ("/networks", NET)):
            assert (await home.ask("POST", f"{where}/create", spec))[0] == 201
        version = (await home.get("/services/web"))["Version"]["Index"]
        target = path.format(web=version)
        before = rows(home.backend.store)
        status, answer = await home.ask(method, f"/v1.41/swarm-agent/dry-run{target}", body)
        assert rows(home.backend.store) == before
        real_status, real = await home.ask(method, f"/v1.41{target}", body)
        ids = {"ID", "Id"}  # new ones
        if isinstance(answer, dict):
            answer = {k: v for k, v in answer.items() if k not in ids}
            real = {k: v for k, v in real.items() if k not in ids}
        assert (status, answer) == (real_status, real)

    play(tmp_path, story)


def test_the_leader_is_asked_for_a_dry_run(tmp_path: Path) -> None:
    async def story(home: House) -> None:
        async def leader(command: Any) -> CommandReply:
            asked.append(command)
            return CommandReply(201, (), b"")

        asked: list[Any] = []
        home.backend.is_leader, home.backend.leader = False, leader
        assert (await home.ask("POST", "/swarm-agent/dry-run/secrets/create", KEY))[0] == 201
        assert [type(command) for command in asked] == [DryRun]

    play(tmp_path, story)


def test_networks_of_the_engine_have_none(tmp_path: Path) -> None:
    async def story(home: House) -> None:
        bodies: tuple[Any, ...] = ({"Name": "x", "Driver": "bridge"}, {"Name": "x"}, [])
        for body in bodies:
            status, said = await home.refusal("POST", "/swarm-agent/dry-run/networks/create", body)
            assert (status, "only networks of the swarm" in said) == (400, True)
        assert home.engine.calls == []

    play(tmp_path, story)


def test_every_change_has_one() -> None:
    """Apart from those that have a plan, or do not change what is declared."""
    dry = {r.pattern.pattern.removeprefix("/swarm-agent/dry-run") for r in ROUTES if r.where is Where.DRY_RUN}
    left = {
        r.pattern.pattern.replace("(?P<wanted>[^/]+)", "x")
        for r in ROUTES
        if r.where is Where.LEADER and r.method != "GET" and r.pattern.pattern not in dry
    }
    assert left == {
        "/swarm-agent/plan",
        "/swarm-agent/drafts/x",
        "/swarm-agent/drafts/x/(?P<path>.+)",
        "/swarm-agent/volumes/x/restore-plan",
        "/swarm-agent/port-probes",
        "/swarm-agent/rebalance",
        "/swarm-agent/departures",  # takes plan=1
        "/swarm-agent/state-backup",
        "/swarm-agent/restored-data/give-up",
        "/swarm-agent/services/x/pause",
        "/swarm-agent/services/x/retry",
        "/swarm-agent/services/x/recover",  # takes plan=1
        "/swarm-agent/services/x/abandon",
        "/swarm-agent/services/x/runs",
        "/swarm-agent/runs/x/renew",
        "/swarm-agent/runs/x/start",
        "/swarm-agent/stacks/x/plan",
        "/swarm-agent/stacks/x/deploy",
        "/swarm-agent/identities/x/revoke",
        "/swarm-agent/stacks/x/rollback",
        "/swarm-agent/logins/x",
        "/swarm-agent/images/x",
        "/swarm-agent/volumes/x/use",
        "/swarm-agent/volumes/x/accept",
        # these take DryRun in their body
        "/swarm-agent/services/control",
        "/swarm-agent/stacks/x/move",
        "/swarm-agent/stacks/x/restore",
        *(f"/swarm-agent/volumes/x/{verb}" for verb in ("move", "failover", "backup", "restore")),
        *(f"/swarm-agent/volumes/x/{verb}" for verb in ("prune", "remove", "cancel", "rekey", "verify")),
        "/swarm-agent/certificates/x/renew",
        "/swarm-agent/notifications/test",
        "/swarm-agent/notifications/silences",
        "/swarm-agent/mutes",
        "/swarm-agent/mutes/x",
    }


@pytest.mark.parametrize(
    "path",
    [
        *(f"volumes/data/{verb}" for verb in ("restore", "remove", "prune", "failover", "move", "use")),
        "stacks/shop/restore",
        "departures",
        "mutes",
    ],
)
def test_misspelt_field_is_refused(tmp_path, path):
    async def story(home):
        status, message = await home.refusal("POST", f"/swarm-agent/{path}", {"Dry_Run": True})
        assert (status, "unknown field 'Dry_Run'" in message) == (400, True)

    play(tmp_path, story)
