"""The search in the dashboard's logs."""

import asyncio
import json
from urllib.parse import quote

import pytest

from swarm_agent.cli.dashboard import KNOWN, PAGES
from swarm_agent.core.manager.log_reading import LogLine
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.diagnostics.api.dashboard import log_pages
from swarm_agent.diagnostics.dashboard.log_search import parse_search
from tests.unit.core.api.backend_double import play, replace
from tests.unit.core.api.test_swarmctl_calls import create
from tests.unit.diagnostics.dashboard.test_dashboard import raw
from tests.unit.diagnostics.dashboard.test_dashboard_content import read


def build_line(task, second, text, gap=False):
    stamp = f"2026-01-01T00:{second // 60:02}:{second % 60:02}.000000000Z"
    return LogLine(task, 1, stamp.encode(), b"", text.encode(), gap)


@pytest.mark.parametrize(
    ("query", "matches"),
    [
        ("", True),
        ("500 get", True),
        ("500 post", False),
        ('"get /a.b"', True),
        ('"500 get"', False),
        ("get -500", False),
        ('get -"500 get"', True),
        ("a.*b", False),
        ('"', False),
        ("web.1 host2", True),
        ("-host2", False),
        ("web", False),
        ("host", False),
    ],
)
def test_search_syntax(query, matches):
    assert parse_search(query).matches("GET /a.b 500", "web.1", "Host2") == matches


def test_search_finds_old_lines_and_keeps_them_text(tmp_path):
    async def scenario(home):
        await create(home)
        task = next(iter(home.backend.store.tasks.all()))
        texts = ["<b>Error</b> (x", *(f"request {n}." for n in range(300))]
        home.backend.lines = [build_line(task, n, text) for n, text in enumerate(texts)]
        assert "Error" not in await read(home, "logs/web")
        path = f"{PAGES}/logs/web?q={quote('<b>error (x')}"
        assert KNOWN.fullmatch(path)
        _, _, html = await raw(home, path)
        assert "<mark>&lt;b&gt;Error</mark>&lt;/b&gt; <mark>(x</mark>" in html
        assert "1 of 301 lines match" in html
        assert home.backend.asked_logs.engine["tail"] == str(100_000 // 3)
        page = await read(home, "logs/web?q=request")
        assert "300 of 301 lines match the newest 200" in page
        assert (" 99." in page, " 100." in page) == (False, True)
        assert "1 of 301 lines match" in await read(home, "logs/web?q=202"), "not the year"
        assert (await raw(home, f"{PAGES}/logs/web?q={'x' * 201}"))[0] == 400

    play(tmp_path, scenario)


def test_incomplete_search_has_warnings(tmp_path, monkeypatch):
    monkeypatch.setattr(log_pages, "TIMEOUT_S", 0.05)

    async def scenario(home):
        await create(home)
        task = next(iter(home.backend.store.tasks.all()))

        async def logs(query):
            yield [build_line(task, 0, "error"), build_line(task, 1, "warning: host2 is missing", gap=True)]
            await asyncio.Event().wait()

        home.backend.logs = logs
        page = await read(home, "logs/web?q=error")
        for text in ("1 of 1 lines match", "host2 is missing", "lines may be missing"):
            assert text in page

    play(tmp_path, scenario)


@pytest.mark.parametrize("cause", ["service", "task", "interruption"])
def test_stream_marks_only_a_real_end_of_the_log(tmp_path, cause):
    async def scenario(home):
        await create(home)
        task = next(iter(home.backend.store.tasks.all()))

        async def logs(query):
            yield [build_line(task, 0, "last words")]
            if cause == "service":
                await home.ask("DELETE", "/services/web")
            elif cause == "task":
                home.backend.put(replace(task, status=replace(task.status, state=TaskState.FAILED)))

        home.backend.logs = logs
        reader, writer = await asyncio.open_unix_connection(home.path)
        path = f"{PAGES}/logs/{task.id if cause == 'task' else 'web'}/lines"
        writer.write(f"GET {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n".encode())
        kinds = []
        while str not in kinds and (line := await reader.readline()):
            kinds += [type(json.loads(line[6:]))] if line.startswith(b"data: ") else []
        writer.close()
        assert kinds == ([list] if cause == "interruption" else [list, str])

    play(tmp_path, scenario)
