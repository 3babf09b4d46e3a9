"""The log of a crash loop's first task in ``logs``, ``why`` and the dashboard."""

import asyncio
import sys

import msgspec
import pytest

from swarm_agent import cli
from swarm_agent.cli.dashboard import PAGES
from swarm_agent.core.manager.log_reading import LogLine
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.errors import Unavailable
from swarm_agent.core.objects.stored.records import ContainerStatus
from tests.unit.core.api.backend_double import play, replace
from tests.unit.core.api.test_swarmctl_calls import SPEC, create, swarmctl
from tests.unit.diagnostics.dashboard.test_dashboard import raw
from tests.unit.diagnostics.dashboard.test_dashboard_content import read

CAUSE = "\x1b]0;title\x07\x1b[31m<b>the real cause</b>\x1b[0m"


async def crash_repeatedly(home, first=CAUSE):
    """Return the task that waits after eight crashes. As on a host, only remaining tasks have a log."""
    backend = home.backend
    await create(home, {**SPEC, "Mode": {"Replicated": {"Replicas": 1}}})
    for number in range(8):
        now = backend.now() + 400 * 10**9
        backend.now = lambda now=now: now
        backend.settle()
        (task,) = (one for one in backend.store.tasks.all() if one.ready)
        ended = {"started_at": now, "finished_at": now, "timestamp": now, "container": ContainerStatus()}
        backend.put(replace(task, status=replace(task.status, state=TaskState.FAILED, **ended)))
        backend.settle()
        text = f"{'stale lock' if number else first}\n".encode()
        backend.lines.append(LogLine(task, 1, b"2026-01-01T00:00:0%d.000000000Z" % number, b"", text))
    backend.lines = [line for line in backend.lines if backend.store.tasks.get(line.task.id)]
    return next(task for task in backend.store.tasks.all() if not task.status.state.terminal)


async def run_logs(home, capsys, *words):
    await asyncio.to_thread(cli.main, ["--socket", home.path, "logs", *words])
    return capsys.readouterr()


def test_logs_have_the_first_failure_and_state_what_is_missing(tmp_path, capsys, monkeypatch):
    async def scenario(home):
        await crash_repeatedly(home)
        output, notes = await run_logs(home, capsys, "--since", "24h", "web")
        assert output.splitlines() == [f"web.1@host1 | {text}" for text in (CAUSE, *["stale lock"] * 3)]
        gap = (
            "note: the task history no longer has the logs of 4 tasks that followed the first failure of "
            "web.1\n"
        )
        assert notes == f"note: the log begins at 2026-01-01T00:00:00Z\n{gap}"
        assert (await run_logs(home, capsys, "-n", "5", "web")).err == gap
        assert (await run_logs(home, capsys, home.backend.lines[0].task.id)).err == ""
        monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
        assert "| \\x1b]0;title\\x07\x1b[31m<b>" in (await run_logs(home, capsys, "web")).out

    play(tmp_path, scenario)


def test_logs_show_the_project_or_several_of_its_services(tmp_path, capsys, monkeypatch):
    async def scenario(home):
        backend = home.backend
        for name in ("shop_db", "shop_web", "shop_worker", "blog_web"):
            labels = {"com.docker.stack.namespace": name.partition("_")[0]}
            await create(
                home, {**SPEC, "Name": name, "Labels": labels, "Mode": {"Replicated": {"Replicas": 1}}}
            )
        backend.settle()
        for task in sorted(backend.store.tasks.all(), key=lambda one: one.service_name)[1:]:  # those of shop
            backend.lines.append(LogLine(task, 1, b"2026-01-01T00:00:00.000000000Z", b"", b"text\n"))

        async def list_services(*words):
            return [
                line.partition(".")[0] for line in (await run_logs(home, capsys, *words)).out.splitlines()
            ]

        with pytest.raises(SystemExit):
            await list_services()
        assert "there is no project here" in capsys.readouterr().err
        (tmp_path / "swarmctl.toml").write_text('stack = "shop"\n')
        assert await list_services("-n", "2") == ["shop_db", "shop_web", "shop_worker"]
        assert await list_services("--tail", "2", "db", "worker") == ["shop_db", "shop_worker"]
        with pytest.raises(SystemExit):
            await list_services("web", "blog_web")
        assert "must belong to one stack" in capsys.readouterr().err

    monkeypatch.chdir(tmp_path)
    play(tmp_path, scenario)


def test_why_shows_the_first_failure_as_text(tmp_path, capsys):
    async def scenario(home):
        await crash_repeatedly(home)
        heading, cause, _, last = (await swarmctl(home, capsys, "why", "web")).splitlines()[-4:]
        first = home.backend.lines[0].task.id
        assert heading == f"first failure: last log lines of web.1 on host1 (swarmctl logs {first}):"
        assert cause == "    | \\x1b]0;title\\x07\\x1b[31m<b>the real cause</b>\\x1b[0m"
        assert last == "    | stale lock"
        for path in ("/tasks", "/services", "/swarm-agent/findings", "/swarm-agent/overview"):
            assert "real cause" not in str(await home.get(path))

    play(tmp_path, scenario)


@pytest.mark.parametrize("count", [10, 11, 31, 500])
def test_failure_quotes_both_ends_of_the_log_once(tmp_path, capsys, count):
    async def scenario(home):
        await crash_repeatedly(home)
        lines = home.backend.lines
        lines[:] = [
            msgspec.structs.replace(line, text=b"%d\n" % number) for line in lines for number in range(count)
        ]
        output = (await swarmctl(home, capsys, "why", "web")).splitlines()
        quoted = [int(line[6:]) for line in output if line.startswith("    | ")]
        assert quoted == [number for number in range(count) if number < 20 or number >= count - 10]

    play(tmp_path, scenario)


def test_why_does_not_repeat_the_same_lines(tmp_path, capsys):
    async def scenario(home):
        await crash_repeatedly(home, "stale lock")
        assert (await swarmctl(home, capsys, "why", "web")).count("stale lock") == 1

    play(tmp_path, scenario)


@pytest.mark.parametrize("kind", ["services", "tasks"])
def test_pages_show_the_first_failure_as_text(tmp_path, kind):
    async def scenario(home):
        waiting = await crash_repeatedly(home)
        _, _, html = await raw(home, f"{PAGES}/{kind}/{waiting.id if kind == 'tasks' else 'web'}")
        first, _, recent = html.partition("First failure")[2].partition("Recent logs")
        assert "&lt;b&gt;the real cause&lt;/b&gt;" in first
        assert "stale lock" in recent
        assert "\x1b" not in html
        assert "First failure" not in await read(home, f"tasks/{home.backend.lines[0].task.id}")

    play(tmp_path, scenario)


def test_unreadable_log_is_not_shown_as_empty(tmp_path):
    async def logs(query):
        yield []
        raise Unavailable("no session")

    async def scenario(home):
        waiting = await crash_repeatedly(home)
        home.backend.logs = logs
        page = await read(home, f"tasks/{waiting.id}")
        assert (page.count("unreadable: no session"), "No log lines" in page) == (2, False)

    play(tmp_path, scenario)
