"""Real web servers behind the real HAProxy.

Chance decides which requests meet a connection that the server is closing. These tests therefore check what
happens to each such request, and limit their number only by the connections that were closed.
"""

from collections import Counter

import pytest

from swarm_agent.https.proxy import configuration, controller
from tests.cluster.https.loopback import HOST, reserve_port, route, serve
from tests.cluster.https.real_servers import REQUESTS_PER_WORKER, SERVERS, list_served, run_server
from tests.cluster.network.lab import run, until

pytestmark = [pytest.mark.part("programs"), pytest.mark.parametrize("server", SERVERS)]

REQUESTS, CLIENTS = 1500, 8
CLOSED_CONNECTIONS = REQUESTS // REQUESTS_PER_WORKER * CLIENTS  # at most


@pytest.fixture
def _settings(monkeypatch):
    """A fast machine would reach the rate at which a route's first dropped requests are not repeated."""
    monkeypatch.setitem(configuration._NAMES, "busy_rate", 10**6)
    monkeypatch.setattr(controller, "SAMPLE_INTERVAL_S", 0.2)


@pytest.fixture(autouse=True)
def _task(_settings, host, server, tmp_path):
    with reserve_port() as port, run_server(server, tmp_path, port):
        serve(host, route(port))
        yield


def send(host, path, *options):
    """Return the status of each request, by its path."""
    port = host.listeners.https_port
    fixed = f"-ks -m60 --http1.1 --noproxy * --resolve {HOST}:{port}:127.0.0.1 -o/dev/null".split()
    origin = f"https://{HOST}:{port}"
    output = run("curl", *fixed, "-w%{url} %{http_code}\n", *options, origin + path, check=False)
    return dict(line.removeprefix(origin).split() for line in output.splitlines())


def send_load(host, *options):
    """Return the paths that got 200."""
    statuses = send(host, f"/[1-{REQUESTS}]", "--parallel", "--parallel-max", str(CLIENTS), *options)
    print(Counter(statuses.values()))
    assert len(statuses) == REQUESTS
    assert set(statuses.values()) <= {"200", "502"}
    return {path for path, status in statuses.items() if status == "200"}


def test_closed_connections_fail_only_a_get_that_was_repeated(host):
    meter = host.agent.meter
    until(lambda: ("web", "") in meter.totals, "the first reading of the counters")
    failed = REQUESTS - len(send_load(host))
    until(lambda: meter.totals["web", ""].requests >= REQUESTS, "the route's counters")
    assert meter.totals["web", ""].requests == REQUESTS, "curl has repeated a request itself"
    repeated = meter.totals["web", "task"].requests - REQUESTS
    assert failed <= repeated <= CLOSED_CONNECTIONS


def test_closed_connections_fail_only_a_post_that_was_not_served(host, tmp_path):
    succeeded = send_load(host, "-dx")
    until(lambda: len(list_served(tmp_path)) >= len(succeeded), "nginx to write its log")
    assert sorted(list_served(tmp_path)) == sorted(succeeded)
    assert REQUESTS - len(succeeded) <= CLOSED_CONNECTIONS


def test_early_response_to_an_upload_reaches_the_client(host, tmp_path):
    (tmp_path / "body").write_bytes(bytes(20_000_000))
    statuses = send(host, "/refuse?[1-20]", "-HExpect:", "--data-binary", f"@{tmp_path}/body")
    assert Counter(statuses.values()) == {"401": 20}
