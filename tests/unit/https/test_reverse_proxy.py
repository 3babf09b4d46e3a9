"""The decisions of a proxy host that need no HAProxy. tests/cluster/https runs the real one."""

import asyncio
from unittest import mock

import pytest

from swarm_agent.core.network.host.avoidance import UnreachablePeers
from swarm_agent.core.network.model.contract import NetworkView
from swarm_agent.core.network.model.proxy_view import ProxyRoute, ProxyTarget, ProxyView
from swarm_agent.core.objects.examination import PROXY_ERRORS, TASK_ERRORS
from swarm_agent.core.objects.samples import TrafficSample, sum_traffic
from swarm_agent.https.proxy import controller, route_map
from swarm_agent.https.proxy.configuration import BACKENDS, CONFIG, FRONTS, HOSTS, ROUTES, ProxyListeners
from swarm_agent.https.proxy.double_counts import DoubleCountFilter
from swarm_agent.https.proxy.driver import ProxyDriver
from swarm_agent.https.proxy.failing_routes import FailingRoutes
from swarm_agent.https.proxy.rules import assign_backends, classify_targets
from swarm_agent.https.proxy.runtime_api import (
    ProxyCommandRejected,
    ProxyProcess,
    ProxyUnavailable,
    RuntimeApi,
)
from swarm_agent.https.proxy.traffic import TrafficMeter

FAR = frozenset({"far"})


@pytest.mark.parametrize(
    ("ready", "alone", "levels", "expected"),
    [
        (True, False, 0, "ready"),
        (True, False, 1, "draining"),
        (True, False, 2, "draining"),
        (True, False, 3, "aborted"),
        (True, True, 3, "ready"),
        (False, False, 1, "draining"),
        (False, True, 2, "aborted"),
    ],
)
def test_task_on_an_unreachable_peer(ready, alone, levels, expected):
    targets = [
        ProxyTarget("web", "a", "far", "", 80, ready),
        ProxyTarget("web", "b", "near", "", 80, not alone),
    ]
    assert classify_targets(targets, UnreachablePeers(*[FAR] * levels))["a"].value == expected


def test_backend_is_not_reused_while_the_old_route_is_in_force():
    routes = [ProxyRoute(name, name, ()) for name in ("kept", "new")]
    assert assign_backends(routes, {"gone": "b0", "kept": "b5"}, {"b1"}) == {"kept": "b5", "new": "b2"}
    assert assign_backends(routes, {name: name for name in BACKENDS}, ()) == {}


def test_totals_continue_across_a_restart_of_haproxy():
    def record(pid, now, requests, errors):
        text = f"# pxname,svname,stot,econ,eresp,hrsp_5xx,rtime,\nb0,BACKEND,{requests},,,{errors},20,"
        meter.record(text, pid, {"web": "b0"}, now)
        return meter.totals["web", ""][:2], meter.route_rates.get("web")

    meter = TrafficMeter()
    assert record("1", 0, 100, 10) == ((0, 0), None)
    assert record("1", 10, 120, 15) == ((20, 5), TrafficSample(2, 0.5, 0.02))
    assert record("2", 20, 0, 0) == ((20, 5), None)
    assert record("2", 30, 10, 0) == ((30, 5), TrafficSample(1, 0, 0.02))


@pytest.mark.parametrize(
    ("readings", "expected"),
    [
        ([(5, 5, 0)] * 3, [PROXY_ERRORS]),
        ([(20, 19, 19)] * 3, [TASK_ERRORS]),
        ([(500, 500, 0)] * 2, []),  # too short
        ([(1, 1, 0)] * 9, []),  # too few
        ([(1, 1, 0), None, None] * 10, [PROXY_ERRORS]),
        ([(10, 8, 8)] * 9, []),
        ([(5, 5, 0)] * 9 + [(1, 0, 0)], []),
        ([(5, 5, 0)] * 9 + [None] * 90, []),
    ],
)
def test_route_is_failing_while_nearly_all_requests_fail(readings, expected):
    failing, view = FailingRoutes(), ProxyView(targets=(ProxyTarget("web", "a", "near", "", 80),))
    good = by_task = by_proxy = 0
    for number, one in enumerate([None, *readings]):
        requests, errors, responses = one or (0, 0, 0)
        good, by_task, by_proxy = good + requests - errors, by_task + responses, by_proxy + errors - responses
        header = "# pxname,svname,stot,econ,eresp,hrsp_1xx,hrsp_2xx,hrsp_3xx,hrsp_4xx,hrsp_5xx,"
        failing.record(
            view, f"{header}\nb0,a,1,0,{by_proxy},0,{good},0,0,{by_task},", {"web": "b0"}, 10.0 * number
        )
    assert [trouble.what for trouble in failing.troubles] == expected


def test_failure_that_haproxy_counts_twice_counts_once():
    def correct(pid, row, repeated=0):
        header = "# pxname,svname,eresp,stot,scur,hrsp_2xx,hrsp_3xx,hrsp_4xx,hrsp_5xx,wretr,"
        corrected = errors.correct(f"{header}\nb0,a,{row},0,0,0,{repeated},", pid)
        return int(corrected.splitlines()[1].split(",")[2])

    errors = DoubleCountFilter()
    assert correct("1", "6,10,0,7") == 3
    assert correct("1", "6,15,5,7") == 3  # five requests wait
    assert correct("1", "16,15,0,7") == 8  # and fail
    assert correct("1", "17,16,0,8") == 8  # a connection is reset after its response
    assert correct("2", "1,20,0,19") == 1
    assert correct("2", "1,22,0,20", repeated=2) == 2  # a GET succeeds at its second attempt


def test_latency_of_several_hosts_is_weighted_by_their_requests():
    assert sum_traffic([TrafficSample(3, 1, 1), TrafficSample(1, 0, 5)]) == TrafficSample(4, 1, 2)
    assert sum_traffic([]) == TrafficSample()


def test_response_that_is_cut_off_is_no_success(tmp_path):
    async def close(reader, writer):
        await reader.readline()
        writer.close()

    async def main():
        async with await asyncio.start_unix_server(close, tmp_path / "s"):
            await RuntimeApi(tmp_path / "s").send("enable server b0/a")

    with pytest.raises(ProxyUnavailable, match="before the end of a response"):
        asyncio.run(main())


@pytest.mark.parametrize(("installed", "message"), [(False, "is not installed"), (True, "is not running")])
def test_missing_haproxy_is_a_condition(tmp_path, monkeypatch, installed, message):
    monkeypatch.setattr(controller, "TIMEOUT_S", 0)
    if installed:
        (tmp_path / "certificates").mkdir()

    async def main():
        messages = asyncio.Queue()
        proxy = controller.ReverseProxy(
            tmp_path, lambda: asyncio.sleep(0), lambda _, m: messages.put_nowait(m)
        )
        running = asyncio.create_task(proxy.run())
        proxy.take(NetworkView("own", 1, "", proxy=ProxyView()), UnreachablePeers())
        assert message in await messages.get()
        proxy.take(NetworkView("own", 1, ""), UnreachablePeers())
        while await messages.get():
            pass
        running.cancel()

    asyncio.run(main())


def test_full_backlog_is_reported_as_no_response(tmp_path, monkeypatch):
    async def refuse(path):
        raise BlockingIOError(11, "Resource temporarily unavailable")

    monkeypatch.setattr(asyncio, "open_unix_connection", refuse)
    with pytest.raises(ProxyUnavailable, match="HAProxy does not respond"):
        asyncio.run(RuntimeApi(tmp_path / "s").send("show info"))


def test_routes_of_one_service_add_up():
    meter = TrafficMeter()
    for now in (0, 10, 20):
        rows = (f"b{n},{name},{now * n},,,0,{n}000," for n in (1, 3) for name in ("a", "BACKEND"))
        text = "\n".join(("# pxname,svname,stot,econ,eresp,hrsp_5xx,rtime,", *rows))
        meter.record(text, "1", {"web": "b1", "web.api": "b3"}, now)
    assert meter.route_rates["web"] == meter.target_rates["a"] == TrafficSample(4, 0, 2.5)
    assert meter.totals == dict.fromkeys((("web", ""), ("web", "a")), (80, 0, 2.5))


def test_backends_are_recovered_from_the_map():
    routes = [
        ProxyRoute("a", "a", ("*.a.test",)),
        ProxyRoute("b.api.80.h2c", "b", ("b.a.test",), "/x", redirect_from=("c.test",), allow=("::1/128",)),
        ProxyRoute("waiting", "waiting", ("d.test",)),
    ]
    backends = {"a": "b10", "b.api.80.h2c": "b7"}
    assert route_map.parse_backends(route_map.build_lines(routes, backends)) == backends


def test_running_process_without_the_maps_of_fronts_gets_the_files_for_its_reload(tmp_path):
    def replace_map(path, _lines):
        if path.name not in (ROUTES, HOSTS):  # as in 0.6 and 0.7
            raise ProxyCommandRejected("Unknown map identifier")

    driver = ProxyDriver(tmp_path, ProxyListeners())
    api = driver.api = mock.AsyncMock(RuntimeApi)
    api.describe_process.return_value = ProxyProcess("", (2, 6))
    api.replace_map.side_effect = replace_map
    api.read_map.return_value, api.list_servers.return_value = [], {}
    api.list_certificates.return_value, api.list_loaded_certificates.return_value = set(), set()
    (tmp_path / "certificates").mkdir()

    is_unfinished = asyncio.run(driver.apply(ProxyView(), UnreachablePeers()))

    assert driver.is_outdated
    assert not is_unfinished
    assert {CONFIG, *FRONTS} <= {path.name for path in tmp_path.iterdir()}
