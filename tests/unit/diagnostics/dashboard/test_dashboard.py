"""The dashboard without a browser: its pages in every state of a manager, what they never show, and the door of ``swarmctl dashboard``."""

from __future__ import annotations

import asyncio
import http.client
import json
import re
import threading
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path
from typing import Any
from xml.etree import ElementTree

import pytest
from hypothesis import given
from hypothesis import strategies as st

from swarm_agent.cli.client import ApiConnection
from swarm_agent.cli.dashboard import KNOWN, PAGES, Door
from swarm_agent.cli.manager_choice import ManagerChoice
from swarm_agent.core.objects.enums import NodeState
from swarm_agent.core.objects.examination import Examination, PathReport
from swarm_agent.core.objects.limits import DASHBOARD_VIEWERS
from swarm_agent.diagnostics.dashboard import operations, pages
from swarm_agent.diagnostics.dashboard.layout import MOST_ROWS
from swarm_agent.diagnostics.dashboard.plots import element
from swarm_agent.diagnostics.findings.explain import drop_repeated
from swarm_agent.diagnostics.leader.doctor import Diagnosis
from swarm_agent.diagnostics.views import overview
from swarm_agent.status.findings import finding
from swarm_agent.wiring.api import ROUTES
from tests.lib.model_cluster import ModelCluster
from tests.lib.specs import a_spec
from tests.unit.core.api.backend_double import House, play
from tests.unit.core.api.test_swarmctl_calls import SPEC, create, image, swarmctl, update, with_nodes

ALL = (
    "",
    "nodes",
    "services",
    "services/web",
    "logs/web",
    "stacks",
    "volumes",
    "routes",
    "network",
    "managers",
    "what-if",
    "time",
)
SVG = "{http://www.w3.org/2000/svg}"
HOSTILE = "<img src=x onerror=alert(1)>\u202e\x1b[31m"


def door_to(home: House, *before: str) -> AbstractContextManager[Door]:
    """``before``: managers that are asked first."""
    return door_through(*before, home.path)


@contextmanager
def door_through(*paths: str) -> Iterator[Door]:
    door = Door(ManagerChoice(*paths))
    server = threading.Thread(target=door.serve_forever)
    server.start()
    try:
        yield door
    finally:
        door.shutdown()
        door.server_close()
        server.join()


def get(door: Door, path: str, **headers: str) -> tuple[int, str, http.client.HTTPMessage]:
    connection = http.client.HTTPConnection("127.0.0.1", door.server_port, timeout=20)
    connection.request("GET", path, headers={"Host": door.host, **headers})
    answer = connection.getresponse()
    text = answer.read().decode()
    connection.close()
    return answer.status, text, answer.headers


def enter(door: Door) -> str:
    """The cookie of a browser that has opened the link."""
    status, _, headers = get(door, door.link.partition(str(door.server_port))[2])
    assert (status, headers["Location"]) == (303, f"{PAGES}/")
    assert "HttpOnly; SameSite=Lax" in headers["Set-Cookie"]
    return headers["Set-Cookie"].partition(";")[0]


def test_every_page_says_how_things_are(tmp_path: Path) -> None:
    async def story(home: House) -> None:
        with_nodes(home, "host2")
        await create(home, {**SPEC, "Labels": {"note": HOSTILE}})
        large = {"Reservations": {"MemoryBytes": 1 << 45}}
        await create(
            home, {**SPEC, "Name": "db", "TaskTemplate": {**SPEC["TaskTemplate"], "Resources": large}}
        )
        said = {}
        for page in ALL:
            status, headers, text = await raw(home, f"{PAGES}/{page}")
            assert status == 200
            assert "default-src 'none'" in headers["content-security-policy"]
            said[page] = re.findall(r"<h1[^>]*>([^<]*)", text)[0]
        assert said == {
            "": "1 of 2 services are healthy",
            "nodes": "2 of 2 nodes are ready",
            "services": "1 of 2 services are healthy",
            "services/web": "web is healthy: 3 of 3 tasks running",
            "logs/web": "Logs of web",
            "stacks": "There are no stacks yet",
            "volumes": "There are no named volumes yet",
            "routes": "There are no HTTPS routes yet",
            "network": "No paths between nodes were measured",
            "managers": "1 of 1 managers are available: no fault tolerance",
            "what-if": "1 of 2 nodes could fail without lasting impact",
            "time": said["time"],
        }
        assert said["time"].endswith("2 of 2 nodes were ready")
        task = next(one for one in home.backend.store.tasks.all() if one.node_id)
        _, _, text = await raw(home, f"{PAGES}/tasks/{task.id}")
        assert "web.1 is running on host" in text
        assert "created with the service" in text
        _, _, text = await raw(home, f"{PAGES}/services/db")
        assert "db is down: 0 of 3 tasks running" in text
        assert "insufficient resources on 2 nodes" in text
        assert (await raw(home, f"{PAGES}/services/gone"))[0] == 404

    play(tmp_path, story)


async def raw(home: House, path: str) -> tuple[int, dict[str, str], str]:
    def ask() -> tuple[int, dict[str, str], str]:
        connection = ApiConnection(home.path)
        connection.request("GET", path)
        answer = connection.getresponse()
        text = answer.read().decode()
        connection.close()
        return answer.status, {key.lower(): value for key, value in answer.getheaders()}, text

    return await asyncio.to_thread(ask)


def test_a_large_swarm_shows_its_troubles_first() -> None:
    cluster = ModelCluster.of(*(f"n{number}" for number in range(MOST_ROWS + 50)))
    cluster.create(a_spec(3))
    cluster.settle()
    cluster.set_node("n249", state=NodeState.DOWN)
    found = overview.swarm(cluster.store, cluster.now, 0.0)
    text = pages.render_nodes(found, pages.PageUsage()).decode()
    assert f"Showing {MOST_ROWS} of 250" in text
    assert text.count('class="node ') == MOST_ROWS
    assert "n249" in text
    assert pages.render_nodes(found, pages.PageUsage(), "N24").decode().count('class="node ') == 11, (
        "n24, and n240 to n249"
    )
    assert pages.render_nodes(found, pages.PageUsage(), "web").decode().count('class="node ') == 3


def test_of_many_hosts_only_bad_paths_are_shown() -> None:
    names = [f"n{number}" for number in range(40)]
    paths = [
        {"From": a, "To": b, "LatencyMs": None if b == "n7" else 0.3, "Large": True}
        for a in names
        for b in names
        if a != b
    ]
    cluster = ModelCluster()
    found = overview.swarm(cluster.store, cluster.now, 0.0)
    text = operations.network(
        (), {"Nodes": names, "Paths": paths, "Findings": [], "Measured": 1560, "Fine": 1521}, found
    ).decode()
    assert "1521 of 1560 paths between nodes are healthy" in text
    assert text.count("lost</span>") == 39
    partial = {"Nodes": names[:3], "Paths": paths[:2], "Findings": [], "Measured": 2, "Fine": 2}
    assert "2 of 6 paths between nodes are healthy, 4 not" in operations.network((), partial, found).decode()


def test_plots(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    async def story(home: House) -> None:
        with_nodes(home, "host2")
        await create(home)
        await update(home, image("web:2"))
        drawn = ElementTree.fromstring(await swarmctl(home, capsys, "plot"))
        assert [one.text for one in drawn.iter(f"{SVG}title")] == ["Tasks by state over time"]
        file = tmp_path / "update.svg"
        await swarmctl(home, capsys, "plot", "web", "--output", str(file))
        drawn = ElementTree.parse(file).getroot()
        assert {one.text for one in drawn.iter(f"{SVG}text")} >= {".1", ".2", ".3"}
        drawn = ElementTree.fromstring(await swarmctl(home, capsys, "plot", "--commits"))
        assert [one.text for one in drawn.iter(f"{SVG}text")] == [
            "up to 5 ms", "90 %", "up to 10 ms", "9 %", "up to 25 ms", "0 %", "up to 50 ms", "1 %",
        ]  # fmt: skip
        ids = [one.id for one in home.backend.store.nodes.all()]
        reports = (PathReport(node_id=ids[1], latency=0.0012, large=True), PathReport(node_id=ids[0]))
        home.backend.diagnosis = Diagnosis(
            (), {id_: Examination(paths=(report,)) for id_, report in zip(ids, reports, strict=True)}
        )
        drawn = ElementTree.fromstring(await swarmctl(home, capsys, "plot", "--paths"))
        titles = {one.text for one in drawn.iter(f"{SVG}title")}
        assert titles >= {"host1 to host2: 1.2", "host2 to host1: lost", "host1 to host1: -"}
        for words, why in (
            (("-o", "/dev/null/x"), "cannot write /dev/null/x: Not a directory"),
            (("web", "--commits"), "not allowed with argument"),
        ):
            with pytest.raises(SystemExit):
                await swarmctl(home, capsys, "plot", *words)
            assert why in capsys.readouterr().err

    play(tmp_path, story)


def test_what_is_missing_without_a_leader_may_exist(tmp_path: Path) -> None:
    async def story(home: House) -> None:
        home.backend.stale_s = 7.2
        status, _, text = await raw(home, f"{PAGES}/services/none")
        assert (status, "state may be out of date" in text) == (404, True)

    play(tmp_path, story)


def test_nothing_yet(tmp_path: Path) -> None:
    async def story(home: House) -> None:
        _, _, text = await raw(home, f"{PAGES}/")
        assert "There are no services yet" in text
        assert "docker service create --name web" in text

    play(tmp_path, story)


@pytest.mark.parametrize(
    ("change", "said"),
    [
        ({"state": "locked"}, "needs to be unlocked"),
        ({"state": "inactive"}, "not a swarm manager"),
        ({"is_manager": False, "role": "worker"}, "Worker nodes can"),
    ],
)
def test_a_host_that_is_no_manager_says_so(tmp_path: Path, change: dict[str, Any], said: str) -> None:
    async def story(home: House) -> None:
        for name, value in change.items():
            setattr(home.backend, name, value)
        for page in ALL:
            status, _, text = await raw(home, f"{PAGES}/{page}")
            assert status == 503
            assert said in text
            assert "<h1" in text

    play(tmp_path, story)


def test_the_door_lets_in_who_has_opened_its_link(tmp_path: Path) -> None:
    async def story(home: House) -> None:
        def visit(door: Door) -> None:
            assert get(door, f"{PAGES}/")[0] == 403
            assert get(door, "/login/guess")[0] == 403
            cookie = enter(door)
            assert get(door, door.link.partition(str(door.server_port))[2])[0] == 403, "it works once"
            assert get(door, f"{PAGES}/", Cookie=cookie)[0] == 200
            assert get(door, f"{PAGES}/", Cookie=cookie, Host="evil.example")[0] == 421
            assert get(door, f"{PAGES}/", Cookie=f"{cookie}x")[0] == 403
            for path in ("/containers/json", f"{PAGES}/../../containers/json", f"{PAGES}/services/../x", "/"):
                status, _, headers = get(door, path, Cookie=cookie)
                assert (status, headers["Location"]) == (303, f"{PAGES}/"), "nothing else of the API"
            assert not home.engine.asked()

        with door_to(home) as door:
            await asyncio.to_thread(visit, door)

    play(tmp_path, story)


def test_the_door_knows_every_page() -> None:
    """Or it would send people to the overview."""
    shapes = {
        route.pattern.pattern.replace("(?P<wanted>[^/]+)", "x") for route in ROUTES if route.method == "GET"
    }
    pages = {path for path in shapes if path.startswith(PAGES)}
    assert {path for path in pages if not KNOWN.fullmatch(f"{path}?a=b")} == set()
    assert len(pages) > 12


def test_other_web_sites_can_make_a_browser_ask_nothing(tmp_path: Path) -> None:
    """It may have a client's certificate, which goes along."""

    async def story(home: House) -> None:
        foreign = (
            {"Origin": "https://evil.example"},
            {"Sec-Fetch-Site": "cross-site"},
            {"Sec-Fetch-Site": "same-site"},
        )

        def post(headers: dict[str, str]) -> int:
            connection = ApiConnection(home.path)
            connection.request(
                "POST", "/services/create", json.dumps(SPEC), {"Content-Type": "text/plain", **headers}
            )
            status = connection.getresponse().status
            connection.close()
            return status

        for headers in foreign:
            assert await asyncio.to_thread(post, headers) == 403
        assert not list(home.backend.store.services.all())
        assert await asyncio.to_thread(post, {"Origin": "http://agent"}) == 201, "its own pages may"

    play(tmp_path, story)


def test_a_link_is_not_good_for_ever(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("swarm_agent.cli.dashboard.LINK_S", 0.0)
    door = Door(ManagerChoice("nowhere"))
    assert not door.opens(door.link.rpartition("/")[2])
    door.server_close()


def test_so_many_pages_are_kept_live(tmp_path: Path) -> None:
    async def story(home: House) -> None:
        streams = []
        for _ in range(DASHBOARD_VIEWERS):
            reader, writer = await asyncio.open_unix_connection(home.path)
            writer.write(f"GET {PAGES}/events HTTP/1.1\r\nHost: x\r\n\r\n".encode())
            assert b"200 OK" in await reader.readuntil(b"\r\n\r\n")
            assert b"data: " in await reader.readuntil(b"\n\n")
            streams.append((reader, writer))
        assert (await home.refusal("GET", f"{PAGES}/events"))[0] == 503
        await create(home)
        for reader, writer in streams:
            assert b"data: " in await reader.readuntil(b"\n\n")
            writer.close()

    play(tmp_path, story)


@pytest.mark.slow
@given(st.text())
def test_text_stays_text(text: str) -> None:
    made = element("p", text, title=text)
    assert made.count("<") == 2
    assert made.count('"') == 2


def test_note_that_repeats_a_finding_with_its_remedy_is_dropped():
    found = finding(
        "VOLUME_MOVED",
        "host1",
        "volume db of db.1",
        "db.1: empty copy",
        quoted="db",
        quoted_node="n",
        scope="",
    )
    assert drop_repeated([f"{found.what}; {found.do}", "other"], [found]) == ["other"]
