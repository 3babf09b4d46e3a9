"""The labels ``swarm-agent.http.*``, which route HTTPS requests to a service, and the label of proxy hosts.

Those of the main route are ``swarm-agent.http.KEY``, and those of others ``swarm-agent.http.NAME.KEY``.
Host names and paths enter HAProxy's commands and file names, so only a narrow set of characters is accepted.
"""

from __future__ import annotations

import contextlib
import functools
import ipaddress
import itertools
import re
import unicodedata
from collections.abc import Mapping, Sequence
from typing import Any, Final, NamedTuple

from swarm_agent.core.objects.errors import InvalidSpec
from swarm_agent.shared.durations import duration_text, parse_duration

PREFIX: Final = "swarm-agent.http."
HOSTS_LABEL: Final = f"{PREFIX}hosts"
PORT_LABEL: Final = f"{PREFIX}port"
CERTIFICATE_LABEL: Final = f"{PREFIX}certificate"
ACME: Final = "acme"
PRIVATE: Final = "private"
SECRET: Final = "secret"  # noqa: S105
"""With the two above, the kinds of values of ``CERTIFICATE_LABEL``."""
PROXY_LABEL: Final = "swarm-agent.proxy"
"""Makes a node a proxy host. Only managers write labels, so a node cannot obtain the keys by itself."""

PROXY_PORTS: Final = (80, 443)
MAX_ROUTES: Final = 1000
"""Of all services together. The store enforces it, so a higher limit needs a feature level."""
MAX_SERVICE_ROUTES: Final = 16
MAX_HOSTS: Final = 32
MAX_RANGES: Final = 256
MAX_PATH: Final = 200
MAX_HOLD: Final = 600 * 1_000_000_000
UNROUTED: Final = "-"
"""In the access log, in place of a service id: requests and connections that belong to no route."""
ANY_HOST: Final = "*"
"""The key under which the index "http-host" lists every service with a route."""

_DNS_LABEL = r"[a-z0-9](?:[a-z0-9-]{0,61}[a-z0-9])?"
_HOST = re.compile(rf"(?:\*\.)?(?:{_DNS_LABEL}\.)*(?![0-9]+\Z){_DNS_LABEL}")
_PATH = re.compile(r"(?:/(?!\.\.?(?:/|\Z))[A-Za-z0-9._~-]+)*")
_MAX_HOST_LENGTH = 253
_ROUTE_NAME = re.compile(r"[a-z0-9][a-z0-9_-]{0,31}")
_SECRET_VALUE = r"secret:[A-Za-z0-9][A-Za-z0-9_.-]*"  # noqa: S105
_INTERNAL_DOMAINS: Final = (
    *(".internal", ".home.arpa", ".localhost", ".local", ".test", ".example", ".invalid"),  # reserved
    *(".lan", ".home", ".corp"),  # not delegated, and in common use
)

TaskListener = tuple[int, str]
"""A port of a task, and the protocol that it serves there."""


class HttpRoute(NamedTuple):
    """The requests that go to a service."""

    hosts: tuple[str, ...]  # in lower case
    port: int  # of the tasks
    path: str = ""  # a prefix of whole segments, without a trailing slash; "": every path
    hold: int = 0  # how long a request waits for a ready task, nanoseconds
    certificate: str = ""  # "acme", "private" or "secret:NAME"; "": automatic
    name: str = ""  # "": the main route
    redirect_from: tuple[str, ...] = ()  # host names
    strip_path: bool = False
    protocol: str = "http"
    auth: str = ""  # the name of a secret
    allow: tuple[str, ...] = ()  # subnets; empty: every client
    log: str = "errors"
    sticky: bool = False
    compress: bool = False
    headers: tuple[tuple[str, str], ...] = ()  # names in lower case, and values
    maintenance: bool = False
    maintenance_page: str = ""  # the name of a config

    @property
    def listener(self) -> TaskListener:
        return self.port, self.protocol

    @property
    def all_hosts(self) -> tuple[str, ...]:
        return self.hosts + self.redirect_from

    @property
    def is_restricted(self) -> bool:
        return bool(self.auth or self.allow)

    @property
    def url(self) -> str:
        return f"https://{self.hosts[0]}{self.path}"

    def format_label(self, key: str) -> str:
        return f"{PREFIX}{self.name}.{key}" if self.name else PREFIX + key

    def format_id(self, service_id: str) -> str:
        """A named route can move to another port of the same tasks, and then needs another backend."""
        return f"{service_id}.{self.name}.{self.port}.{self.protocol}" if self.name else service_id


def get_service_id(route_id: str) -> str:
    return route_id.partition(".")[0]


def get_route_name(route_id: str) -> str:
    return route_id.partition(".")[2].partition(".")[0]


def split_label(label: str) -> tuple[str, str]:
    """Return the name of a label's route, and the label without it. Other labels are returned unchanged."""
    name, _, key = label.removeprefix(PREFIX).rpartition(".")
    return (name, PREFIX + key) if name and label.startswith(PREFIX) else ("", label)


def build_routes(fields: Mapping[str, Mapping[str, Any]]) -> tuple[HttpRoute, ...]:
    """Return the routes, the main one first. ``fields``: parsed values by route name. Raises InvalidSpec."""
    routes: list[HttpRoute] = []
    for name in sorted({"", *fields}):
        route = HttpRoute((), 0, name=name)._replace(**fields.get(name, {}))
        for key in ("hosts", "port"):
            if not getattr(route, key):
                label, family = route.format_label(key), route.format_label("*")
                raise InvalidSpec(
                    f"label {label} is required by the other {family} labels", f"Labels['{label}']"
                )
        if problem := _find_problem(route) or _find_conflict(route, routes):
            label = route.format_label(problem[0])
            raise InvalidSpec(f"label {label}: {problem[1]}", f"Labels['{label}']")
        routes.append(route)
    return tuple(routes)


def _find_problem(route: HttpRoute) -> tuple[str, str] | None:
    """Return the key of a label that does not fit the route's others, and the reason."""
    if route.name and not _ROUTE_NAME.fullmatch(route.name):
        return (
            "hosts",
            "the name of a route may have up to 32 lower-case letters, digits, hyphens and underscores",
        )
    if route.strip_path and not route.path:
        return "strip-path", f"the route has no path prefix to strip: set {route.format_label('path')}"
    if both := set(route.hosts) & set(route.redirect_from):
        return "redirect-from", f"{min(both)} cannot be both served and redirected: remove it from hosts"
    if route.redirect_from and all(map(is_wildcard, route.hosts)):
        return "redirect-from", "a redirect needs a name in hosts that is not a wildcard"
    if route.certificate == ACME and any(map(is_wildcard, route.all_hosts)):
        return "certificate", "for a wildcard from ACME, remove this label, and set swarm_acme_dns_names"
    return None


def _find_conflict(route: HttpRoute, others: Sequence[HttpRoute]) -> tuple[str, str] | None:
    if len(others) >= MAX_SERVICE_ROUTES:
        return "hosts", f"a service can have at most {MAX_SERVICE_ROUTES} routes"
    for other in others:
        if not (shared := set(route.all_hosts) & set(other.all_hosts)):
            continue
        if route.path == other.path:
            return "hosts", f"another route of this service already serves {min(shared)}{route.path}"
        if len({route.certificate, other.certificate} - {""}) > 1:
            label = other.format_label("certificate")
            return "certificate", (
                f"{label} has a different value, but all routes of {min(shared)} must use the same "
                "certificate"
            )
    return None


def find_bypass(route: HttpRoute, routes: Sequence[HttpRoute]) -> str | None:
    """Return a URL at which an open route of the service leads to the path that ``route`` restricts."""
    if not route.is_restricted or not route.path or route.strip_path:
        return None  # the task may distinguish the routes by their host names
    for other in routes:
        path = other.path + route.path if other.strip_path else route.path
        for host in other.hosts if other.port == route.port and not other.is_restricted else ():
            matches = (r for r in routes if host in r.all_hosts and f"{path}/".startswith(f"{r.path}/"))
            if max(matches, key=lambda match: len(match.path), default=None) == other:
                return f"https://{host}{path}"
    return None


def list_listeners(routes: Sequence[HttpRoute]) -> tuple[TaskListener, ...]:
    """Return what the tasks must serve, beginning with the main route's port."""
    listeners = [route.listener for route in routes]
    return tuple(dict.fromkeys(listeners[:1] + sorted(listeners)))


def is_internal(host: str) -> bool:
    return "." not in host or host.endswith(_INTERNAL_DOMAINS)


def is_wildcard(host: str) -> bool:
    return host.startswith("*.")


def to_wildcard(host: str) -> str:
    """Return the wildcard that covers a name."""
    return f"*.{host.partition('.')[2]}"


def is_proxy(node_labels: Mapping[str, str] | None) -> bool:
    return (node_labels or {}).get(PROXY_LABEL) == "true"


def parse_hosts(value: str) -> tuple[str, ...]:
    """Return the names in lower-case ASCII, without trailing dots. Empty items are skipped."""
    items = itertools.islice(re.finditer(r"[^,\s][^,]*", value), MAX_HOSTS + 1)
    names = [re.sub(r"(?<=[^.])\.\Z", "", item[0].strip()) for item in items]
    if not names:
        raise ValueError("name at least one host, such as shop.example.com")
    if len(names) > MAX_HOSTS:
        raise ValueError(f"a route can have at most {MAX_HOSTS} host names")
    return tuple(dict.fromkeys(map(_parse_host, names)))


def _parse_host(name: str) -> str:
    host = name.lower() if name.isascii() or len(name) > _MAX_HOST_LENGTH else _convert_to_ascii(name)
    if len(host) > _MAX_HOST_LENGTH or not _HOST.fullmatch(host):
        raise ValueError(
            f"{name[:80]!r} is not a host name such as shop.example.com or *.example.com: use letters, "
            "digits, hyphens and dots, without a scheme, port or IP address"
        )
    if is_wildcard(host) and "." not in host[2:]:
        raise ValueError(
            f"browsers reject a certificate for {host}: use a longer wildcard, such as *.apps.{host[2:]}"
        )
    return host


def _convert_to_ascii(name: str) -> str:
    """Convert as browsers do. Newer characters are refused, because all managers must get the same result."""
    import idna  # noqa: PLC0415 - its tables are large

    rest = name.removeprefix("*.")
    if all(unicodedata.ucd_3_2_0.category(character) != "Cn" for character in rest):
        with contextlib.suppress(UnicodeError):
            return name.removesuffix(rest) + idna.encode(rest, uts46=True).decode()
    raise ValueError(
        f"{name[:80]!r} cannot be converted to an ASCII host name: write its Punycode form, which begins "
        "with xn--"
    )


def parse_port(value: str) -> int:
    if not re.fullmatch(r"[0-9]{1,5}", value) or not 0 < int(value) < 1 << 16:
        raise ValueError(f"{value[:80]!r} is not a port from 1 to 65535")
    return int(value)


def parse_path(value: str) -> str:
    path = value.removesuffix("/")
    if not value or len(path) > MAX_PATH or not _PATH.fullmatch(path):
        raise ValueError(
            f"{value[:80]!r} is not a path prefix such as /api/v2: start with a slash, and use at most "
            f"{MAX_PATH} letters, digits and . _ ~ - /"
        )
    return path


def parse_hold(value: str) -> int:
    hold = parse_duration(value)
    if hold > MAX_HOLD:
        raise ValueError(f"requests can be held for at most {duration_text(MAX_HOLD)}")
    return hold


def parse_certificate(value: str) -> str:
    if not re.fullmatch(f"acme|private|{_SECRET_VALUE}", value):
        raise ValueError(f"{value[:80]!r} is not one of acme, private, secret:NAME")
    return value


def parse_auth(value: str) -> str:
    """Return the secret's name. The error omits the value, which may be a password."""
    if not re.fullmatch(_SECRET_VALUE, value):
        raise ValueError("write secret:NAME, and put the lines of htpasswd into that secret")
    return value.partition(":")[2]


def parse_ranges(value: str) -> tuple[str, ...]:
    """Return the addresses and subnets of a list with commas, in CIDR notation."""
    items = [item[0] for item in itertools.islice(re.finditer(r"[^,\s]+", value), MAX_RANGES + 1)]
    if not 0 < len(items) <= MAX_RANGES:
        raise ValueError(f"name 1 to {MAX_RANGES} addresses or subnets, such as 192.0.2.7, 10.0.0.0/8")
    return tuple(dict.fromkeys(map(_parse_range, items)))


def is_within(subnets: Sequence[str], limits: Sequence[str]) -> bool:
    """Return whether each of the subnets lies in one of ``limits``."""
    outer = [ipaddress.ip_network(one) for one in limits]
    return all(
        any(one.network_address in limit and one.broadcast_address in limit for limit in outer)
        for one in map(ipaddress.ip_network, subnets)
    )


def _parse_range(text: str) -> str:
    try:
        given = ipaddress.ip_interface(text)
    except ValueError:
        given = None
    if given is None or "%" in text or getattr(given, "ipv4_mapped", None):
        raise ValueError(f"{text[:80]!r} is not an address or subnet such as 192.0.2.7 or 2001:db8::/32")
    if given.ip != given.network.network_address:
        raise ValueError(
            f"{text} has host bits set, so it is not a subnet: write {given.network} or {given.ip}"
        )
    return str(given.network)


def list_claims(labels: Mapping[str, str]) -> tuple[tuple[str, str], ...]:
    """Return the pairs of host name and path that a service claims. Never raises: the store calls it."""
    return tuple(claim for prefix in _list_prefixes(labels) for claim in _list_route_claims(labels, prefix))


def count_routes(labels: Mapping[str, str]) -> int:
    return len(_list_prefixes(labels))


def list_urls(labels: Mapping[str, str]) -> list[str]:
    """Return the addresses at which a service's routes serve it."""
    claims = (
        one for prefix in _list_prefixes(labels) for one in _list_route_claims(labels, prefix, ("hosts",))
    )
    return [f"https://{host}{path}" for host, path in claims]


def list_certificate_labels(labels: Mapping[str, str]) -> dict[str, str]:
    """Return the label that chooses the certificate, for each host name that has one."""
    chosen = (prefix for prefix in _list_prefixes(labels) if labels.get(f"{prefix}certificate"))
    return {
        host: f"{prefix}certificate" for prefix in chosen for host, _ in _list_route_claims(labels, prefix)
    }


def list_secrets(labels: Mapping[str, str], *keys: str) -> dict[str, str]:
    """Return the names of the secrets in these labels of all routes, by label."""
    named = (prefix + key for prefix in _list_prefixes(labels) for key in keys)
    return {
        one: labels[one].partition(":")[2] for one in named if labels.get(one, "").startswith(f"{SECRET}:")
    }


def list_pages(labels: Mapping[str, str]) -> dict[str, str]:
    """Return the names of the configs that are maintenance pages, by label."""
    named = (f"{prefix}maintenance-page" for prefix in _list_prefixes(labels))
    return {one: labels[one].partition(":")[2] for one in named if one in labels}


def list_closed_prefixes(labels: Mapping[str, str]) -> list[str]:
    """Return the prefixes of the labels of the routes that are in maintenance."""
    return [one for one in _list_prefixes(labels) if labels.get(f"{one}maintenance") == "true"]


def list_closed_urls(labels: Mapping[str, str]) -> list[str]:
    """Return the addresses of the routes that are in maintenance."""
    closed = list_closed_prefixes(labels)
    claims = (one for prefix in closed for one in _list_route_claims(labels, prefix, ("hosts",)))
    return [f"https://{host}{path}" for host, path in claims]


def _list_prefixes(labels: Mapping[str, str]) -> Sequence[str]:
    """Return the prefix of each route's labels, the main route's first."""
    return _select_prefixes(tuple(labels)) if HOSTS_LABEL in labels else ()


@functools.lru_cache(maxsize=64)  # most services have the same keys
def _select_prefixes(keys: tuple[str, ...]) -> tuple[str, ...]:
    hosts = (one for one in keys if one.endswith(".hosts") and one.startswith(PREFIX))
    return tuple(sorted(one.removesuffix("hosts") for one in hosts))


def _list_route_claims(
    labels: Mapping[str, str], prefix: str, keys: Sequence[str] = ("hosts", "redirect-from")
) -> list[tuple[str, str]]:
    path = labels.get(f"{prefix}path", "/")
    return [
        one for key in keys if prefix + key in labels for one in _parse_claims(labels[prefix + key], path)
    ]


@functools.lru_cache(maxsize=2 * MAX_ROUTES)  # each service is compared with all that share its host
def _parse_claims(hosts: str, path: str) -> tuple[tuple[str, str], ...]:
    try:
        return tuple((host, parse_path(path)) for host in parse_hosts(hosts))
    except ValueError:
        return ()


def list_index_keys(labels: Mapping[str, str]) -> tuple[str, ...]:
    """Return a service's keys in the index "http-host"."""
    claims = list_claims(labels)
    return (ANY_HOST, *dict.fromkeys(host for host, _ in claims)) if claims else ()
