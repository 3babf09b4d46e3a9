"""The access log in ``swarmctl`` and the dashboard, and the bounds of its buffer."""

import json

import msgspec
import pytest

from swarm_agent.cli.dashboard import PAGES
from swarm_agent.core.manager.log_reading import _stand_in
from swarm_agent.https.access_log import buffer
from swarm_agent.https.access_log.records import AccessRecord
from tests.unit.core.api.backend_double import NODE_ID, play
from tests.unit.core.api.test_swarmctl_calls import create, swarmctl
from tests.unit.diagnostics.dashboard.test_dashboard import raw
from tests.unit.diagnostics.dashboard.test_dashboard_logs import build_line
from tests.unit.https.api.test_http_routes import label_node, routed


def build_record(second, path):
    record = AccessRecord("192.0.2.1", "shop.test", "GET", path, 503, 9, 0.002, error="no task")
    return build_line(_stand_in(NODE_ID), second, msgspec.json.encode(record).decode())


def test_records_are_sorted_and_stay_text(tmp_path, capsys):
    async def story(home):
        await label_node(home, "true")
        web, api = await create(home, routed("web")), await create(home, routed("api", path="/api"))
        home.backend.lines = [build_record(2, "/<b>\x1b[2J"), build_record(1, "/a")]
        first, second = (await swarmctl(home, capsys, "route", "logs", "web")).splitlines()
        assert (
            first == "2026-01-01T00:00:01.000Z host1 - | 192.0.2.1 GET shop.test/a 503 9B 2ms error: no task"
        )
        assert r"/<b>\x1b[2J" in second
        for name, service in {
            "shop.test/apis": web,
            "https://shop.test/api/x": api,
            "Bücher.test.": await create(home, routed("books", "bücher.test")),
            "v1.test": await create(home, routed("v1", "v1.test", path="/v1")),
            "--unrouted": "-",
        }.items():
            output = await swarmctl(home, capsys, "route", "logs", name, "--json", "--errors", "-n5")
            assert json.loads(output.splitlines()[0])["Request"]["Path"] == "/a"
            query = home.backend.asked_logs
            assert (query.service_id, query.engine) == (service, {"errors": "1", "tail": "5"})
        assert "shop.test/&lt;b&gt;" in (await raw(home, f"{PAGES}/logs/web?access=1"))[2]
        home.backend.lines = [
            msgspec.structs.replace(build_line(_stand_in(NODE_ID), 3, "host2 is missing", True), stream=2)
        ]
        with pytest.raises(SystemExit):
            await swarmctl(home, capsys, "route", "logs", "web")
        assert "warning: host2 is missing" in capsys.readouterr().err

    play(tmp_path, story)


def test_invalid_requests_are_rejected(tmp_path):
    async def story(home):
        async def refuse(target):
            return (await home.refusal("GET", f"/swarm-agent/routes/{target}"))[1]

        await create(home)
        await create(home, routed("shop"))
        assert "no proxy host" in await refuse("shop/logs")
        await label_node(home, "true")
        assert "has no route" in await refuse("web/logs")
        assert "not found" in await refuse("-/logs")
        assert "invalid tail" in await refuse("shop/logs?tail=-1")
        assert "invalid since" in await refuse("shop/logs?since=x")

    play(tmp_path, story)


def test_busy_route_displaces_neither_errors_nor_other_routes():
    records = buffer.RecordBuffer()
    records.add("busy", b"error", is_error=True)
    records.add("quiet", b"request", is_error=False)
    for number in range(10_000):
        records.add("busy", b"%1000d" % number, is_error=False)
    kept = records.list_records("busy", 0, errors_only=False)
    assert (kept[0], int(kept[-1])) == (b"error", 9999)
    assert sum(map(len, kept)) < buffer.MAX_BYTES
    assert records.list_records("quiet", 0, errors_only=False) == [b"request"]
    assert records.has_evicted("busy", 0, errors_only=False)
    assert not records.has_evicted("busy", 0, errors_only=True)
