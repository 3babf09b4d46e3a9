"""Findings of the doctor that are muted, by the API and ``swarmctl doctor``."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from swarm_agent.core.objects.enums import NodeState
from swarm_agent.core.objects.stored.records import NodeStatus
from swarm_agent.diagnostics.leader.doctor import Diagnosis
from swarm_agent.status.findings import finding
from tests.lib.optional import unwrap
from tests.unit.core.api.backend_double import House, a_node, play
from tests.unit.core.api.test_swarmctl_calls import swarmctl

HOUR = 3600 * 10**9
DOWN = finding("NODE_DOWN", "host2", "node", "the node is down")
SHORT = finding("SERVICE_SHORT", "", "service web", "web has 1 of 2 tasks running", service="web")


async def exit_code(home: House, capsys: pytest.CaptureFixture[str], *words: str) -> tuple[object, str]:
    with pytest.raises(SystemExit) as done:
        await swarmctl(home, capsys, *words)
    said = capsys.readouterr()
    return done.value.code, said.out + said.err


def test_by_swarmctl(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    async def story(home: House) -> None:
        home.backend.diagnosis = Diagnosis((DOWN, SHORT), {})
        said = await swarmctl(home, capsys, "doctor", "mute", "NODE_DOWN", "--node", "host2", "--for", "1d12h", "--because", "new disk")  # fmt: skip
        assert said == "NODE_DOWN  host2: muted until 2023-11-16T10:13:20Z: new disk\n"
        code, said = await exit_code(home, capsys, "doctor")
        assert (code, "NODE_DOWN" in said, "1 finding, 1 muted (--all shows them); " in said) == (
            3,
            False,
            True,
        )
        await swarmctl(home, capsys, "doctor", "mute", "SERVICE_SHORT", "--service", "web", "--for", "10m")
        said = await swarmctl(home, capsys, "doctor")
        assert said.startswith("no findings, 2 muted (--all shows them); "), "and it does not fail"
        said = await swarmctl(home, capsys, "doctor", "--all")
        assert "NODE_DOWN  host2: the node is down\n" in said
        assert "    muted until 2023-11-16T10:13:20Z: new disk\n" in said
        assert len((await swarmctl(home, capsys, "doctor", "muted")).splitlines()) == 2
        await swarmctl(home, capsys, "doctor", "unmute", "NODE_DOWN", "--node", "host2")
        said = await swarmctl(home, capsys, "doctor", "muted")
        assert said == "SERVICE_SHORT  service web: muted until 2023-11-14T22:23:20Z\n"
        code, said = await exit_code(home, capsys, "doctor", "--all", "muted")
        assert (code, "do not go with swarmctl doctor muted" in said) == (2, True)

    play(tmp_path, story)


@pytest.mark.parametrize(
    ("change", "status", "said"),
    [
        ({"Node": "host3"}, 404, "no finding matches NODE_DOWN on node host3"),
        ({"Code": "NODE_UP"}, 404, "no finding matches NODE_UP"),
        ({"Code": None}, 400, "Code is required"),
        ({"For": 0}, 400, "one second and 366 days"),
        ({"For": 367 * 24 * HOUR}, 400, "one second and 366 days"),
        ({"Because": "x" * 1001}, 400, "Because has 1001 characters"),
    ],
)
def test_what_cannot_be_muted(tmp_path: Path, change: dict[str, Any], status: int, said: str) -> None:
    async def story(home: House) -> None:
        home.backend.diagnosis = Diagnosis((DOWN,), {})
        refusal = await home.refusal(
            "POST", "/swarm-agent/mutes", {"Code": "NODE_DOWN", "For": HOUR, **change}
        )
        assert (refusal[0], said in refusal[1]) == (status, True), refusal
        refusal = await home.refusal("DELETE", "/swarm-agent/mutes/NODE_DOWN")
        assert (refusal[0], "NODE_DOWN is not muted" in refusal[1]) == (404, True), refusal

    play(tmp_path, story)


def test_a_mute_whose_time_is_over_is_forgotten_with_the_next_change(tmp_path: Path) -> None:
    async def story(home: House) -> None:
        home.backend.diagnosis = Diagnosis((DOWN, SHORT), {})
        now = home.backend.now()
        await home.ask("POST", "/swarm-agent/mutes", {"Code": "NODE_DOWN", "For": HOUR})
        home.backend.now = lambda: now + 2 * HOUR  # type: ignore[method-assign]
        assert await home.get("/swarm-agent/mutes") == []
        assert len((await home.get("/swarm-agent/doctor"))["Findings"]) == 2
        await home.ask("POST", "/swarm-agent/mutes", {"Code": "SERVICE_SHORT", "For": HOUR})
        assert set(unwrap(home.backend.store.cluster).mutes) == {"SERVICE_SHORT service web"}

    play(tmp_path, story)


def test_the_dashboard_leaves_it_out(tmp_path: Path) -> None:
    async def story(home: House) -> None:
        home.backend.put(a_node("b" * 25, "host2", status=NodeStatus(state=NodeState.DOWN)))
        home.backend.diagnosis = Diagnosis((DOWN,), {})

        async def troubles() -> list[str]:
            return [one["Code"] for one in (await home.get("/swarm-agent/overview"))["Troubles"]]

        assert await troubles() == ["NODE_DOWN"]
        await home.ask("POST", "/swarm-agent/mutes", {"Code": "NODE_DOWN", "For": HOUR})
        assert await troubles() == []

    play(tmp_path, story)
