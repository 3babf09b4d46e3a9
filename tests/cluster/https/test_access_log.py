"""The access log against the real HAProxy, on loopback."""

import os
import signal
import socket
import ssl
import subprocess

import pytest
from msgspec.structs import replace

from swarm_agent.core.network.model.proxy_view import ProxyRoute, ProxyTarget, RouteUsers
from swarm_agent.core.objects.stored.certificate_records import TrustedFronts
from tests.cluster.https.loopback import HOST, build_view, follow_log, freeze_agent, read_log
from tests.cluster.network.lab import until

pytestmark = [pytest.mark.part("programs"), pytest.mark.usefixtures("haproxy_release")]
ROUTES = (ProxyRoute("web", "web", (HOST,)), ProxyRoute("api", "api", (HOST,), "/api"))


def wait_for_error(host, service, reason):
    def find():
        return [record for record in read_log(host, service) if reason in record["Error"]]

    until(find, f"{reason!r} in the log of {service}", 20)
    return find()[-1]


def list_paths(records):
    return [record["Path"] for record in records if record.get("Path")]


def serve(host, task, *targets, routes=ROUTES):
    view = build_view(task.target(), *targets, routes=routes)
    host.take(view)
    host.wait_for(task.name)
    return view


def read_ring(host):
    return host.ask("send", "show events access", "")


def test_proxy_errors_are_logged_with_their_reason(host, tasks):
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        target = ProxyTarget("dead", "d", "node", *closed.getsockname())
        serve(host, tasks[0], target, routes=(*ROUTES, ProxyRoute("dead", "dead", (HOST,), "/dead")))
        host.post("/dead")
    assert wait_for_error(host, "dead", "refused the connection")["TaskID"] == "d"
    host.post("/api/x")
    record = wait_for_error(host, "api", "no ready task")
    expected = {"Client": "127.0.0.1", "Host": HOST, "Method": "POST", "Path": "/api/x", "Status": 503}
    assert record | expected == record
    host.post(host="other.test")
    assert wait_for_error(host, "-", "no route has")["Host"] == "other.test"
    with pytest.raises(OSError, match="SSL"):
        host.connect("a\x1b[2j b")
    assert wait_for_error(host, "-", "no certificate for this name")["Host"] == "a%1B[2j%20b"
    # The copy keeps the connection open, because a reset can overtake the client's alert.
    with socket.create_connection(("127.0.0.1", host.listeners.https_port)) as plain:
        with pytest.raises(ssl.SSLCertVerificationError):
            ssl.create_default_context().wrap_socket(plain.dup(), server_hostname=HOST)
        wait_for_error(host, "web", "does not trust the certificate")
    for options, service, reason in (
        ("--tls-max 1.2 --ciphers AES128-SHA", "web", "no supported cipher"),
        ("--tls-max 1.1 --ciphers DEFAULT@SECLEVEL=0", "-", "lacks TLS 1.2"),
        (f"-H a:{'x' * 65000}", "web", "headers are too large"),
        ("-X POST", "web", "without a response"),  # the task fails without a Content-Length
    ):
        subprocess.run([*host.build_curl("1.1"), *options.split()], capture_output=True, check=False)
        wait_for_error(host, service, reason)
    assert list_paths(read_log(host, "api")) == ["/api/x"]


def test_ordinary_requests_are_logged_only_while_followed(host, tasks):
    serve(host, tasks[0], tasks[1].target("api"))
    host.post("/unwanted")
    records, reading = follow_log(host, "web", follow="1", tail="0")
    until(lambda: host.ask("read_map", host.directory / "logged.map"), "logging", 20)
    host.post("/api/unwanted")
    for protocol in ("1.1", "2"):
        curl = host.build_curl(protocol, f"/{protocol}?key=SECRET/SECRET")
        subprocess.run([*curl, "-dSECRET", "-uSECRET:SECRET", "-ba=SECRET", "-eSECRET"], check=True)
    host.post(f"https://SECRET:SECRET@{HOST}/absolute?SECRET")
    host.post("/fail")
    until(lambda: "/fail" in list_paths(records), "the records", 20)
    assert list_paths(records)[:2] == ["/1.1", "/2"]
    assert list_paths(read_log(host, "web", errors="1", tail="1")) == ["/fail"]
    reading.cancel()
    until(lambda: not host.ask("read_map", host.directory / "logged.map"), "the end of logging", 20)
    host.post("/unwanted")
    assert [word for word in ("SECRET", "unwanted") if word in read_ring(host)] == []


def test_label_logs_every_request_and_refusals_name_the_client(host, tasks):
    routes = (
        ProxyRoute("web", "web", (HOST,), redirect_from=("www.test",), log_all=True),
        ProxyRoute("api.office.80.http", "api", ("office.test",), allow=("10.0.0.0/8",)),
        ProxyRoute("api", "api", ("*.api.test",), users=RouteUsers({b"ann": b"x"})),
    )
    fronts = TrustedFronts(headers=("127.0.0.1/32",))
    host.take(replace(build_view(tasks[0].target(), routes=routes), fronts=fronts))
    host.wait_for("a")
    until(lambda: host.post("/ok") and "/ok" in list_paths(read_log(host, "web")), "a record", 20)
    host.post("/moved", "www.test")
    host.post(host="office.test", headers={"X-Forwarded-For": "192.0.2.7"})
    host.post(host="a.api.test")
    assert wait_for_error(host, "api", "allow list")["Client"] == "192.0.2.7"
    assert wait_for_error(host, "api", "password is missing")["Status"] == 401
    assert list_paths(read_log(host, "web"))[-1] == "/moved"


def test_records_survive_a_restart_of_the_agent_or_haproxy(host, tasks):
    view = serve(host, tasks[0])
    host.stop_agent()
    host.post("/api/1")
    host.start_agent()
    host.take(view)
    wait_for_error(host, "api", "no ready task")
    pid = host.ask("read_pid")
    os.kill(int(pid), signal.SIGKILL)
    until(lambda: host.agent.access_log._pid not in ("", pid), "a new process", 30)
    host.post("/api/2")
    until(lambda: list_paths(read_log(host, "api")) == ["/api/1", "/api/2"], "both records", 20)


def test_frozen_agent_blocks_no_request_and_the_gap_is_reported(host, tasks):
    serve(host, tasks[0])
    host.post("/api/first")
    records, reading = follow_log(host, "api", follow="1")
    until(lambda: records, "the first record", 20)
    with freeze_agent(host), host.connect() as connection:
        for _ in range(5000):  # twice the ring
            assert host.post("/" + "x" * 900, "other.test", body=b"", connection=connection) == {"task": 404}
        assert host.post(connection=connection)["task"] == "a"
    until(lambda: host.post("/api/last") and "dropped" in str(records), "a warning", 30)
    reading.cancel()
    assert list_paths(read_log(host, "api"))[0] == "/api/first"
