"""Commands that wait: what they show in a terminal and without one, and how they end."""

from __future__ import annotations

import argparse
import asyncio
import os
import re
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import pytest

from swarm_agent import cli
from swarm_agent.cli import progress
from swarm_agent.cli.client import Failed
from swarm_agent.cli.progress import emptying, rows_of
from swarm_agent.cli.stacks import status
from swarm_agent.cli.terminal import ProgressRow
from swarm_agent.cli.watching import MOST_ROWS, ProgressDisplay, Sight, watch
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.stored.records import UpdateStatus
from tests.unit.cli.test_top import press, start_in_terminal, until
from tests.unit.core.api.backend_double import NODE_ID, House, play, replace
from tests.unit.core.api.test_swarmctl_calls import SPEC, create, image, update, with_nodes

Wait = Callable[..., Awaitable[tuple[int, str]]]


def service(name: str = "web", state: str = "updating", running: int = 4, **more: Any) -> dict[str, Any]:
    return {
        "Name": name, "State": state, "Running": running, "Wanted": 9, "Message": "",
        "Job": None, "WaitsFor": "", "Outdated": 0, "Outage": "", "Warnings": [],
        "Order": "start-first", "Parallelism": 2, "Rebalancing": False, "Tasks": [], **more,
    }  # fmt: skip


def task(slot: int, node: str, state: str, why: str = "", wanted: str = "running") -> dict[str, Any]:
    return {"Slot": slot, "Node": node, "State": state, "Why": why, "Wanted": wanted}


# --- what is shown ---------------------------------------------------------------------------------------------------------
def test_a_service_and_its_tasks() -> None:
    tasks = [
        task(3, "node2", "running", wanted="shutdown"),
        task(5, "node1", "preparing"),
        task(6, "", "pending", "no suitable node (insufficient resources on 2 nodes)"),
    ]
    services = [service(Tasks=tasks), service("database", "converged", 9)]
    assert [row.text for row in rows_of(services, 38.4)] == [
        "web       updating 4/9",
        "  .3   node2  stopping",
        "  .5   node1  preparing",
        "  .6   -      pending  no suitable node (insufficient resources on 2 nodes)",
        "database  converged 9/9",
    ]
    assert rows_of(services, 38.4)[0][2:] == ((4, 9), "start-first, 2 at a time, 38 s")


def test_large_stacks_fit() -> None:
    busy = [service(f"s{n}", Tasks=[task(n, "node1", "preparing") for n in range(20)]) for n in range(5)]
    done = [service(f"d{n}", "converged", 9) for n in range(50)]
    rows = [row.text for row in rows_of([*done, *busy], 1)]
    assert rows[0] == "50 of 55 services are as declared"
    assert len(rows) <= MOST_ROWS
    assert sum(row.startswith("s") for row in rows) == 5


def test_a_node_that_is_not_drained_is_not_waited_for() -> None:
    left = [{"Service": "web", "Slot": 1, "TaskID": "t", "Says": "runs"}]
    seen = emptying({"Node": "host1", "Availability": "active", "Left": left, "MovingVolumes": []}, 1, 0)
    assert seen.code == 2
    assert "docker node update --availability drain host1" in seen.ended


def test_tasks_that_move_come_first() -> None:
    left = [
        {"Service": "web", "Slot": 1, "TaskID": "a", "Says": "runs"},
        {"Service": "web", "Slot": 2, "TaskID": "b", "Says": "is stopping"},
    ]
    seen = emptying({"Node": "host1", "Availability": "drain", "Left": left, "MovingVolumes": []}, 4, 7)
    assert seen.rows[0].bar == (2, 4)
    assert [row.text for row in seen.rows] == [
        "host1 is drain, 2 tasks left",
        "  web.2  is stopping",
        "  web.1  runs",
    ]
    assert list(seen.steps.values()) == ["host1 is drain, 2 tasks left", "  web.2  is stopping"]


def test_a_task_that_failed_is_shown_until_another_runs(tmp_path: Path) -> None:
    async def story(home: House) -> None:
        with_nodes(home)
        await create(home)
        first = next(t for t in home.backend.store.tasks.all() if t.slot == 1)
        status = replace(first.status, state=TaskState.FAILED, err="task: non-zero exit (1)")
        home.backend.put(replace(first, status=status))
        (found,) = await home.get("/swarm-agent/progress?services=web")
        assert [row.text for row in rows_of([found], 0)] == [
            "web  starting 2/3",
            "  .1   host1  failed  task: non-zero exit (1)",
        ]

    play(tmp_path, story)


def test_lines_without_a_terminal(capsys: pytest.CaptureFixture[str]) -> None:
    display = ProgressDisplay()
    for steps in (
        {"web": "1/2", "db": "1/1"},
        {"web": "1/2", "db": "1/1"},
        {"web": "2/2\x1b[2J", "db": "1/1"},
    ):
        display.show([ProgressRow("for terminals")], steps)
    assert capsys.readouterr().out == "1/2\n1/1\n2/2[2J\n"


def test_alert_is_printed_once_while_the_wait_goes_on(capsys: pytest.CaptureFixture[str]) -> None:
    sights, seen = iter(Sight((), {}, ended=ended, alerts=["down"]) for ended in ("", "", "done")), []
    watch(lambda _: next(sights), timeout=600, goal="", pause=lambda _: seen.append(capsys.readouterr().err))
    assert seen == ["warning: down\n", ""]


def test_a_wait_that_is_too_long() -> None:
    with pytest.raises(Failed, match="not done after 0 s: ask somebody") as late:
        watch(lambda _: Sight((), {}, "ask somebody"), timeout=0, goal="done")
    assert late.value.code == 4


# --- commands, without a terminal ------------------------------------------------------------------------------------------
@pytest.fixture
def waiting(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> Callable[[Callable[[House, Wait], Awaitable[None]]], None]:
    """A swarm whose controllers decide after each change of a command, and that command with its exit code and what it printed."""
    monkeypatch.setattr(progress, "SETTLED_S", 0)
    monkeypatch.setattr("swarm_agent.core.control.orchestrator.verdict.MIN_MONITOR", 0)
    monkeypatch.setattr("swarm_agent.core.control.orchestrator.monitor_period.has_outlived", lambda *_: True)

    def run(story: Callable[[House, Wait], Awaitable[None]]) -> None:
        async def told(home: House) -> None:
            with_nodes(home, "host2")

            async def wait(*words: str) -> tuple[int, str]:
                capsys.readouterr()
                loop = asyncio.get_running_loop()

                def decide(*_: object) -> None:
                    loop.call_soon(home.backend.settle)

                unwatch = home.backend.store.watch(decide)
                code = 0
                try:
                    await asyncio.to_thread(cli.main, ["--socket", home.path, *words])
                except SystemExit as err:
                    code = int(err.code or 0)
                finally:
                    unwatch()
                said = capsys.readouterr()
                return code, said.out + said.err

            await story(home, wait)

        play(tmp_path, told)

    return run


def test_waiting_for_a_rollback(waiting: Any) -> None:
    async def story(home: House, wait: Wait) -> None:
        quick = {"RollbackConfig": {"Parallelism": 0, "Monitor": 1}}
        await create(home, {**SPEC, **quick})
        await update(home, {**image("web:2"), **quick})
        code, said = await wait("rollback", "web", "--to", "1", "--wait")
        assert (code, said.splitlines()[-1]) == (0, "web is at revision 1")
        assert "web  converged  3/3" in said
        code, said = await wait("rollback", "web", "--to", "2", "--timeout", "5")
        assert (code, "needs --wait" in said) == (2, True)
        assert (await home.get("/services/web"))["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"] == "web:1"

    waiting(story)


def test_waiting_for_a_rebalancing(waiting: Any) -> None:
    async def story(home: House, wait: Wait) -> None:
        host2 = home.backend.store.nodes.get("0" * 25)
        assert host2 is not None
        home.backend.put(replace(host2, spec=replace(host2.spec, availability="pause")))
        await create(home, {**SPEC, "Mode": {"Replicated": {"Replicas": 4}}})
        home.backend.put(replace(home.backend.store.nodes.get(host2.id), spec=host2.spec))
        home.backend.settle()
        assert (await wait("rebalance", "--wait"))[0] == 2
        code, said = await wait("rebalance", "--apply", "--wait")
        assert (code, said.splitlines()[-1]) == (0, "web: nothing is left to move")
        (found,) = await home.get("/swarm-agent/progress?services=web")
        assert (found["State"], found["Rebalancing"]) == ("converged", False)

    waiting(story)


def test_backup_and_recovery_say_what_they_do(waiting: Any, tmp_path: Path) -> None:
    async def story(home: House, wait: Wait) -> None:
        files = ["--key-file", str(tmp_path / "key"), str(tmp_path / "swarm.backup")]
        code, said = await wait("backup", *files)
        assert (code, "swarm.backup: 8 bytes" in said) == (0, True)
        home.backend.state = "inactive"
        code, said = await wait("recover", *files)
        assert (code, said.splitlines()[0]) == (0, "sending 0.0 MiB")
        assert f"recovered: this is node {NODE_ID}" in said
        assert home.backend.called[-1][1] == b"SWARMBAK"
        home.backend.state = "active"
        code, said = await wait("recover", *files)
        assert (code, "This node is part of a swarm" in said) == (2, True)

    waiting(story)


# --- in a terminal ---------------------------------------------------------------------------------------------------------
class Terminal:
    """A command in a terminal of 60 columns and 6 rows."""

    def __init__(self, path: str, *words: str, colour: bool) -> None:
        environment = {k: v for k, v in os.environ.items() if k not in ("NO_COLOR", "COLUMNS", "LINES")}
        environment |= {"TERM": "xterm"} | ({} if colour else {"NO_COLOR": "1"})
        self._child, self.end = start_in_terminal(path, *words, size=(6, 60), env=environment)

    def code(self) -> int:
        found = self._child.wait()
        os.close(self.end)
        return found


def test_a_drain_in_a_terminal(tmp_path: Path) -> None:
    async def story(home: House) -> None:
        with_nodes(home)
        await create(home, {**SPEC, "Mode": {"Replicated": {"Replicas": 9}}})
        node = home.backend.store.nodes.get(NODE_ID)
        assert node is not None
        home.backend.put(replace(node, spec=replace(node.spec, availability="drain")))
        terminal = Terminal(home.path, "drain", "host1", "--wait", colour=False)
        seen = await asyncio.to_thread(until, terminal.end, "and 6 more")
        assert "host1 is drain, 9 tasks left" in seen
        assert max(map(len, re.sub(r"\x1b\[\??\d*[a-zA-Z]", "", seen).splitlines())) <= 60
        seen = await asyncio.to_thread(until, terminal.end, "more")
        assert "\x1b[1A\x1b[2K" * 5 in seen, "drawn again over the first rows"
        home.backend.settle()
        await asyncio.to_thread(until, terminal.end, "host1 is empty")
        assert await asyncio.to_thread(terminal.code) == 0

    play(tmp_path, story)


def test_control_c_ends_the_watching_only(tmp_path: Path) -> None:
    async def story(home: House) -> None:
        with_nodes(home)
        spec = {**SPEC, "RollbackConfig": {"Parallelism": 1}}
        await create(home, spec)
        await update(home, {**image("web:2"), "RollbackConfig": {"Parallelism": 1}})
        terminal = Terminal(home.path, "rollback", "web", "--to", "1", "--wait", colour=True)
        await asyncio.to_thread(until, terminal.end, "rolling back 0/3")
        said = await asyncio.to_thread(press, terminal.end, "\x03", "swarmctl top")
        assert "no longer watching: the operation continues" in said
        assert await asyncio.to_thread(terminal.code) == 130
        assert (await home.get("/services/web"))["UpdateStatus"]["State"] == "rollback_started"

    play(tmp_path, story)


def test_colours(tmp_path: Path) -> None:
    async def story(home: House) -> None:
        with_nodes(home)
        await create(home)
        await update(home, image("web:2"))
        for colour in (True, False):
            terminal = Terminal(home.path, "rollback", "web", "--to", "1", "--wait", colour=colour)
            await asyncio.to_thread(until, terminal.end, "rolling back 0/3")
            found = home.backend.store.services.get((await home.get("/services/web"))["ID"])
            home.backend.put(
                replace(found, update_status=UpdateStatus(state="rollback_paused", message="a task failed"))
            )
            home.backend.settle()  # the controller decides the change
            seen = await asyncio.to_thread(until, terminal.end, "see swarmctl why web")
            assert ("\x1b[31mweb  paused" in seen) == colour
            assert await asyncio.to_thread(terminal.code) == 2
            await update(home, image("web:2"))

    play(tmp_path, story)


def test_stack_ps_counts_the_old_tasks_that_still_run(monkeypatch, capsys):
    summary = {"State": "paused", "Done": 0, "Total": 2}
    stack = {"Services": [service(state="paused", running=0, Wanted=2, Outdated=2, Status=summary)]}
    monkeypatch.setattr(status, "call", lambda path, method, target: stack if "/stacks" in target else [])
    status.list_services("", argparse.Namespace(stack="shop", json=False))
    assert "paused  0/2 (2 old tasks still run)" in capsys.readouterr().out
