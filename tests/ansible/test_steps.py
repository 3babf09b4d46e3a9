"""What a person sees while a playbook waits for nodes, services and stacks."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any

import pytest
from ansible_collections.swarm.cluster.plugins.plugin_utils.stepwise import in_steps

from tests.ansible.in_process import Modules
from tests.unit.core.api.backend_double import House, play
from tests.unit.core.api.test_swarmctl_calls import create, with_nodes


def steps(
    results: list[dict[str, Any]], timeout: int, **more: bool
) -> tuple[dict[str, Any], list[int], list[str]]:
    """The result, how long each run might wait, and what was said. Each run waits as long as it may."""
    now, given, said = [0.0], list[int](), list[str]()

    def run(seconds: int, before: dict[str, Any] | None) -> dict[str, Any]:
        assert (before is None) == (not given)
        now[0] += seconds
        given.append(seconds)
        return results.pop(0)

    return in_steps(run, timeout, said.append, lambda: now[0], **more), given, said


def test_each_change_is_said_once() -> None:
    left = [
        {"failed": True, "changed": n == 0, "changes": [], "awaited": what} for n, what in enumerate("aab")
    ]
    done, given, said = steps([*left, {"changed": False, "changes": [], "node": {}}], 600)
    assert done == {"changed": True, "changes": [], "node": {}}
    assert (given, said) == ([10, 10, 10, 10], ["a", "b"])


def test_the_time_is_that_of_all_steps() -> None:
    done, given, said = steps([{"failed": True, "awaited": "a"} for _ in range(3)], 25)
    assert (done["failed"], given, said) == (True, [10, 10, 5], ["a"])


@pytest.mark.parametrize(("extends", "expected"), [(True, [10, 10, 10, 10, 5]), (False, [10, 5])])
def test_only_the_default_timeout_waits_for_an_upgrade_of_data(extends: bool, expected: list[int]) -> None:
    results = [{"awaited": "a", "resume": {"upgrading": number < 3}} for number in range(5)]
    assert steps(results, 15, extends=extends)[1] == expected


def test_a_service_is_changed_once_and_awaited_in_steps(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    async def story(home: House) -> None:
        modules = Modules(home, capsys)
        with_nodes(home)
        await create(home)
        options: dict[str, Any] = {
            "name": "web", "image": "web:1", "replicas": 5, "resolve_image": "never",
            "update_config": {"monitor": "1us"},
        }  # fmt: skip
        done = await modules.run("swarm_service", wait_timeout=0, **options)
        assert (done["failed"], done["changed"]) == (True, True)
        assert done["awaited"].startswith("service web has converged: 3 ")
        await asyncio.to_thread(home.backend.settle)
        later = home.backend.now() + 10 * 10**9  # the new tasks have run for the shortest monitor period
        home.backend.now = lambda: later
        await asyncio.to_thread(home.backend.settle)
        version = (await home.get("/services/web"))["Version"]
        more = {**options, "force_update": True}  # would change it, if it did more than wait
        done = await modules.run("swarm_service", wait_timeout=20, resume=done["resume"], **more)
        assert (done.get("failed"), done["changed"], done["service"]["Version"]) == (None, False, version)

    play(tmp_path, story)


def test_the_module_says_what_it_awaits(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    async def story(home: House) -> None:
        modules = Modules(home, capsys)
        with_nodes(home)
        await create(home)
        done = await modules.run("swarm_node", node="host1", availability="drain", wait_timeout=0)
        assert (done["failed"], done["changed"], done["changes"]) == (True, True, ["Availability"])
        assert done["awaited"] == "its last 3 tasks have stopped"
        await asyncio.to_thread(home.backend.settle)
        done = await modules.run("swarm_node", node="host1", availability="drain", wait_timeout=0)
        assert (done.get("failed"), done["changed"]) == (None, False)

    play(tmp_path, story)
