"""The labels ``swarm-agent.http.*``, which route HTTPS requests to a service, and the label of proxy hosts.

Host names and paths enter HAProxy's commands and file names, so only a narrow set of characters is accepted.
"""

from __future__ import annotations

import functools
import ipaddress
import itertools
import re
from collections.abc import Mapping
from typing import Final, NamedTuple

from swarm_agent.objects.durations import duration_text, parse_duration

PREFIX: Final = "swarm-agent.http."
HOSTS_LABEL: Final = f"{PREFIX}hosts"
PORT_LABEL: Final = f"{PREFIX}port"
PATH_LABEL: Final = f"{PREFIX}path"
CERTIFICATE_LABEL: Final = f"{PREFIX}certificate"
ACME: Final = "acme"
PRIVATE: Final = "private"
SECRET: Final = "secret"  # noqa: S105
"""With the two above, the kinds of values of ``CERTIFICATE_LABEL``."""
PROXY_LABEL: Final = "swarm-agent.proxy"
"""Makes a node a proxy host. Only managers write labels, so a node cannot obtain the keys by itself."""

PROXY_PORTS: Final = (80, 443)
MAX_ROUTES: Final = 1000
"""Services with a route. The store enforces it, so a higher limit needs a feature level."""
MAX_HOSTS: Final = 32
MAX_RANGES: Final = 256
MAX_PATH: Final = 200
MAX_HOLD: Final = 600 * 1_000_000_000
ANY_HOST: Final = "*"
"""The key under which the index "http-host" lists every service with a route."""

_DNS_LABEL = r"[a-z0-9](?:[a-z0-9-]{0,61}[a-z0-9])?"
_HOST = re.compile(rf"(?:{_DNS_LABEL}\.)*(?![0-9]+\Z){_DNS_LABEL}")
_PATH = re.compile(r"(?:/(?!\.\.?(?:/|\Z))[A-Za-z0-9._~-]+)*")
_MAX_HOST_LENGTH = 253


class HttpRoute(NamedTuple):
    """The requests that go to a service."""

    hosts: tuple[str, ...]  # in lower case
    port: int  # on which the tasks serve plain HTTP
    path: str = ""  # a prefix of whole segments, without a trailing slash; "": every path
    hold: int = 0  # how long a request waits for a ready task, nanoseconds
    certificate: str = ""  # "acme", "private" or "secret:NAME"; "": automatic


def is_proxy(node_labels: Mapping[str, str] | None) -> bool:
    return (node_labels or {}).get(PROXY_LABEL) == "true"


def parse_hosts(value: str) -> tuple[str, ...]:
    """Return the names in lower case, without trailing dots. Empty items of the list are skipped."""
    items = itertools.islice(re.finditer(r"[^,\s][^,]*", value), MAX_HOSTS + 1)
    names = [re.sub(r"(?<=[^.])\.\Z", "", item[0].strip()) for item in items]
    if not names:
        raise ValueError("name at least one host, such as shop.example.com")
    if len(names) > MAX_HOSTS:
        raise ValueError(f"a service can have at most {MAX_HOSTS} host names")
    for name in names:
        if len(name) > _MAX_HOST_LENGTH or not name.isascii() or not _HOST.fullmatch(name.lower()):
            raise ValueError(
                f"{name[:80]!r} is not a host name such as shop.example.com: use letters, digits, hyphens "
                "and dots, without a scheme, port, wildcard or IP address, and xn-- for other alphabets"
            )
    return tuple(dict.fromkeys(name.lower() for name in names))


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
    if not re.fullmatch(r"acme|private|secret:[A-Za-z0-9][A-Za-z0-9_.-]*", value):
        raise ValueError(f"{value[:80]!r} is not one of acme, private, secret:NAME")
    return value


def parse_ranges(value: str) -> tuple[str, ...]:
    """Return the addresses and subnets of a list with commas, in CIDR notation."""
    items = [item[0] for item in itertools.islice(re.finditer(r"[^,\s]+", value), MAX_RANGES + 1)]
    if not 0 < len(items) <= MAX_RANGES:
        raise ValueError(f"name 1 to {MAX_RANGES} addresses or subnets, such as 192.0.2.7, 10.0.0.0/8")
    return tuple(dict.fromkeys(map(_parse_range, items)))


def _parse_range(text: str) -> str:
    try:
        given = ipaddress.ip_interface(text)
    except ValueError:
        given = None
    if given is None or "%" in text or getattr(given, "ipv4_mapped", None):
        raise ValueError(f"{text[:80]!r} is not an address or subnet such as 192.0.2.7 or 2001:db8::/32")
    if given.ip != given.network.network_address:
        raise ValueError(f"{text} is not the start of a subnet: write {given.network} or {given.ip}")
    return str(given.network)


def list_claims(labels: Mapping[str, str]) -> tuple[tuple[str, str], ...]:
    """Return the pairs of host name and path that a service claims. Never raises: the store calls it."""
    return _parse_claims(labels[HOSTS_LABEL], labels.get(PATH_LABEL, "/")) if HOSTS_LABEL in labels else ()


def list_urls(labels: Mapping[str, str]) -> list[str]:
    """Return the addresses at which a service's route serves it."""
    return [f"https://{host}{path}" for host, path in list_claims(labels)]


@functools.lru_cache(maxsize=2 * MAX_ROUTES)  # each service is compared with all that share its host
def _parse_claims(hosts: str, path: str) -> tuple[tuple[str, str], ...]:
    try:
        return tuple((host, parse_path(path)) for host in parse_hosts(hosts))
    except ValueError:
        return ()


def list_index_keys(labels: Mapping[str, str]) -> tuple[str, ...]:
    """Return a service's keys in the index "http-host"."""
    claims = list_claims(labels)
    return (ANY_HOST, *(host for host, _ in claims)) if claims else ()
