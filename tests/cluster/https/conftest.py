import concurrent.futures

import pytest

from swarm_agent.https.proxy import configuration
from tests.cluster.https.loopback import Task, run_proxy_host
from tests.cluster.programs import require


@pytest.fixture(params=["2.6", "3.0"])
def haproxy_release(request, monkeypatch, tmp_path):
    """Repeats a test with the HAProxy of Debian 13, which needs its own C library."""
    if request.param == "3.0":
        root = require("haproxy-3.0")
        loader = next(root.glob("usr/lib/*-linux-gnu/ld-linux*"))
        script = tmp_path / "haproxy"  # the master process executes it again
        command = f'{loader} --argv0 "$0" --library-path {loader.parent} {root}/usr/sbin/haproxy'
        script.write_text(f'#!/bin/sh\nexec {command} "$@"\n')
        script.chmod(0o755)
        monkeypatch.setenv("SWARM_TEST_HAPROXY", str(script))


@pytest.fixture
def http2_on_every_release(monkeypatch):
    """Lets curl stand for a client that offers only HTTP/2, which it cannot do itself."""
    monkeypatch.setattr(configuration, "_HTTP1_FIRST", configuration._HTTP2_FIRST)


@pytest.fixture
def host(haproxy_release):
    with run_proxy_host() as proxy_host:
        yield proxy_host


@pytest.fixture
def tasks():
    started = [Task(name) for name in "ab"]
    yield started
    for task in started:
        task.release.set()
        task.shutdown()
        task.server_close()


@pytest.fixture
def pool():
    with concurrent.futures.ThreadPoolExecutor(8) as executor:
        yield executor
