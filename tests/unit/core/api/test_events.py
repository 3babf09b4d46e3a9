"""``/events``: the engine's and the swarm's in one stream."""

from __future__ import annotations

import asyncio
import json
import time
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any
from urllib.parse import parse_qs, quote, urlsplit

import pytest

from swarm_agent.core.api import cluster_events
from swarm_agent.core.http.client import EngineConnection
from tests.unit.core.api.backend_double import House, play
from tests.unit.core.api.engine_double import Call

SPEC = {"Name": "web", "TaskTemplate": {"ContainerSpec": {"Image": "web:1"}}}
SECOND = 10**9


class EngineEvents:
    """An engine's events: the past ones that a request asks for, then what ``said`` has, without end."""

    def __init__(self, home: House) -> None:
        self.past: list[dict[str, Any]] = []
        self.said: asyncio.Queue[dict[str, Any] | None] = asyncio.Queue()
        self.asked: list[dict[str, str]] = []
        self.content_type = "application/json"
        self.accept = ""
        home.engine.answers["/events"] = self._serve

    async def _serve(self, call: Call) -> None:
        query = {k: v[0] for k, v in parse_qs(urlsplit(call.target).query).items()}
        self.asked.append(query)
        self.accept = call.headers.get("accept", "")
        await call.say(
            f"HTTP/1.1 200 OK\r\nContent-Type: {self.content_type}\r\nTransfer-Encoding: chunked\r\n\r\n".encode()
        )
        since, until = (int(query.get(k, d).replace(".", "")) for k, d in (("since", "0"), ("until", "0")))
        for event in self.past:
            if (
                ("since" in query or until)
                and event["timeNano"] >= since
                and (not until or event["timeNano"] <= until)
            ):
                await self._say(call, event)
        if not until or until > time.time_ns():
            while (event_ := await self.said.get()) is not None:
                await self._say(call, event_)
        await call.say(b"0\r\n\r\n")

    async def _say(self, call: Call, event: dict[str, Any]) -> None:
        line = (b"\x1e" if "seq" in self.content_type else b"") + json.dumps(event).encode() + b"\n"
        await call.say(b"%x\r\n%s\r\n" % (len(line), line))


def local(action: str, at: int) -> dict[str, Any]:
    return {"Type": "container", "Action": action, "scope": "local", "timeNano": at}


def seconds(at: int) -> str:
    return f"{at // SECOND}.{at % SECOND:09d}"


async def create(home: House, name: str = "web") -> str:
    status, answer = await home.ask("POST", "/services/create", {**SPEC, "Name": name})
    assert status == 201, answer
    return str(answer["ID"])


async def past(home: House, query: str = "since=1", **filters: Any) -> list[dict[str, Any]]:
    """What there was until now, without the first nodes and networks."""
    wanted = quote(json.dumps(filters))
    until = seconds(home.backend.now())
    answer = await home.client._exchange("GET", f"/events?{query}&until={until}&filters={wanted}", None, {})
    assert answer.status == 200, answer.body
    found = [json.loads(line) for line in answer.body.splitlines()]
    return [e for e in found if e["Type"] not in ("node", "network")]


def test_past_events_come_in_the_order_of_time(tmp_path: Path) -> None:
    async def story(home: House) -> None:
        engine = EngineEvents(home)
        before = home.backend.now()
        service_id = await create(home)
        between = home.backend.now()
        version = (await home.get("/services/web"))["Version"]["Index"]
        changed = {
            **SPEC,
            "TaskTemplate": {"ContainerSpec": {"Image": "web:2"}},
            "Mode": {"Replicated": {"Replicas": 3}},
        }
        await home.ask("POST", f"/services/web/update?version={version}", changed)
        after = home.backend.now()
        await home.ask("DELETE", "/services/web")
        engine.past = [local("create", before), local("start", between), local("die", after)]
        found = await past(home)
        assert [e["Action"] for e in found] == ["create", "create", "start", "update", "die", "remove"]
        created, updated = found[1], found[3]
        assert created["Actor"] == {"ID": service_id, "Attributes": {"name": "web"}}
        assert (created["Type"], created["scope"]) == ("service", "swarm")
        assert created["timeNano"] // SECOND == created["time"]
        assert updated["Actor"]["Attributes"] == {
            "name": "web",
            "image.old": "web:1",
            "image.new": "web:2",
            "replicas.old": "1",
            "replicas.new": "3",
        }
        assert len(engine.asked) == 1, "what is over needs no second look"
        assert len(await past(home, f"since={seconds(between)}")) == 5, "all but the first"
        assert len(await past(home, "")) == 6, "until alone is enough, as with Docker"

    play(tmp_path, story)  # fmt: skip


def test_filters(tmp_path: Path) -> None:
    async def story(home: House) -> None:
        engine = EngineEvents(home)
        service_id = await create(home)
        await create(home, "db")

        async def names(**wanted: Any) -> list[str]:
            return [e["Actor"]["Attributes"]["name"] for e in await past(home, **wanted)]

        assert await names(type=["service"]) == ["web", "db"]
        assert await names(event={"update": True}) == []
        assert await names(service=["we"]) == await names(service=[service_id]) == ["web"]
        assert await names(container=["web"]) == ["web"], "as with Docker, whatever it is about"
        assert await names(scope=["local"]) == await names(image=["web"]) == []
        assert await names(label=["name=db"]) == ["db"]
        assert json.loads(engine.asked[-1]["filters"]) == {"label": ["name=db"]}
        for query, text in (
            ("since=x", "since"),
            ("until=1e3", "until"),
            ("since=5&until=4", "cannot be after"),
            ("filters=" + quote('{"bogus":["a"]}'), "invalid filter"),
        ):
            status, said = await home.refusal("GET", f"/events?{query}")
            assert status == 400
            assert text in said

    play(tmp_path, story)


def test_the_present_follows_the_past_without_a_gap(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    # Each event must be one chunk, because docker-py yields chunks.
    monkeypatch.setattr(EngineConnection, "stream_body", lambda connection, _: connection.body())

    async def story(home: House) -> None:
        engine = EngineEvents(home)
        await create(home)
        begun = home.backend.now()
        engine.past = [local("start", begun - 1), local("die", begun + 1)]
        async with home.client.stream(
            "GET", "/events", query={"since": "1", "filters": '{"type":["service"]}'}
        ) as pieces:
            lines = [json.loads(await anext(pieces)) for _ in range(3)]
            assert [e["Action"] for e in lines] == ["start", "create", "die"]
            await create(home, "db")
            assert json.loads(await anext(pieces))["Actor"]["Attributes"] == {"name": "db"}
            engine.said.put_nowait(local("oom", begun + 2))
            assert json.loads(await anext(pieces))["Action"] == "oom"
            engine.said.put_nowait(None)
            with pytest.raises(StopAsyncIteration):
                await anext(pieces)

    play(tmp_path, story)


def test_the_engine_decides_about_the_form(tmp_path: Path) -> None:
    async def story(home: House) -> None:
        engine = EngineEvents(home)
        home.engine.version = "1.52"
        engine.content_type = "application/json-seq"
        engine.past = [local("start", 5)]
        answer = await home.client._exchange(
            "GET", "/v1.52/events?since=0&until=6", None, {"Accept": "application/json-seq"}
        )
        assert dict(answer.headers)[b"Content-Type"] == b"application/json-seq"
        assert answer.body == b'\x1e{"Type":"container","Action":"start","scope":"local","timeNano":5}\n'
        assert engine.accept == "application/json-seq"
        assert home.engine.asked()[-1].startswith("GET /v1.52/events?"), (
            "its own events have the version's fields"
        )

    play(tmp_path, story)


def test_without_an_engine_there_are_none(tmp_path: Path) -> None:
    async def story(home: House) -> None:
        async def refuses(call: Call) -> None:
            await call.whole(b'{"message":"starting"}', "500 Internal Server Error")

        home.engine.answers["/events"] = refuses
        assert await home.refusal("GET", "/events") == (500, "starting")

    play(tmp_path, story)


async def leave(home: House) -> None:
    """Read one event, and go."""
    async with home.client.stream("GET", "/events") as pieces:
        await create(home)
        await anext(pieces)


async def go_at_once(home: House) -> None:
    async with home.client.stream("GET", "/events"):
        pass


@pytest.mark.parametrize("client", [leave, go_at_once])
def test_nothing_is_left_of_a_client_that_goes(
    tmp_path: Path, client: Callable[[House], Awaitable[None]]
) -> None:
    async def story(home: House) -> None:
        EngineEvents(home)
        await client(home)
        await asyncio.wait_for(home.engine.ended.wait(), 5)
        while home.backend.events.listeners:
            await asyncio.sleep(0)

    play(tmp_path, story)


def test_a_client_that_is_too_slow_is_left_behind(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cluster_events, "BEHIND", 3)

    async def story(home: House) -> None:
        EngineEvents(home)
        async with home.client.stream("GET", "/events") as pieces:
            while not home.backend.events.listeners:
                await asyncio.sleep(0)
            (listener,) = home.backend.events.listeners
            for number in range(5):  # at once: the client has no time to read
                listener.tell(
                    {
                        "Type": "service",
                        "Action": str(number),
                        "scope": "swarm",
                        "Actor": {"ID": "", "Attributes": {}},
                    }
                )
            assert listener.lost
            async with asyncio.timeout(5):
                assert len([piece async for piece in pieces]) < 5

    play(tmp_path, story)  # fmt: skip
