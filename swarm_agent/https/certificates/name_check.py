"""Finds out whether a CA could validate a name, by requesting a challenge's response as the CA would.

Comparing the addresses in DNS with the hosts' would fail behind NAT and load balancers. The first rule that
applies gives the verdict:

1. A proxy host gives another response, so it does not have the route yet: failed.
2. The name has no address, or one that gives another response: failed.
3. One of its addresses gives the right response: passed.
4. A proxy host gives it: unconfirmed. Many routers do not forward their public address from the inside.
5. Nothing responds: failed.

A redirect to the same URL with HTTPS is followed, as CDNs send it. Others are not, so that no outside server
can direct the leader's requests.
"""

from __future__ import annotations

import contextlib
import http.client
import ipaddress
import secrets
import socket
import ssl
import threading
import time
from collections.abc import Callable, Iterable, Mapping
from typing import NamedTuple

from swarm_agent.https.certificates.jobs import CheckNames, NameCheck

TIMEOUT_S = 40.0
PROBE_TIMEOUT_S = 3.0
MAX_ADDRESSES = 5  # of a name, and of proxy hosts
_REDIRECTS = (301, 302, 307, 308)  # those that a CA may follow


class ProbeResult(NamedTuple):
    responded: bool
    error: str = ""
    needs_tls: bool = False


def judge(
    host: str, proxies: Mapping[str, ProbeResult], addresses: Mapping[str, ProbeResult], dns_error: str
) -> NameCheck:
    for name, probe in proxies.items():
        if probe.responded and probe.error:
            return NameCheck("failed", f"proxy host {name} does not serve {host}: it {probe.error}")
    if dns_error:
        return NameCheck("failed", dns_error)
    failed = [(address, probe) for address, probe in addresses.items() if probe.error]
    if not failed:
        return NameCheck("passed")
    address, probe = max(failed, key=lambda pair: pair[1].responded)
    detail = f"{host} resolves to {address}, which {probe.error}"
    if probe.responded:
        return NameCheck("failed", detail, any(one.needs_tls for one in addresses.values()))
    if len(failed) < len(addresses):
        return NameCheck("passed", detail)
    if any(probe.responded for probe in proxies.values()):
        return NameCheck("unconfirmed", detail)
    return NameCheck("failed", f"{detail}, and no proxy host responds to the leader either")


def resolve(host: str) -> Iterable[str]:
    return (str(found[4][0]) for found in socket.getaddrinfo(host, None, type=socket.SOCK_STREAM))


def check_names(
    job: CheckNames, lookup: Callable[[str], Iterable[str]] = resolve, timeout_s: float = TIMEOUT_S
) -> dict[str, NameCheck]:
    """Each name has a daemon thread, because a lookup cannot be interrupted."""
    results = {host: NameCheck("failed", f"the lookup or the request for {host} hangs") for host in job.hosts}

    def check(host: str) -> None:
        first = list(job.proxies.items())[:MAX_ADDRESSES]
        proxies = {name: _probe(job, host, at, follow=False) for name, at in first}
        try:
            addresses, dns_error = sorted(set(lookup(host)))[:MAX_ADDRESSES], ""
        except OSError as error:
            addresses, dns_error = [], f"{host} cannot be resolved ({error.strerror})"
        results[host] = judge(host, proxies, {at: _probe(job, host, at) for at in addresses}, dns_error)

    deadline = time.monotonic() + timeout_s
    threads = [threading.Thread(target=check, args=(host,), daemon=True) for host in job.hosts]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(max(deadline - time.monotonic(), 0))
    return dict(results)


def _probe(job: CheckNames, host: str, address: str, *, follow: bool = True) -> ProbeResult:
    if ipaddress.ip_address(address).is_link_local:  # no CA reaches it, and it may be a metadata service
        return ProbeResult(True, "is a link-local address")
    token = secrets.token_urlsafe(32)
    path, expected = f"/.well-known/acme-challenge/{token}", f"{token}.{job.thumbprint}".encode()
    port, prefix = job.port, ""
    try:
        status, location, body = _fetch(host, address, port, path)
        if (
            follow
            and status in _REDIRECTS
            and location in (f"https://{host}{path}", f"https://{host}:443{path}")
        ):
            port, prefix = job.https_port, "redirects to HTTPS and then "
            status, location, body = _fetch(host, address, port, path, tls=True)
    except OSError as error:
        error_text = f"{prefix}does not respond on port {port} ({_name_cause(error)})"
        return ProbeResult(bool(prefix), error_text, needs_tls=bool(prefix))
    except http.client.HTTPException:
        return ProbeResult(True, f"{prefix}does not serve HTTP on port {port}")
    if (status, body) == (200, expected):
        return ProbeResult(True)
    error_text = f"{prefix}gives a response that does not come from this swarm (HTTP {status})"
    return ProbeResult(True, error_text, needs_tls=bool(prefix) and status >= 500)  # a CDN's own error


def _fetch(host: str, address: str, port: int, path: str, *, tls: bool = False) -> tuple[int, str, bytes]:
    """Return the status, the location and the start of the body. Like a CA, it accepts any certificate."""
    with contextlib.closing(http.client.HTTPConnection(address, port, timeout=PROBE_TIMEOUT_S)) as connection:
        connection.connect()
        if tls:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
            connection.sock = context.wrap_socket(connection.sock, server_hostname=host)
        connection.request("GET", path, headers={"Host": host, "User-Agent": "swarm-agent"})
        with connection.getresponse() as response:
            body = response.read(200).strip() if response.status == 200 else b""
            return response.status, response.getheader("Location", ""), body


def _name_cause(error: OSError) -> str:
    if isinstance(error, ssl.SSLError):
        return "the TLS handshake failed"
    return (error.strerror or ("timeout" if isinstance(error, TimeoutError) else "closed")).lower()
