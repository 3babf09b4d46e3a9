"""A response that follows 103 Early Hints is never cut. Real HAProxy."""

# ruff: noqa: F811 - fixtures
import subprocess
import time

import pytest

from swarm_agent.https.proxy.configuration import INTERIM
from tests.cluster.https.dying_task import serve_dying_task
from tests.cluster.https.loopback import route, serve
from tests.cluster.https.test_failed_requests import send
from tests.cluster.https.test_route_responses import (  # noqa: F401
    CHUNKED,
    EARLY_HINTS,
    HTML,
    TEXT,
    build_head,
    chunk,
    fetch,
    task,
)
from tests.cluster.network.lab import until

pytestmark = [pytest.mark.part("programs"), pytest.mark.usefixtures("http2_on_every_release")]
LARGE = TEXT * 100


def exchange(host, task, protocol, method, *parts):
    """Send the parts with pauses. Return curl's exit code, the status and the body."""
    command = [*host.build_curl(protocol), "-m30", "--compressed", f"-X{method}", "-w%{http_code}"]
    count = len(task.requests)
    with subprocess.Popen(command, stdout=subprocess.PIPE) as client:
        until(lambda: len(task.requests) > count, "the request")
        for part in parts:
            task.send(part)
            time.sleep(0.1)
        output = client.stdout.read()
    return client.returncode, int(output[-3:]), output[:-3]


def split_response(body, *, is_chunked):
    if is_chunked:
        return build_head(HTML, CHUNKED) + chunk(body[:1000]), chunk(body[1000:]) + chunk(b"")
    return build_head(HTML, f"Content-Length: {len(body)}") + body[:1000], body[1000:]


@pytest.mark.parametrize("compress", [False, True])
def test_response_in_parts_is_complete(host, task, compress):
    serve(host, route(task, compress=compress))
    for protocol, method, is_chunked in (("1.1", "GET", True), ("2", "GET", False), ("2", "POST", True)):
        first, rest = split_response(TEXT, is_chunked=is_chunked)
        for parts in ((EARLY_HINTS, first, rest), (EARLY_HINTS + first, rest)):
            assert exchange(host, task, protocol, method, *parts, None) == (0, 200, TEXT)


@pytest.mark.parametrize("compress", [False, True])
def test_large_response_fails_openly_once_and_then_passes(host, task, compress):
    serve(host, route(task, compress=compress))
    first, rest = split_response(LARGE, is_chunked=True)
    assert exchange(host, task, "1.1", "POST", EARLY_HINTS, first, rest, None)[:2] == (0, 502)
    for protocol, method in (("1.1", "GET"), ("2", "GET"), ("2", "POST")):
        assert exchange(host, task, protocol, method, EARLY_HINTS, first, rest, None) == (0, 200, LARGE)


def test_stream_fails_openly_once_and_then_passes(host, task):
    serve(host, route(task))
    first, rest = split_response(TEXT, is_chunked=True)
    assert exchange(host, task, "1.1", "POST", EARLY_HINTS, first, None)[:2] == (0, 502)
    assert host.ask("read_map", host.directory / INTERIM) == ["b0 -"]
    assert exchange(host, task, "1.1", "POST", EARLY_HINTS, first, rest, None) == (0, 200, TEXT)


def test_response_without_a_body_or_a_length_is_complete(host, task):
    serve(host, route(task))
    for status in (204, 304):
        assert exchange(host, task, "1.1", "POST", EARLY_HINTS, build_head(status=status), None)[1] == status
    task.send(EARLY_HINTS + build_head("Content-Length: 5"), None)
    assert fetch(host, method="HEAD")[0] == 200
    assert exchange(host, task, "1.1", "POST", EARLY_HINTS, build_head() + TEXT, TEXT, b"") == (
        0,
        200,
        TEXT * 2,
    )


def test_held_response_that_its_task_cuts_is_an_error(host, task):
    serve(host, route(task))
    first, _ = split_response(TEXT, is_chunked=True)
    for protocol in ("1.1", "2"):
        assert exchange(host, task, protocol, "POST", EARLY_HINTS, first, b"")[:2] == (0, 502)


@pytest.mark.parametrize("protocol", ["1.1", "2"])
def test_request_runs_once_if_its_task_dies_after_hints_that_have_passed(host, tmp_path, protocol):
    with serve_dying_task(host, tmp_path, "http") as dying:
        host.ask("send", f"add map {host.directory / INTERIM} b0 -")
        paths = ["/ok1", "/close-hints", "/ok2", "/reset-hints", "/ok3"]
        statuses = send(host, protocol, paths, "-dx")
        assert (dying.paths, [one == "200" for one in statuses]) == (paths, ["ok" in one for one in paths])
        pid = host.ask("read_pid")
        assert send(host, protocol, paths)[::2] == ["200"] * 3
        assert host.ask("read_pid") == pid  # older releases crash if they repeat these
