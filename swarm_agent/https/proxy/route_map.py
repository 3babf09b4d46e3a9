"""The lines of the map in which HAProxy finds a request's route by the longest prefix. Pure.

Routes and their restrictions are in this one map, so that they change together. ``route.lua`` reads:

    HOST/                BACKEND:HOLD_MS:ROUTE_ID                          a plain route
    HOST/PATH/           BACKEND:HOLD_MS:ROUTE_ID:confined=1               a plain route with a path
    HOST/                BACKEND:HOLD_MS:ROUTE_ID:page=DIGEST              a plain route with a page
    HOST/PATH/           script:HOLD_MS:ROUTE_ID:backend=B,NAME=VALUE...   any other
    :folded:HOST/PATH/   PATH/                                             a guarded route, in lower case
    :allow:DIGEST:BITS   -                                                 a subnet of an allow list
    :text:DIGEST:N:      +BASE64, or .BASE64 for the last                  a part of a page, or of headers

No request has a key that begins with a colon. No backend is named ``script``, so a request fails unless the
script has admitted it, also in a process with an older configuration.
"""

from __future__ import annotations

import base64
import hashlib
import ipaddress
import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence

from swarm_agent.core.network.model.proxy_view import ProxyRoute, RouteUsers
from swarm_agent.core.objects.labels.http_routes import is_wildcard, to_wildcard

_SCRIPT = "script"
CONFINED = "confined=1"
_PART_BYTES = 3000


def build_lines(routes: Sequence[ProxyRoute], backends: Mapping[str, str]) -> list[str]:
    """``backends``: by route id. A route without one keeps its requests from a shorter path's route."""
    guarded = _find_guarded(routes)
    entries: dict[str, str] = {}
    for route in routes:
        entries.update(_list_entries(route, backends.get(route.id, ""), guarded))
    names = {name for route in routes for name in (*route.hosts, *route.redirect_from)}
    for name in names:
        if to_wildcard(name) in names:  # a name with routes of its own does not use the wildcard's
            entries.setdefault(f"{name}/", f"{_SCRIPT}:0:-:status=404")
    for ranges in {route.allow for route in routes}:
        digest = _digest(ranges)
        entries |= {f":allow:{digest}:{_format_bits(subnet)}": "-" for subnet in ranges}
    for text in {text for route in routes for text in (route.page, _format_headers(route)) if text}:
        entries.update(_list_parts(text))
    # HAProxy 2.6 takes the longest prefix. The order gives the same result where the first match counts.
    return [f"{key} {entries[key]}" for key in sorted(entries, reverse=True)]


def _find_guarded(routes: Sequence[ProxyRoute]) -> set[str]:
    """Return the host names whose services have routes with different restrictions.

    A task may take //admin for /admin, so paths are checked on every name that leads to it.
    """
    by_service: defaultdict[str, set[object]] = defaultdict(set)
    by_host: defaultdict[str, set[object]] = defaultdict(set)
    for route in routes:
        by_service[route.service_id].add((route.allow, route.users and digest_users(route.users)))
    for route in routes:
        for host in route.hosts:
            by_host[host] |= by_service[route.service_id]
    return {host for host, restrictions in by_host.items() if len(restrictions) > 1}


def _list_entries(route: ProxyRoute, backend: str, guarded: set[str]) -> Iterator[tuple[str, str]]:
    common = f"{route.hold // 10**6}:{route.id}"
    folded = re.sub(r"\.+/", "/", f"{route.path.lower()}/")
    settings = {
        "status": "" if backend and (route.users is None or route.users.hashes) else "503",
        "allow": _digest(route.allow) if route.allow else "",
        "users": digest_users(route.users) if route.users else "",
        "strip": route.path if route.strip_path else "",
        # Routes can share a host name, so each has its own cookie.
        "cookie": f"swarm-task-{_digest(route.id)[:8]}" if route.sticky else "",
        "headers": _digest(_format_headers(route)) if route.headers else "",
        "maintenance": "1" if route.maintenance else "",
    }
    # With these alone, an ordinary request for a ready task needs no script.
    plain = [f"page={_digest(route.page)}"] if route.page else []
    plain += [CONFINED] if route.path else []
    for host in route.hosts:
        settings["guard"] = folded if host in guarded else ""
        text = "".join(f",{name}={value}" for name, value in settings.items() if value)
        value = f"{_SCRIPT}:{common}:backend={backend}{text}" if text else f"{backend}:{common}"
        if plain:
            value += ("," if text else ":") + ",".join(plain)
        yield f"{host}{route.path}/", value
        if host in guarded:
            yield f":folded:{host}{folded}", folded
    for host in route.redirect_from:
        target = next(name for name in route.hosts if not is_wildcard(name))
        yield f"{host}{route.path}/", f"{_SCRIPT}:{common}:redirect={target}"


def _format_headers(route: ProxyRoute) -> bytes:
    return "".join(f"{name}:{value}\n" for name, value in route.headers).encode()


def _list_parts(text: bytes) -> Iterator[tuple[str, str]]:
    """Yield the entries of a user's text. Only the script decodes them, so HAProxy interprets nothing."""
    digest = _digest(text)
    for number, start in enumerate(range(0, len(text), _PART_BYTES)):
        end = start + _PART_BYTES
        mark = "+" if end < len(text) else "."
        yield f":text:{digest}:{number}:", mark + base64.b64encode(text[start:end]).decode()


def parse_backends(lines: Iterable[str]) -> dict[str, str]:
    """Return the backend of each route, by id."""
    found = (re.search(r" ([bz]\d+)?\w*:\d+:([^:]+)(?::backend=([bz]\d+))?", line) for line in lines)
    return {match[2]: backend for match in found if match and (backend := match[1] or match[3])}


def digest_users(users: RouteUsers) -> str:
    return _digest(sorted(users.hashes.items()))


def _digest(value: object) -> str:
    return hashlib.sha256(repr(value).encode()).hexdigest()[:32]


def _format_bits(text: str) -> str:
    """Return the size of the address and the bits of the prefix, such as ``32/00001010`` for 10.0.0.0/8."""
    subnet = ipaddress.ip_network(text)
    return f"{subnet.max_prefixlen}/{format(subnet.network_address, 'b')[: subnet.prefixlen]}"
