import socket
import ssl
import threading

import pytest

from swarm_agent.core.ca import ca
from swarm_agent.https.certificates import private_ca
from swarm_agent.https.certificates.jobs import CheckNames
from swarm_agent.https.certificates.name_check import check_names
from tests.lib.pebble import QuietServer

HOST = "shop.example.com"
OURS, OTHER, CLOSED = "127.0.0.1", "127.0.0.2", "127.0.0.3"


@pytest.fixture(scope="module")
def port():
    def respond(handler):
        token = handler.path.removeprefix("/.well-known/acme-challenge/")
        return (200, {}, f"{token}.thumb".encode()) if handler.headers["Host"] == HOST else (404, {}, b"")

    with (
        QuietServer((OURS, 0), respond) as ours,
        QuietServer((OTHER, ours.server_port), lambda _: (200, {}, b"parked")),
    ):
        yield ours.server_port


def check(port, lookup, proxy=OURS, **more):
    return check_names(CheckNames((HOST,), {"node1": proxy}, "thumb", port), lookup, **more)[HOST]


@pytest.mark.parametrize(
    ("proxy", "addresses", "verdict", "detail"),
    [
        (OURS, [OURS], "passed", ""),
        (CLOSED, [OURS], "passed", ""),  # only a load balancer may connect to the proxy hosts
        (OURS, [CLOSED, OURS], "passed", f"resolves to {CLOSED}, which does not respond"),
        (OURS, [CLOSED], "unconfirmed", "(connection refused)"),
        (OURS, [OURS, OTHER, CLOSED], "failed", f"resolves to {OTHER}, which gives a response that"),
        (OTHER, [OURS], "failed", "proxy host node1 does not serve"),
        (CLOSED, [CLOSED], "failed", "no proxy host responds"),
    ],
)
def test_verdict(port, proxy, addresses, verdict, detail):
    result = check(port, lambda _: addresses, proxy)
    assert (result.verdict, bool(result.detail)) == (verdict, bool(detail))
    assert detail in result.detail


@pytest.mark.parametrize(
    ("redirect", "status", "detail", "needs_tls"),
    [
        ((301, f"https://{HOST}"), 200, "", False),
        ((308, f"https://{HOST}:443"), 200, "", False),
        ((301, f"https://{HOST}"), 404, "redirects to HTTPS and then gives a response that", False),
        ((301, f"https://{HOST}"), 525, "(HTTP 525)", True),
        ((301, f"https://{HOST}"), None, "(the TLS handshake failed)", True),
        ((301, "https://other.example.com"), 200, "(HTTP 301)", False),
        ((303, f"https://{HOST}"), 200, "(HTTP 303)", False),
    ],
)
def test_redirect_to_https_is_followed(tmp_path, redirect, status, detail, needs_tls):
    """Without a status, the handshake is refused."""

    def respond(handler):
        return status, {}, f"{handler.path.rpartition('/')[2]}.thumb".encode()

    pem, context = tmp_path / "pem", ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    pem.write_bytes(private_ca.issue(private_ca.create_root("test", ca.SYSTEM), HOST, ca.SYSTEM))
    context.load_cert_chain(pem)
    context.sni_callback = lambda _, name, __: (
        None if status and name == HOST else ssl.ALERT_DESCRIPTION_UNRECOGNIZED_NAME
    )
    with (
        QuietServer((OURS, 0), lambda it: (redirect[0], {"Location": redirect[1] + it.path}, b"")) as front,
        QuietServer((OURS, 0), respond, context) as secure,
    ):
        job = CheckNames((HOST,), {}, "thumb", front.server_port, secure.server_port)
        result = check_names(job, lambda _: [OURS])[HOST]
    assert (result.verdict, result.needs_tls) == ("failed" if detail else "passed", needs_tls)
    assert detail in result.detail


def test_unknown_name_fails(port):
    def lookup(_):
        raise socket.gaierror(-2, "Name or service not known")

    assert check(port, lookup).detail == f"{HOST} cannot be resolved (Name or service not known)"


def test_hanging_lookup_fails_at_the_timeout(port):
    released = threading.Event()
    assert "hangs" in check(port, lambda _: released.wait() and [], timeout_s=0.05).detail
    released.set()
