"""Real web servers behind the real HAProxy, with Traefik in front of the same server as the yardstick."""

import contextlib
import json
import subprocess
from collections import Counter

import pytest

from swarm_agent.https.proxy import configuration
from tests.cluster import programs
from tests.cluster.https.loopback import HOST, issue_once, reserve_port, route, serve
from tests.cluster.https.real_servers import SERVERS, run_server
from tests.cluster.network.lab import run, until

pytestmark = [pytest.mark.part("programs"), pytest.mark.parametrize("server", SERVERS)]

REQUESTS = 1500
STRAY_FAILURES = REQUESTS // 200  # of POSTs, by chance


@pytest.fixture(autouse=True)
def _never_busy(monkeypatch):
    """A fast machine would reach the rate at which a route's first dropped requests are not repeated."""
    monkeypatch.setitem(configuration._NAMES, "busy_rate", 10**6)


@pytest.fixture
def task_port(host, server, tmp_path):
    with reserve_port() as port, run_server(server, tmp_path, port):
        serve(host, route(port))
        yield port


@contextlib.contextmanager
def run_traefik(folder, task_port):
    """Yield its port."""
    (folder / "pem").write_bytes(issue_once(HOST).pem)
    routes = {
        "http": {
            "routers": {"web": {"rule": f"Host(`{HOST}`)", "service": "web", "tls": {}}},
            "services": {"web": {"loadBalancer": {"servers": [{"url": f"http://127.0.0.1:{task_port}"}]}}},
        },
        "tls": {"certificates": [{"certFile": f"{folder}/pem", "keyFile": f"{folder}/pem"}]},
    }
    (folder / "routes.yml").write_text(json.dumps(routes))
    with reserve_port() as port:
        options = f"--entrypoints.https.address=127.0.0.1:{port}", "--global.checknewversion=false"
        command = [programs.download_traefik(), *options, f"--providers.file.filename={folder}/routes.yml"]
        with subprocess.Popen(command, stdout=subprocess.DEVNULL) as process:
            try:
                until(lambda: send(port, "/") == {"200": 1}, "Traefik", 60)
                yield port
            finally:
                process.kill()


def send(port, path, *options):
    """Return how often each status came."""
    fixed = f"-ks -m60 --http1.1 --noproxy * --resolve {HOST}:{port}:127.0.0.1 -o/dev/null".split()
    return Counter(
        run("curl", *fixed, "-w%{http_code} ", *options, f"https://{HOST}:{port}{path}", check=False).split()
    )


def test_closed_connections_cause_no_more_errors_than_behind_traefik(host, task_port, tmp_path):
    load = f"/[1-{REQUESTS}]", "--parallel", "--parallel-max", "8"
    with run_traefik(tmp_path, task_port) as traefik:
        for options, tolerance in (((), 0), (("-dx",), STRAY_FAILURES)):
            ours, theirs = (send(port, *load, *options) for port in (host.listeners.https_port, traefik))
            print(options, ours, theirs)
            assert ours.keys() <= {"200", "502"}
            assert ours["502"] <= (REQUESTS - theirs["200"]) * (2 if tolerance else 1) + tolerance


@pytest.mark.usefixtures("task_port")
def test_early_response_to_an_upload_reaches_the_client(host, tmp_path):
    (tmp_path / "body").write_bytes(bytes(20_000_000))
    upload = "/refuse?[1-20]", "-HExpect:", "--data-binary", f"@{tmp_path}/body"
    assert send(host.listeners.https_port, *upload) == {"401": 20}
