"""Which spellings of a path reach a task, and the window for uploads, through HAProxy 2.6 and 3.0."""

import struct

import pytest

from tests.cluster.https.loopback import CLIENT, HOST, curl, route, serve

pytestmark = pytest.mark.part("programs")
ESCAPES = r"""../x .. ..?a a/../../x /../x %2e%2E/x .%2e/x ..%2fx a%2f..%2f..%2fx %252e%252e%252fx
    %%32%65%%32%65/x %25252525252e./x ..\x a\..\..\x ..%5cx ..%255cx ..;/x ..;a=b/x ..%3b/x ..%00x ..%20/x
    .%09./x ..%3fx ..%23x %c0%ae%c0%ae/x ..%c0%afx %u002e%u002e/x"""
ORDINARY = """a%2Fb a..b ..a a../b ... v1...v2 .well-known/x ./a a//b a;b=.. a?b=/../..%2f 100%25 a%252Fb
    %C3%A4%20b"""


@pytest.mark.usefixtures("http2_on_every_release")
@pytest.mark.parametrize("protocol", ["--http1.1", "--http2"])
@pytest.mark.parametrize("kind", ["plain", "stripped", "fronted", "restricted"])
def test_no_spelling_leaves_the_path_of_a_route(host, tasks, protocol, kind):
    def request(target, *options):
        return curl(host, "/", protocol, "--request-target", target, *options, source=CLIENT)[0]

    allow = (CLIENT,) if kind == "restricted" else ()
    only = route(tasks[0], path="/public", strip_path=kind == "stripped", allow=allow)
    serve(host, only, headers=(CLIENT,) if kind == "fronted" else ())
    assert [rest for rest in ESCAPES.split() if request(f"/public/{rest}") != 400] == []
    for target in ("/public../x", "/public%2f../x", "/public;/../x", "//public/x"):
        assert request(target) == 404, target
    absolute = (f"https://{HOST}/public/../x", f"https://{HOST}?/public/", f"x://{HOST}/public/")
    for target in (*absolute, "/public/.\t./x", "/public/..#", "/public/a#/../../x", b"/public/..\xa0"):
        assert request(target) in (0, 400, 404), target
    for name in (f"{HOST}:1/x?", f"{HOST}:1\\x#"):  # some programs join the host and the path
        assert request("/public/", f"-HHost: {name}") in (0, 400, 404), name
    assert not tasks[0].paths
    assert [rest for rest in ORDINARY.split() if request(f"/public/{rest}") != 200] == []
    prefix = "" if kind == "stripped" else "/public"
    assert tasks[0].paths == [f"{prefix}/{rest}" for rest in ORDINARY.split()]


def test_only_routes_with_a_path_are_confined(host, tasks):
    names = (HOST, "*.apps.test")
    serve(host, route(tasks[0], hosts=names), route(tasks[1], "hook", names, path="/hook"))
    for name in (HOST, "a.apps.test"):
        assert [curl(host, path, name=name)[0] for path in ("/a/../b", "/hook/../b")] == [200, 400]
    assert curl(host, "/", "--http1.1", "--request-target", f"https://{HOST}/hook/a")[0] == 200


def test_wholly_restricted_site_accepts_every_path(host, tasks):
    site, paths = route(tasks[0], allow=(CLIENT,)), ("//api/v1", "/wiki/...", "/a/../b", "/a" * 300)
    for others in ((), (route(tasks[1], "web.ws", path="/ws", allow=(CLIENT,)),)):
        serve(host, site, *others)
        assert {curl(host, path, source=CLIENT)[0] for path in paths} == {200}
        assert {curl(host, path)[0] for path in paths} == {403}
    for id_ in ("web.admin", "admin"):
        serve(host, site, route(tasks[0], id_, path="/admin", allow=("192.0.2.1",)))
        assert curl(host, "//admin", source=CLIENT)[0] == 400


def test_http2_client_may_send_a_megabyte_in_each_round_trip(host, tasks):
    settings, initial_window_size, default = 4, 4, 65535  # RFC 9113, section 6.5
    serve(host, route(tasks[0]))
    host.context.set_alpn_protocols(["h2"])
    with host.connect() as client, client.sock.makefile("rb") as frames:
        client.sock.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + struct.pack("3xB5x", settings))
        head = frames.read(9)
        assert head[3] == settings
        values = dict(struct.iter_unpack("!HI", frames.read(int.from_bytes(head[:3]))))
    assert values.get(initial_window_size, default) >= 2**20
