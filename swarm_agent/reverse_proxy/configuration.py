"""The text of HAProxy's files. Pure.

The rules and the backends are fixed, because HAProxy cannot add either at run time. Everything else is in two
maps, a certificate list and the servers, which its runtime socket can change.
"""

from __future__ import annotations

import hashlib
from collections import defaultdict
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Final, NamedTuple

from swarm_agent.network.model.proxy_view import ProxyRoute
from swarm_agent.objects.labels.http_routes import MAX_ROUTES, PROXY_PORTS
from swarm_agent.reverse_proxy.access_log.directives import FRONTEND_RULES, RING_SECTION

CONFIG: Final = "haproxy.cfg"
HOLD_SCRIPT: Final = "hold.lua"
ROUTES: Final = "routes.map"  # HOST/PATH/ -> BACKEND:HOLD_MS:SERVICE_ID
HOSTS: Final = "hosts.map"  # host name -> thumbprint of the ACME account, or "-"
CERTIFICATE_LIST: Final = "certificates.list"
CERTIFICATES: Final = "certificates"  # a directory with one file for each host name
SOCKET: Final = "sockets/runtime.sock"

BACKENDS: Final = tuple(f"b{number}" for number in range(MAX_ROUTES + 24))
"""A new route cannot take a backend in the pass that frees it, so there are spare ones."""
SERVER_OPTIONS: Final = "pool-max-conn -1 pool-purge-delay 250ms"
"""Without the first, a server that is added at run time gets a new connection for each request. Without the
second, idle connections would make each drain last for its whole limit."""


class ProxyListeners(NamedTuple):
    addresses: tuple[str, ...] = ("0.0.0.0", "[::]")
    http_port: int = PROXY_PORTS[0]
    https_port: int = PROXY_PORTS[1]


class ServerKey(NamedTuple):
    backend: str
    task_id: str

    def __str__(self) -> str:
        return f"{self.backend}/{self.task_id}"


_CONFIG = """\
# Written by swarm-agent, which replaces this file with every change.
global
    stats socket {directory}/{socket} mode 600 level admin
    description {fingerprint}
    # A message's headers must fit into one buffer, and a busy connection has several buffers.
    tune.bufsize 65536
    tune.http.maxhdr 256
    maxconn 8192
.if version_atleast(3.1)
    tune.lua.bool-sample-conversion normal
.endif
    lua-load {directory}/{hold_script}
    # After a reload, the old process gets no more changes.
    hard-stop-after 30s
    ssl-load-extra-files none
    ssl-default-bind-options ssl-min-ver TLSv1.2
    ssl-default-bind-ciphers ECDHE+AESGCM:ECDHE+CHACHA20

{log_ring}
defaults
    mode http
    balance roundrobin
    retries 4
    option redispatch 1
    option tcpka
    # A held request is dropped if its client has given up.
    option abortonclose
    # After a reload, a connection is closed with a response, so that its next request cannot be lost.
    option idle-close-on-response
    timeout connect 1s
    timeout http-request 30s
    timeout http-keep-alive 2m
    timeout client 10m
    timeout server 10m
    timeout client-fin 30s
    timeout tunnel 24h

frontend http
{http_binds}
{common_rules}
    http-request {not_found} unless {{ var(txn.thumbprint) -m found }}
    http-request redirect code 308 location https://%[var(txn.host)]%[pathq]

frontend https
{https_binds}
{common_rules}
    http-request set-var-fmt(txn.key) %[var(txn.host)]%[path]/
    http-request set-var(txn.backend) var(txn.key),map_beg({directory}/{routes}),set-var(txn.route),field(1,:)
    http-request {not_found} if !{{ var(txn.backend) -m found }} || {{ var(txn.host) -m sub / }}
    # Some frameworks do not distinguish underscores from hyphens.
    http-request del-header ^(forwarded$|x[-_]forwarded[-_]|x[-_]real[-_]ip$) -m reg
    http-request add-header X-Forwarded-For %[src]
    http-request add-header X-Real-IP %[src]
    http-request add-header X-Forwarded-Proto https
    http-request add-header X-Forwarded-Host %[var(txn.host)]
    http-request add-header X-Forwarded-Port %[dst_port]
    http-request lua.hold if {{ var(txn.backend),nbsrv eq 0 }}
    use_backend %[var(txn.backend)]

"""

# Both ports respond to challenges, because a CA follows the redirect of a CDN or load balancer.
_COMMON_RULES = """\
    http-request set-var(txn.host) req.fhdr(host),field(1,:),rtrim(.),lower
    http-request set-var(txn.thumbprint) var(txn.host),map_str({directory}/{hosts})
    acl challenge path_reg ^/[.]well-known/acme-challenge/[A-Za-z0-9_-]+$
    acl has_account var(txn.thumbprint) -m len gt 1
    http-request return status 200 content-type text/plain hdr cache-control no-store \
lf-string "%[path,field(4,/)].%[var(txn.thumbprint)]" if challenge has_account"""

_HOLD_SCRIPT = """\
-- Written by swarm-agent. Holds a request until its route has a server, or the route's limit has passed.
local routes = Map.new("{directory}/{routes}", Map._beg)
local STEP_MS = 100

core.register_action("hold", {{"http-req"}}, function(txn)
  local key, waited = txn:get_var("txn.key"), 0
  while true do
    -- Each time, because the backend of a removed route may be given to another service.
    local backend, limit = (routes:lookup(key) or ""):match("^(%w+):(%d+):")
    txn:set_var("txn.backend", backend or "")
    if not backend or txn.f:nbsrv(backend) > 0 or waited >= tonumber(limit) then
      return
    end
    core.msleep(STEP_MS)
    waited = waited + STEP_MS
  end
end)
"""


FINGERPRINT: Final = hashlib.sha256(
    f"{_CONFIG}{_COMMON_RULES}{_HOLD_SCRIPT}{RING_SECTION}{FRONTEND_RULES}{len(BACKENDS)}".encode()
).hexdigest()[:16]
"""Identifies what only a reload can change. HAProxy reports it as its description."""


def render_config(directory: Path, listeners: ProxyListeners, servers: Mapping[ServerKey, str]) -> str:
    """``servers``: the address and port of each ready task."""

    def bind(port: int, options: str = "") -> str:
        return "\n".join(
            f"    bind {address}:{port}{' v6only' if address.startswith('[') else ''}{options}"
            for address in listeners.addresses
        )

    tls = f" ssl crt-list {directory}/{CERTIFICATE_LIST} strict-sni alpn h2,http/1.1"
    lines: defaultdict[str, str] = defaultdict(str)
    for key, address in servers.items():
        lines[key.backend] += f"    server {key.task_id} {address} {SERVER_OPTIONS}\n"
    return _CONFIG.format(
        directory=directory,
        socket=SOCKET,
        hold_script=HOLD_SCRIPT,
        fingerprint=FINGERPRINT,
        routes=ROUTES,
        http_binds=bind(listeners.http_port),
        https_binds=bind(listeners.https_port, tls),
        log_ring=RING_SECTION,
        common_rules=(FRONTEND_RULES + _COMMON_RULES).format(directory=directory, hosts=HOSTS),
        not_found='return status 404 content-type text/plain string "no route for this host and path\\n"',
    ) + "".join(f"backend {backend}\n{lines.get(backend, '')}" for backend in BACKENDS)


def render_hold_script(directory: Path) -> str:
    return _HOLD_SCRIPT.format(directory=directory, routes=ROUTES)


def build_maps(
    routes: Iterable[ProxyRoute], backends: Mapping[str, str], thumbprint: str
) -> dict[str, list[str]]:
    """Return the lines of each map. ``backends``: by service id; routes without one are left out."""
    served = [route for route in routes if route.service_id in backends]
    # HAProxy 2.6 takes the longest prefix. The order gives the same result where the first match counts.
    served.sort(key=lambda route: -len(route.path))
    hosts = sorted({host for route in served for host in route.hosts})
    return {
        ROUTES: [
            f"{host}{route.path}/ {backends[route.service_id]}:{route.hold // 10**6}:{route.service_id}"
            for route in served
            for host in route.hosts
        ],
        HOSTS: [f"{host} {thumbprint or '-'}" for host in hosts],
    }


def parse_backends(routes_map: Iterable[str]) -> dict[str, str]:
    """Return the backend of each service, from the lines of ``ROUTES``."""
    values = (line.split()[-1].split(":") for line in routes_map)
    return {value[-1]: value[0] for value in values}


def format_certificate_entry(directory: Path, host: str) -> str:
    """The filter keeps a certificate with several names from serving another route's host."""
    return f"{directory}/{CERTIFICATES}/{host} {host}"
