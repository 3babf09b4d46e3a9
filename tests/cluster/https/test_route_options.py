"""Fronts, redirects, restrictions, further routes and protocols, through HAProxy 2.6 and 3.0 on loopback."""

import base64
import contextlib
import itertools
import os
import shlex
import signal
import socket
import ssl
import subprocess
import sys
import threading

import grpc
import pytest
from msgspec.structs import replace

from swarm_agent.core.network.model.proxy_view import (
    RouteUsers,
)
from swarm_agent.core.objects.labels.htpasswd import parse_users
from swarm_agent.https.proxy import password_server
from tests.cluster import programs
from tests.cluster.https.haproxy import find_program
from tests.cluster.https.loopback import CLIENT, FRONT, HOST, SECOND, STRANGER, curl, issue_once, route, serve
from tests.cluster.network.lab import run, until

pytestmark = pytest.mark.part("programs")
FORGED = f"-HX-Forwarded-For: {CLIENT}", f"-HX-Real-IP: {CLIENT}", "-HX-Forwarded-Proto: https"
CHALLENGE = "/.well-known/acme-challenge/token"
_ECHO_SERVER = """
import asyncio, websockets
async def echo(connection):
    async for message in connection:
        await connection.send(message)
async def main():
    server = await websockets.serve(echo, "127.0.0.1", 0, ping_interval=None)
    print(server.sockets[0].getsockname()[1], flush=True)
    await server.wait_closed()
asyncio.run(main())
"""


def hash_password(user, password, option="-B"):
    return run(
        *programs.build_command("htpasswd", "usr/bin/htpasswd"), "-nb", *option.split(), user, password
    )


def build_users(*lines):
    return RouteUsers(parse_users("\n".join(lines or [hash_password("ann", "right")]).encode()))


@contextlib.contextmanager
def run_program(command, **options):
    with subprocess.Popen(command, **options) as process:
        try:
            yield process
        finally:
            process.kill()


@contextlib.contextmanager
def run_front(host, command, config, text):
    """The front has the proxy's port on another address, so that it needs no free one."""
    address = FRONT, host.listeners.https_port
    config.write_text(text.replace("@LISTEN", f"{FRONT}:{address[1]}"))
    with run_program([*command, config]):
        until(lambda: socket.create_connection(address, 5), "the front").close()
        yield


def test_front_that_ends_tls_passes_on_the_client(host, tasks, tmp_path):
    serve(host, route(tasks[0]), route(tasks[1], "ops", ("ops.test",), allow=(CLIENT,)), headers=(FRONT,))
    assert "[WARNING]" not in run("sh", "-c", f"{find_program()} -c -f {host.directory}/haproxy.cfg 2>&1")
    (tmp_path / "pem").write_bytes(issue_once(HOST).pem)
    temporary = "".join(
        f"{kind}_temp_path .;" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
    )
    config = f"""daemon off; master_process off; user root; pid pid; events {{}}
        http {{ access_log off; {temporary}
            upstream swarm {{ server 127.0.0.1:{host.listeners.http_port}; keepalive 1; }}
            server {{ listen @LISTEN ssl; ssl_certificate pem; ssl_certificate_key pem;
                location / {{ proxy_pass http://swarm; proxy_bind {FRONT}; proxy_http_version 1.1;
                    proxy_set_header Connection ""; proxy_set_header Host $host;
                    proxy_set_header X-Forwarded-For $proxy_add_x_forwarded_for;
                    proxy_set_header X-Forwarded-Proto $scheme; }} }} }}"""
    nginx = [*programs.build_command("nginx", "usr/sbin/nginx"), "-e", "stderr", "-p", tmp_path, "-c"]
    with run_front(host, nginx, tmp_path / "nginx.conf", config):
        for source, expected in ((CLIENT, 200), (STRANGER, 403), (CLIENT, 200)):
            _, seen = curl(host, "/", *FORGED, "-HX-Forwarded-Host: evil.test", source=source, address=FRONT)
            forwarded = [seen[f"x-forwarded-{key}"] for key in ("for", "proto", "host", "port")]
            assert (forwarded, seen["x-real-ip"]) == ([source, "https", HOST, "443"], source)
            assert curl(host, "/", *FORGED, name="ops.test", source=source, address=FRONT)[0] == expected
    assert curl(host, "/", *FORGED, scheme="http") == (308, f"https://{HOST}/")
    assert curl(host, "/", *FORGED)[1]["x-forwarded-for"] == STRANGER
    assert curl(host, "/", *FORGED, name="ops.test")[0] == 403
    assert CLIENT not in curl(host, "/", f"-HX.Forwarded_For: {CLIENT}")[1].values()


def test_client_is_the_last_address_that_is_not_a_front(host, tasks):
    routes = route(tasks[0]), route(tasks[1], "ops", ("ops.test",), allow=("2001:db8::/33", "192.0.2.0/25"))
    serve(host, *routes, headers=(FRONT, "10.0.0.0/8", "fd00::/8"))
    for chain, client, status in (
        ("192.0.2.1, 192.0.2.128", "192.0.2.128", 403),
        ("192.0.2.200, 192.0.2.127, 10.0.0.1", "192.0.2.127", 200),
        ("192.0.2.1, 10.0.0.1, 192.0.2.200", "192.0.2.200", 403),
        ("2001:db8::1, fd00::1, 10.0.0.1", "2001:db8::1", 200),
        ("2001:db8:8000::1", "2001:db8:8000::1", 403),
        ("c000:201::", "c000:201::", 403),  # it begins with the bits of 192.0.2.1
        ("::ffff:192.0.2.1", "::ffff:192.0.2.1", 200),
        ("192.0.2.1:4711", "192.0.2.1", 200),
        ("192.0.2.200, [2001:db8::1]:4711", "2001:db8::1", 200),
        ("[2001:db8::1]", "2001:db8::1", 200),
        ("[2001:db8::1], 192.0.2.200", "192.0.2.200", 403),
        ("192.0.2.1, unknown", FRONT, 403),
        ("192.0.2.1, unknown, 10.0.0.1", "10.0.0.1", 403),
        ('", 192.0.2.200', "192.0.2.200", 403),
        ('192.0.2.200, "a", b"c\\, 192.0.2.1, 10.0.0.1', "192.0.2.1", 200),
        ("", FRONT, 403),
    ):
        header = f"-HX-Forwarded-For: {chain}"
        assert curl(host, "/", header, source=FRONT)[1]["x-forwarded-for"] == client
        assert curl(host, "/", header, source=FRONT, name="ops.test")[0] == status, chain
    for scheme in ("http", "https"):
        assert curl(host, "/", "-HX-Forwarded-Proto: https, http", source=FRONT, scheme=scheme)[0] == 308
    assert curl(host, "/", source=FRONT, scheme="http")[0] == 308
    serve(host, *routes)
    assert curl(host, "/", *FORGED, source=FRONT)[1]["x-forwarded-for"] == FRONT


def test_unknown_client_does_not_pass_for_an_allowed_front(host, tasks):
    fronts = (FRONT, "10.0.0.0/8")
    serve(host, route(tasks[0], allow=(*fronts, CLIENT)), headers=fronts)
    for chain, status in (
        ("", 200),  # the front's own request
        ("10.0.0.1", 200),
        (f"unknown, {CLIENT}", 200),
        ("unknown", 403),
        ("unknown, 10.0.0.1", 403),
        ("192.0.2.1, 10.0.0.3, 10.0.0.2, 10.0.0.1", 403),
    ):
        assert curl(host, "/", f"-HX-Forwarded-For: {chain}", source=FRONT)[0] == status, chain


@pytest.mark.parametrize("version", ["send-proxy", "send-proxy-v2"])
def test_only_a_listed_balancer_may_use_the_proxy_protocol(host, tasks, tmp_path, version):
    serve(host, route(tasks[0], allow=(CLIENT,)), proxy_protocol=(FRONT,))
    config = "listen front\nbind @LISTEN\n"
    config += f"server a 127.0.0.1:{host.listeners.https_port} source {FRONT} {version}\n"
    with run_front(host, [*shlex.split(find_program()), "-q", "-db", "-f"], tmp_path / "cfg", config):
        assert curl(host, "/", source=CLIENT, address=FRONT)[1]["x-forwarded-for"] == CLIENT
        assert curl(host, "/", *FORGED, address=FRONT)[0] == 403
    assert curl(host, "/", source=CLIENT)[0] == 200
    for source, port, status in ((FRONT, 443, b"200"), (FRONT, 80, b"308"), (STRANGER, 443, b"400")):
        with socket.create_connection(("127.0.0.1", host.listeners.http_port), 30, (source, 0)) as plain:
            head = f"POST / HTTP/1.1\r\nHost: {HOST}\r\nX-Forwarded-Proto: https\r\nContent-Length: 0\r\n\r\n"
            plain.sendall(f"PROXY TCP4 {CLIENT} 127.0.0.1 4711 {port}\r\n{head}".encode())
            assert plain.recv(100).split()[1] == status


def test_redirect_keeps_path_and_query_and_needs_no_task(host):
    www = f"www.{HOST}"
    view = serve(host, route(None, hosts=("*.apps.test", HOST), redirect_from=(www,), allow=(CLIENT,)))
    assert curl(host, "/a%20b?c=d", name=www) == (308, f"https://{HOST}/a%20b?c=d")
    assert curl(host, "/a", name=www, scheme="http") == (308, f"https://{www}/a")
    for name, scheme in itertools.product((HOST, www), ("http", "https")):
        assert curl(host, CHALLENGE, name=name, scheme=scheme) == (200, f"token.{view.thumbprint}")


def test_every_format_of_htpasswd_is_verified_once(host, tasks, monkeypatch):
    calls, verify = [], password_server.verify_password
    monkeypatch.setattr(password_server, "verify_password", lambda *a: calls.append(a) or verify(*a))
    password, formats = "pä:ss word, longer than 16", "mBs25"
    users = build_users(*(hash_password(one, password, f"-{one}") for one in formats))
    view = serve(
        host, route(tasks[0], users=users), route(tasks[1], "ops", ("ops.test",), users=build_users())
    )
    for user in formats:
        attempts = (password, "wrong", password)
        assert [curl(host, "/", f"-u{user}:{one}")[0] for one in attempts] == [200, 401, 200]
    assert len(calls) == 2 * len(formats)
    assert curl(host, "/", f"-unobody:{password}")[0] == 401
    assert curl(host, "/", f"-um:{password}", name="ops.test")[0] == 401
    assert curl(host, "/", f"-um:{password}", "--anyauth")[0] == 200
    both = (base64.b64encode(one.encode()).decode() for one in ("B:wrong", f"m:{password}"))
    assert curl(host, "/", *(f"-HAuthorization: Basic {one}" for one in both))[0] == 401
    for header in ("", "Basic", "Basic =", "Basic Og==", "Bearer abc", "Basic " + "A" * 5000):
        assert curl(host, "/", f"-HAuthorization: {header}")[0] == 401
    assert curl(host, CHALLENGE) == (200, f"token.{view.thumbprint}")


def test_passwords_fail_closed(host, tasks):
    def log_in(*names):
        return [curl(host, "/", f"-u{name}:right")[0] for name in names]

    ann, bob = hash_password("ann", "right"), hash_password("bob", "right")
    serve(host, route(tasks[0], users=build_users(ann, bob)))
    assert log_in("ann") == [200]
    host.stop_agent()
    assert log_in("ann", "bob") == [200, 503]
    os.kill(int(host.ask("read_pid")), signal.SIGKILL)
    until(lambda: curl(host, "/")[0] == 401, "a restart from the files", 30)
    host.start_agent()
    serve(host, route(tasks[0], users=build_users(ann, bob)))
    assert log_in("ann", "bob") == [200, 200]
    serve(host, route(tasks[0], users=build_users(bob)))
    assert log_in("ann", "bob") == [401, 200]
    serve(host, route(tasks[0], users=build_users(bob), allow=(CLIENT,)))
    assert log_in("bob") == [403]
    serve(host, route(tasks[0], users=RouteUsers({})))
    assert log_in("bob") == [503]


@pytest.mark.parametrize(("limit", "attempt"), [("MAX_WAITING", "second"), ("MAX_REQUESTS", "first")])
def test_hung_password_check_delays_no_known_user(host, tasks, pool, monkeypatch, limit, attempt):
    serve(host, route(tasks[0], users=build_users()))
    assert curl(host, "/", "-uann:right")[0] == 200
    busy, release = threading.Event(), threading.Event()
    monkeypatch.setattr(password_server, "verify_password", lambda *_: busy.set() or not release.wait(60))
    monkeypatch.setattr(password_server, limit, 1)
    monkeypatch.setattr(password_server, "TIMEOUT_S", 2)
    try:
        hung = pool.submit(curl, host, "/", "-uann:first")
        assert busy.wait(30)
        assert [curl(host, "/", f"-uann:{one}")[0] for one in (attempt, "right")] == [429, 200]
        assert hung.result()[0] == 503
    finally:
        release.set()


@pytest.mark.usefixtures("http2_on_every_release")
@pytest.mark.parametrize("protocol", ["--http1.1", "--http2"])
def test_no_spelling_gets_past_a_restricted_path(host, tasks, protocol):
    task, names = tasks[0], (HOST, "*.apps.test")
    serve(
        host,
        route(task, hosts=names),
        route(task, "web.admin", names, path="/admin", allow=(CLIENT,)),
        route(task, "web.open", names, path="/admin/open"),
        route(task, "web.hook", ("hook.test",), path="/hook"),
    )
    paths = r"""/admin /admin/ /admin?x //admin /%61dmin /%2561dmin /x/../admin /./admin /x/%2e%2E/admin
        /admin;x /;x/admin /;a%2fb/admin /x/..;/admin /admin%2fx /%2fadmin /\admin /admin%5cx /admin%00
        /admin. /admin%20 /admin%3f //x/admin /admin/open/.. /admin/open/..%2fx /%61dmin/OPEN /ADMIN"""
    for path, name in itertools.product(paths.split(), (HOST, "a.apps.test")):
        assert curl(host, path, protocol, name=name)[0] in (400, 403), path
    for name in (
        "SHOP.test",
        f"{HOST}.",
        f"{HOST}.:443",
        f"{HOST}/x",
        f"{HOST}/admin/open",
        "*.apps.test",
        ":",
    ):
        assert curl(host, "/admin", protocol, f"-HHost: {name}")[0] in (0, 400, 403, 404), name
    for target in ("admin", "admin/x", "/admin#x", f"https://{HOST}/admin", f"https://{HOST}?/admin/open"):
        assert curl(host, "/", protocol, "--request-target", target)[0] in (0, 400, 403), target
    for target in (b"/admin\xa0", b"/admin\x85", "https://hook.test/hook"):
        assert curl(host, "/", protocol, "--request-target", target)[0] in (0, 400), target
    assert curl(host, "/hook/../admin", protocol, name="hook.test")[0] == 400
    assert curl(host, "/;" * 257, protocol)[0] == 400
    assert not task.paths
    fine = [
        "/",
        "/a" * 256,
        "/administrator",
        "/a%2Fb//c;d",
        "/.well-known/x",
        "/admin/open/X.css?a=/../",
        "/100%25",
    ]
    assert {curl(host, path, protocol)[0] for path in fine} == {200}
    assert task.paths == fine
    assert curl(host, "/admin/x", protocol, source=CLIENT)[0] == 200


def test_client_gets_no_tunnel_for_further_requests(host, tasks):
    serve(host, route(tasks[0]))
    for offer, passes in (("h2c", False), ("a, H2", False), ("ssh2", True)):
        _, seen = curl(host, "/", "--http1.1", "-HConnection: Upgrade", f"-HUpgrade: {offer}")
        assert ("h2" in seen.get("upgrade", "").lower()) == passes
    with host.connect() as connection:
        connection.request("CONNECT", f"{HOST}:443", headers={"Host": f"{HOST}:443"})
        assert connection.getresponse().status == 405


def test_websocket_over_http2_is_not_refused_as_a_tunnel(host, websocket_port):
    def send(kind, flags, stream, data):
        client.sock.sendall(len(data).to_bytes(3) + bytes((kind, flags)) + stream.to_bytes(4) + data)

    def receive(kind):
        while True:
            head = frames.read(9)
            data = frames.read(int.from_bytes(head[:3]))
            if head[3] == kind:
                return data

    serve(host, route(websocket_port, allow=("127.0.0.1",)))
    fields = f":method CONNECT :protocol websocket :scheme https :authority {HOST} :path /"
    words = f"{fields} sec-websocket-version 13".encode().split()
    data, headers, settings = 0, 1, 4  # types of frames
    host.context.set_alpn_protocols(["h2"])
    with host.connect() as client, client.sock.makefile("rb") as frames:
        client.sock.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")
        send(settings, 0, 0, b"")
        send(
            headers,
            4,
            1,
            b"".join(
                b"\0%c%b%c%b" % (len(k), k, len(v), v) for k, v in zip(words[::2], words[1::2], strict=True)
            ),
        )
        assert receive(headers)[0] == 0x88  # status 200 in HPACK
        send(data, 0, 1, b"\x81\x82\0\0\0\0hi")
        assert receive(data) == b"\x81\x02hi"


def test_held_request_meets_a_restriction_that_is_added_meanwhile(host, tasks, pool):
    serve(host, route(None, hold=600 * SECOND))
    held = pool.submit(curl, host, "/")
    until(host.count_requests, "the request")
    serve(host, route(None, hold=600 * SECOND, allow=(CLIENT,)))
    assert held.result()[0] == 403
    held = pool.submit(curl, host, "/", source=CLIENT)
    until(host.count_requests, "the request")
    serve(host, route(tasks[0], hold=600 * SECOND, allow=(CLIENT,)))
    assert held.result()[0] == 200


def test_one_task_serves_two_ports_and_the_prefix_is_stripped(host, tasks):
    a, b = tasks
    serve(host, route(a.server_port), route(b.server_port, "web.api", path="/api/v1", strip_path=True))
    for path in ("/api/v1", "/api/v1/", "/api/v1?a=b", "/api/v1/x%20y/?a=b"):
        assert curl(host, path, "-HX-Forwarded-Prefix: /x")[1]["x-forwarded-prefix"] == "/api/v1"
    assert "x-forwarded-prefix" not in curl(host, "/api/v12")[1]
    assert (a.paths, b.paths) == (["/api/v12"], ["/", "/", "/?a=b", "/x%20y/?a=b"])
    serve(host, route(a.server_port), route(a.server_port, "web.moved", path="/api/v1"))
    assert curl(host, "/api/v1")[1]["task"] == "a"


def test_wildcard_covers_one_label_without_routes_of_its_own(host, tasks, tmp_path):
    own = route(tasks[1], "own", ("own.apps.test",), path="/api")
    serve(host, route(tasks[0], hosts=("*.apps.test",)), own)
    (tmp_path / "ca").write_bytes(issue_once("*.apps.test").pem)
    _, seen = curl(host, "/", "--no-insecure", "--cacert", str(tmp_path / "ca"), name="X.apps.test")
    assert (seen["task"], seen["x-forwarded-host"]) == ("a", "x.apps.test")
    assert curl(host, "/", name="x.apps.test", scheme="http") == (308, "https://x.apps.test/")
    assert curl(host, "/api", name="own.apps.test")[1]["task"] == "b"
    for name in ("own.apps.test", "apps.test", "x.y.apps.test"):
        assert curl(host, "/", f"-HHost: {name}", name="x.apps.test")[0] == 404
    serve(host, own)
    assert curl(host, "/", name="x.apps.test")[0] == 0


@pytest.mark.parametrize("protocol", ["h2c", "https"])
def test_grpc_streams_and_trailers_pass(host, pool, protocol):
    handlers = {
        "Echo": grpc.stream_stream_rpc_method_handler(lambda requests, _: requests),
        "Fail": grpc.unary_unary_rpc_method_handler(
            lambda _, call: call.abort(grpc.StatusCode.ABORTED, "why")
        ),
    }
    server, pem = (
        grpc.server(pool, [grpc.method_handlers_generic_handler("t.T", handlers)]),
        issue_once(HOST).pem,
    )
    if protocol == "h2c":
        port = server.add_insecure_port("127.0.0.1:0")
    else:
        port = server.add_secure_port("127.0.0.1:0", grpc.ssl_server_credentials([(pem, pem)]))
    server.start()
    options = [("grpc.ssl_target_name_override", HOST), ("grpc.enable_http_proxy", 0)]
    address, echoed = f"127.0.0.1:{host.listeners.https_port}", threading.Semaphore(0)

    def send():
        for size in (1, 1_000_000):
            yield bytes(size)
            echoed.acquire(timeout=60)

    try:
        for allow in ((), ("127.0.0.1",)):
            serve(host, route(port, protocol=protocol, allow=allow))
            with grpc.secure_channel(address, grpc.ssl_channel_credentials(pem), options) as channel:
                stream = channel.stream_stream("/t.T/Echo")(send(), timeout=30)
                assert [echoed.release() or len(message) for message in stream] == [1, 1_000_000]
                failure = channel.unary_unary("/t.T/Fail").future(b"", timeout=30)
                assert (failure.code(), failure.details()) == (grpc.StatusCode.ABORTED, "why")
    finally:
        server.stop(0).wait()


def test_update_from_http_to_https_tasks(host, tasks, tmp_path):
    (a, b), names = tasks, set()
    (tmp_path / "pem").write_bytes(issue_once("self-signed.test").pem)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "pem")
    context.sni_callback = lambda _, name, __: names.add(name)
    b.get_request = lambda: (context.wrap_socket(b.socket.accept()[0], server_side=True), ("", 0))
    view = serve(host, route(a))
    host.take(replace(view, targets=(a.target(), replace(b.target(), protocol="https"))))
    host.wait_for("a", "b")
    assert names == {HOST}
    until(lambda: "verify none" in (host.directory / "haproxy.cfg").read_text(), "the file")
    host.stop_agent()
    os.kill(int(host.ask("read_pid")), signal.SIGKILL)
    host.wait_for("a", "b")


@pytest.fixture
def websocket_port():
    env = {"PYTHONPATH": str(programs.require("websockets") / "usr/lib/python3/dist-packages")}
    with run_program([sys.executable, "-c", _ECHO_SERVER], env=env, stdout=subprocess.PIPE) as server:
        yield int(server.stdout.readline())


def test_changes_under_load_lose_no_request_and_lift_no_restriction(host, tasks, pool, websocket_port):
    def load(*request):
        with host.connect() as connection:
            return {
                host.post(*request, body=b"", connection=connection)["task"] for _ in iter(done.is_set, True)
            }

    def change(id_="web.admin", fronts=None, **options):
        options = {"users": build_users(), **options}
        serve(host, *steady, route(b, id_, path="/admin", **options), **fronts or {})

    (a, b), done = tasks, threading.Event()
    steady = route(a), route(a, "plain", ("plain.test",)), route(websocket_port, "web.chat", path="/chat")
    login = {"Authorization": f"Basic {base64.b64encode(b'ann:right').decode()}"}
    change()
    pid = host.ask("read_pid")
    with host.connect() as chat:
        upgrade = {
            "Host": HOST,
            "Upgrade": "websocket",
            "Connection": "Upgrade",
            "Sec-WebSocket-Version": "13",
        }
        chat.request("GET", "/chat", headers=upgrade | {"Sec-WebSocket-Key": "A" * 22 + "=="})
        assert chat.sock.recv(4096).startswith(b"HTTP/1.1 101")
        requests = ("/",), ("/", "plain.test"), ("/admin", HOST, login), ("/admin",)
        clients = [pool.submit(load, *request) for request in requests]
        try:
            for number in range(4):
                change(allow=("127.0.0.1", f"10.{number}.0.0/16"))
                change(allow=("127.0.0.0/8",), strip_path=True)
                change(redirect_from=("www.test",), hosts=(HOST, "*.apps.test"))
                change(fronts={"headers": ("127.0.0.1",), "proxy_protocol": (FRONT,)})
                change(f"web.admin.{number}")
                steady += (
                    route(b, f"rpc{number}", path=f"/{number}", protocol=("h2c", "https")[number % 2]),
                )
                host.wait_for("b", path="/admin", headers=login)
                change()
                chat.sock.sendall(b"\x81\x82\0\0\0\0hi")
                assert chat.sock.recv(10) == b"\x81\x02hi"
        finally:
            done.set()
    assert [client.result() for client in clients] == [{"a"}, {"a"}, {"b"}, {401}]
    assert (host.ask("read_pid"), host.condition) == (pid, "")
