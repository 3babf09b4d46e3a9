"""The dashboard goes on through another manager when its own fails."""

from __future__ import annotations

import asyncio
import contextlib
import http.client
import json
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from swarm_agent.cli import dashboard, manager_choice
from swarm_agent.cli.client import Failed
from swarm_agent.cli.dashboard import PAGES, Door
from swarm_agent.cli.manager_choice import ManagerChoice
from swarm_agent.core.api.api_socket import listening_at
from swarm_agent.core.api.router import Api
from swarm_agent.core.http.server import HttpServer, Request, Response
from tests.unit.core.api.backend_double import House, play
from tests.unit.diagnostics.dashboard.test_dashboard import door_to, enter, get


@contextlib.asynccontextmanager
async def manager_at(home: House, path: str) -> AsyncIterator[HttpServer]:
    """Another manager of the same swarm."""
    server = HttpServer(Api(home.backend).handle)
    server.listen(listening_at(path))
    try:
        yield server
    finally:
        await server.stop()


def follow(door: Door, cookie: str) -> http.client.HTTPResponse:
    """The stream, over a connection that was used before, as browsers do."""
    connection = http.client.HTTPConnection("127.0.0.1", door.server_port, timeout=20)
    for path in ("assets/dashboard.js", "events"):
        connection.request("GET", f"{PAGES}/{path}", headers={"Host": door.host, "Cookie": cookie})
        answer = connection.getresponse()
        if path != "events":
            answer.read()
    return answer


def test_a_page_goes_on_when_its_manager_is_lost(tmp_path: Path) -> None:
    async def story(home: House) -> None:
        path = str(tmp_path / "first.sock")
        async with manager_at(home, path) as first:
            with door_to(home, path) as door:
                cookie = await asyncio.to_thread(enter, door)
                stream = await asyncio.to_thread(follow, door, cookie)
                assert (await asyncio.to_thread(stream.readline)).startswith(b"data: ")
                await first.stop()
                rest = await asyncio.to_thread(stream.read)
                assert b"data" not in rest, "the page hears of it"
                again = await asyncio.to_thread(follow, door, cookie)
                assert (await asyncio.to_thread(again.readline)).startswith(b"data: ")
                status, page, _ = await asyncio.to_thread(get, door, f"{PAGES}/", Cookie=cookie)
                assert (status, "<main" in page) == (200, True)
                assert door.managers.current() == home.path
                for one in (stream, again):
                    one.close()

    play(tmp_path, story)


def test_nobody_waits_for_a_manager_that_is_silent(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The stream tells, and what else is waiting is asked of another one."""
    monkeypatch.setattr(dashboard, "SILENCE_S", 0.3)

    async def story(home: House) -> None:
        async def hangs(request: Request) -> Any:
            if "/assets/" not in request.path and not request.path.endswith("/events"):
                await asyncio.Event().wait()
            return await Api(home.backend).handle(request)

        path = str(tmp_path / "first.sock")
        server = HttpServer(hangs)
        server.listen(listening_at(path))
        with door_to(home, path) as door:
            cookie = await asyncio.to_thread(enter, door)
            page = asyncio.create_task(asyncio.to_thread(get, door, f"{PAGES}/", Cookie=cookie))
            stream = await asyncio.to_thread(
                follow, door, cookie
            )  # which says something only every two seconds
            assert (await page)[0] == 200
            stream.close()
        await server.stop()

    play(tmp_path, story)


def test_a_manager_that_answers_is_kept(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """It has only restarted, so no other one is asked."""
    monkeypatch.setattr(manager_choice, "NEXT_S", 60.0)

    async def story(home: House) -> None:
        asked = asyncio.Event()

        async def silent(request: Request) -> Response:
            asked.set()
            await asyncio.Event().wait()
            raise AssertionError

        path = str(tmp_path / "silent.sock")
        server = HttpServer(silent)
        server.listen(listening_at(path))
        managers = ManagerChoice(home.path, path)
        assert await asyncio.to_thread(managers.find) == home.path
        async with asyncio.timeout(30):
            assert not await asyncio.to_thread(managers.replace, home.path)
        assert not asked.is_set()
        await server.stop()

    play(tmp_path, story)


def test_one_that_is_out_of_date_is_the_last_choice(tmp_path: Path) -> None:
    async def story(home: House) -> None:
        swarm = (await home.get("/swarm"))["ID"]
        isolated_at = str(tmp_path / "isolated.sock")

        async def answer(request: Request) -> Response:
            return Response(200, json.dumps({"ID": swarm}).encode(), (("Swarm-Stale", "7 9"),))

        server = HttpServer(answer)
        server.listen(listening_at(isolated_at))
        gone = str(tmp_path / "none.sock")
        assert await asyncio.to_thread(ManagerChoice(gone, isolated_at, home.path).find) == home.path
        assert await asyncio.to_thread(ManagerChoice(gone, isolated_at).find) == isolated_at
        await server.stop()

    play(tmp_path, story)


def test_only_managers_of_the_same_swarm_are_asked(tmp_path: Path) -> None:
    async def other(request: Request) -> Response:
        return Response(200, json.dumps({"ID": "another"}).encode())

    async def story(home: House) -> None:
        stranger = str(tmp_path / "stranger.sock")
        server = HttpServer(other)
        server.listen(listening_at(stranger))
        managers = ManagerChoice(home.path, stranger)
        assert await asyncio.to_thread(managers.find) == home.path
        assert not await asyncio.to_thread(managers.replace, home.path)
        own = str(tmp_path / "own.sock")
        async with manager_at(home, own):
            managers = ManagerChoice(own, stranger)
            assert await asyncio.to_thread(managers.find) == own
        assert not await asyncio.to_thread(managers.replace, own)
        assert managers.current() == own
        missing = ManagerChoice(str(tmp_path / "none.sock"), home.path)
        assert await asyncio.to_thread(missing.find) == home.path
        with pytest.raises(Failed, match=r"none\.sock"):
            await asyncio.to_thread(ManagerChoice(str(tmp_path / "none.sock")).find)
        await server.stop()

    play(tmp_path, story)
