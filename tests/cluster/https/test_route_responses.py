"""Compression, headers and maintenance through the real HAProxy, on loopback."""

import contextlib
import gzip
import queue
import random
import socketserver
import threading
import zlib

import pytest
from msgspec.structs import replace

from swarm_agent.core.objects.labels.route_responses import MAX_HEADER_BYTES, MAX_PAGE_BYTES, parse_headers
from swarm_agent.https.proxy import driver
from swarm_agent.https.proxy.traffic import STATISTICS_COMMAND, parse_rows
from tests.cluster.https.loopback import HOST, SECOND, read_log, route, serve
from tests.cluster.network.lab import until

pytestmark = pytest.mark.part("programs")

TEXT = b"<p>Hello</p>\n" * 200
HTML = "Content-Type: text/html; charset=utf-8"
CHUNKED = "Transfer-Encoding: chunked"
EARLY_HINTS = b"HTTP/1.1 103 Early Hints\r\nLink: </a.css>\r\n\r\n"
HSTS = (("strict-transport-security", "max-age=60"),)


class ScriptedTask(socketserver.ThreadingTCPServer):
    """Sends the bytes that a test puts into ``output``. None ends a response, and b"" its connection."""

    daemon_threads, name = True, "a"

    def __init__(self):
        task = self

        class Handler(socketserver.StreamRequestHandler):
            disable_nagle_algorithm = True

            def handle(self):
                while head := b"".join(iter(lambda: self.rfile.readline().strip(), b"")):
                    task.requests.append(head)
                    for data in iter(task.output.get, None):
                        if not data:
                            return
                        with contextlib.suppress(OSError):  # the rest is not for the next request
                            self.wfile.write(data)

        super().__init__(("127.0.0.1", 0), Handler)
        self.server_port, self.output, self.requests = self.server_address[1], queue.Queue(), []
        threading.Thread(target=self.serve_forever, args=(0.02,), daemon=True).start()

    def handle_error(self, *_):
        pass  # the proxy resets idle connections

    def send(self, *parts):
        for part in parts:
            self.output.put(part)


@pytest.fixture
def task():
    with ScriptedTask() as started:
        yield started
        started.shutdown()


def build_head(*headers, status=200):
    return "\r\n".join((f"HTTP/1.1 {status} X", *headers, "", "")).encode()


def build_response(*headers, status=200, body=TEXT):
    return build_head(f"Content-Length: {len(body)}", *headers, status=status) + body


def chunk(data):
    return b"%x\r\n%b\r\n" % (len(data), data)


@contextlib.contextmanager
def open_response(host, method="GET", path="/", **headers):
    with host.connect() as connection:
        headers = {"Host": HOST, "Accept-Encoding": "br, gzip"} | {
            name.replace("_", "-"): value for name, value in headers.items()
        }
        connection.request(method, path, headers=headers)
        with connection.getresponse() as response:
            if response.status == 103:  # http.client skips only 100
                response.headers, response.will_close = None, False
                response.begin()
            yield response


def fetch(host, task=None, *parts, **request):
    """Return the status, the headers and the body as they were sent."""
    if task:
        task.send(*parts, None)
    with open_response(host, **request) as response:
        return response.status, response.headers, response.read()


def test_text_of_a_known_length_is_compressed(host, task):
    serve(host, route(task, compress=True))
    large = random.Random(1).randbytes(500_000).hex().encode()
    for expected, *parts in (
        (TEXT, build_response(HTML, 'ETag: "v1"', "Accept-Ranges: bytes")),
        (TEXT, build_head(HTML, CHUNKED) + chunk(TEXT[:100]) + chunk(TEXT[100:]) + chunk(b"")),
        (large, build_response("Content-Type: text/css", body=large)),
        *(
            (TEXT, build_response(f"Content-Type: {kind}"))
            for kind in ("application/JSON", "application/ld+json", "image/svg+xml", "application/javascript")
        ),
    ):
        _, headers, body = fetch(host, task, *parts)
        assert (headers.get_all("Content-Encoding"), gzip.decompress(body)) == (["gzip"], expected)
        assert (headers.get_all("Vary"), headers["Accept-Ranges"]) == (["Accept-Encoding"], None)
        assert headers["ETag"] == ('W/"v1"' if b"ETag" in parts[0] else None)
    assert b"accept-encoding: br, gzip" in task.requests[0]


def test_other_responses_stay_as_they_are(host, task):
    serve(host, route(task, compress=True), route(task.server_port, "plain", path="/plain"))
    for request, status, body, *sent in (
        ({}, 200, TEXT, "Content-Type: image/png"),
        ({}, 200, TEXT, "X-Type: none"),
        ({}, 200, TEXT, "Content-Type: text/event-stream"),
        ({}, 200, TEXT, HTML, "Content-Encoding: br"),
        ({}, 200, TEXT, HTML, "Cache-Control: public, No-Transform"),
        ({}, 200, TEXT, HTML, "Content-Digest: sha-256=:AA==:"),
        ({}, 200, TEXT[:511], HTML),
        ({}, 500, TEXT, HTML),
        ({"Range": "bytes=0-2599"}, 206, TEXT, HTML, "Content-Range: bytes 0-2599/9000"),
        ({"path": "/plain"}, 200, TEXT, HTML),
    ):
        response = build_response(*sent, 'ETag: "v1"', status=status, body=body)
        expected = {"content-length": str(len(body)), "etag": '"v1"'} | {
            name.lower(): value for name, value in (line.split(": ") for line in sent)
        }
        for method, before in (("GET", b""), ("POST", EARLY_HINTS)):
            _, headers, received = fetch(host, task, before + response, method=method, **request)
            assert (sorted(headers.items()), received) == (sorted(expected.items()), body)


def test_caches_can_distinguish_the_two_forms(host, task):
    serve(host, route(task, compress=True))
    for request in ({"Accept_Encoding": "identity"}, {"Accept_Encoding": "gzip;q=0"}, {"Range": "bytes=5-"}):
        _, headers, body = fetch(host, task, build_response(HTML, 'ETag: "v1"', "Vary: Cookie"), **request)
        assert (body, headers["Content-Encoding"], headers["ETag"]) == (TEXT, None, '"v1"')
        assert headers.get_all("Vary") == ["Cookie", "Accept-Encoding"]
    for tag in ('W/"v1"', '"v1"'):
        status, headers, _ = fetch(host, task, build_head('ETag: "v1"', status=304), If_None_Match=tag)
        assert (status, headers["ETag"]) == (304, tag)


def test_each_part_of_a_stream_arrives_before_the_next_is_sent(host, task):
    serve(host, route(task, compress=True, headers=HSTS))
    for kind in ("text/event-stream", "text/html", "application/json"):
        task.send(build_head(f"Content-Type: {kind}", CHUNKED) + chunk(TEXT))
        with open_response(host) as response:
            assert (response.getheader("Content-Encoding"), response.read(len(TEXT))) == (None, TEXT)
            for part in (b"one", b"two"):
                task.send(chunk(part))
                assert response.read(3) == part
            task.send(chunk(b""), None)
            assert response.read() == b""


@pytest.mark.parametrize("haproxy_release", ["3.0"], indirect=True)
def test_early_hints_pass_at_once_and_the_page_follows_in_parts(host, task):
    serve(host, route(task, compress=True))
    task.send(EARLY_HINTS)
    with host.connect() as connection:
        connection.request("GET", "/", headers={"Host": HOST, "Accept-Encoding": "gzip"})
        assert connection.sock.recv(1000).startswith(b"HTTP/1.1 103")
        task.send(build_head(HTML, CHUNKED) + chunk(TEXT))
        response, decoder = connection.getresponse(), zlib.decompressobj(31)
        received = b""
        while received != TEXT:
            received += decoder.decompress(response.read1())
        task.send(chunk(b"end") + chunk(b""), None)
        assert decoder.decompress(response.read()) == b"end"


def test_websocket_outlasts_each_change_of_the_labels(host, task, monkeypatch):
    monkeypatch.setattr(driver, "LINGER_S", 0)
    serve(host, route(task, compress=True, headers=HSTS))
    upgrade = {"Connection": "Upgrade", "Upgrade": "websocket", "Sec-WebSocket-Key": "a" * 22 + "=="}
    task.send(build_head("Connection: Upgrade", "Upgrade: websocket", "Sec-WebSocket-Accept: x", status=101))
    with open_response(host, **upgrade) as response:
        assert response.status == 101
        for options in ({}, {"maintenance": True}, {"compress": True}, {}):
            serve(host, route(task, **options))
            task.send(b"frame")
            assert response.fp.read(5) == b"frame"
        task.send(b"")
    until(lambda: not host.count_requests(), "the end of the websocket")
    serve(host, route(task))
    assert len(host.ask("list_servers")) == 1


def test_compressing_route_reports_a_task_that_does_not_respond(host, task):
    serve(host, route(task, compress=True))
    task.send(b"")
    assert fetch(host, method="POST")[0] == 502
    task.send(b"")
    assert gzip.decompress(fetch(host, task, build_response(HTML))[2]) == TEXT  # on the second attempt


def test_route_loses_no_request_while_it_starts_and_stops_compressing(host, tasks, pool):
    serve(host, route(tasks[0]))
    done = threading.Event()
    client = pool.submit(lambda: {host.post()["task"] for _ in iter(done.is_set, True)})
    try:
        for compress in (True, False, True):
            serve(host, route(tasks[0], compress=compress))
        backends = host.ask("list_servers").keys()
        host.stop_agent()
        host.start_agent()
        serve(host, route(tasks[0], compress=True))
    finally:
        done.set()
    assert client.result() == {"a"}
    assert host.ask("list_servers").keys() <= backends


def test_headers_replace_those_of_the_task_and_stay_text(host, task):
    odd = "%[src] %ci 100% \"a\" 'b' # $HOME ${PATH} \\ \\r\\n {x} }{ if TRUE; <<, grüße \u2028 日本\tend"
    label = (
        f"X-Odd: {odd}\nX-Frame-Options: DENY\nServer:\nLink: <a>\nlink: <b>\nSet-Cookie: b=2\nVary: Origin"
    )
    serve(host, route(task, headers=parse_headers(label)), route(task.server_port, "plain", path="/plain"))
    sent = "X-Frame-Options: SAMEORIGIN", "Server: web/1.0", "Set-Cookie: a=1", "Vary: Cookie"
    for status in (200, 404, 500):
        _, headers, _ = fetch(host, task, build_response(*sent, status=status))
        assert headers["X-Odd"].encode("latin-1").decode() == odd
        assert [headers.get_all(name) for name in ("X-Frame-Options", "Server", "Link")] == [
            ["DENY"],
            None,
            ["<a>", "<b>"],
        ]
        assert (headers.get_all("Set-Cookie"), headers.get_all("Vary")) == (
            ["a=1", "b=2"],
            ["Cookie", "Origin"],
        )
    assert fetch(host, task, build_response(), path="/plain")[1]["X-Odd"] is None
    assert "grüße" not in "".join(path.read_text() for path in host.directory.glob("*.*") if path.is_file())


def test_largest_headers_fit_beside_a_full_buffer_and_the_largest_page(host, task):
    lines = [f"X-{number:x}: ".ljust(MAX_HEADER_BYTES // 16 - 1, "v") for number in range(16)]
    headers, page = parse_headers("\n".join(lines)), ("ü%\r\n" * (MAX_PAGE_BYTES // 5)).encode()
    options = {"headers": headers, "compress": True, "sticky": True, "page": page}
    serve(host, route(task, **options))
    for kind in (HTML, "Content-Type: image/png"):
        _, received, _ = fetch(host, task, build_response(kind, body=TEXT * 400))
        assert set(headers) <= set(received.items())
        assert received["Set-Cookie"]
    serve(host, route(task, maintenance=True, **options))
    _, received, body = fetch(host)
    assert (body, set(headers) <= set(received.items())) == (page, True)


def test_maintenance_responds_in_place_of_the_task(host, task):
    cached = (*HSTS, ("cache-control", "max-age=3600"))
    others = (
        route(task.server_port, "api", path="/api"),
        route(task.server_port, "admin", path="/admin", allow=("192.0.2.0/24",), maintenance=True),
    )
    view = serve(host, route(task, maintenance=True, hold=600 * SECOND, headers=cached), *others)
    for method in ("GET", "POST", "HEAD"):
        status, headers, body = fetch(host, method=method)
        assert (status, headers["Retry-After"], headers.get_all("Cache-Control")) == (503, "60", ["no-store"])
        assert (headers["Strict-Transport-Security"], b"maintenance" in body) == (
            "max-age=60",
            method != "HEAD",
        )
    assert fetch(host, path="/admin")[0] == 403
    assert fetch(host, path="/.well-known/acme-challenge/x")[::2] == (200, f"x.{view.thumbprint}".encode())
    assert host.get_plain("/.well-known/acme-challenge/x") == (200, f"x.{view.thumbprint}")
    assert (task.requests, count_errors(host)) == ([], 0)
    assert "maintenance" in until(lambda: read_log(host, "web"), "a record")[0]["Error"]
    assert fetch(host, task, build_response(), path="/api")[0] == 200
    serve(host, route(task))
    assert fetch(host, task, build_response())[0] == 200


def count_errors(host):
    statistics = host.ask("send", STATISTICS_COMMAND, "# pxname,")
    return sum(errors for _, (errors,) in parse_rows(statistics, ("hrsp_5xx",)))


@pytest.mark.parametrize("options", [{}, {"path": "/shop", "compress": True, "hold": SECOND // 5}])
def test_own_page_serves_while_no_task_is_ready(host, task, options):
    page = "<h1>Zurück um 10:00, 100% %[src]</h1>".encode()
    view = serve(host, route(task, page=page, **options))
    assert fetch(host, task, build_response(), path="/shop")[::2] == (200, TEXT)
    host.take(replace(view, targets=()))
    until(lambda: not any(one.enabled for one in host.ask("list_servers").values()), "no server")
    status, headers, body = fetch(host, path="/shop")
    assert (status, headers["Content-Type"], body) == (503, "text/html; charset=utf-8", page)
    until(lambda: count_errors(host) == 1, "the error's count")
    serve(host, route(None, page=b"new", **options))
    assert fetch(host, path="/shop")[2] == b"new"
