"""The label ``swarm-agent.ready-path``, and the requests to which a new task with a route must respond."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final

import msgspec

from swarm_agent.core.objects.errors import InvalidSpec
from swarm_agent.core.objects.labels.http_routes import MAX_PATH, HttpRoute

LABEL: Final = "swarm-agent.ready-path"
AUTO: Final = "auto"
NONE: Final = "none"
_PATH = re.compile(r"/[A-Za-z0-9._~!$&'()*+,;=:@%/?-]*")


class ReadyRequest(msgspec.Struct, frozen=True):
    """A GET request, as the proxy would send it to a task."""

    port: int
    protocol: str
    host: str
    path: str
    prefix: str = ""  # that the proxy would have removed


class ReadyCheck(msgspec.Struct, frozen=True):
    requests: tuple[ReadyRequest, ...]
    is_stated: bool = False  # the label names the path, so a health check does not replace it
    replaces: bool = False  # a task of another revision was running when this one was created
    old_address: str = ""  # of that task, while it runs


def parse_path(value: str) -> str:
    if value not in (AUTO, NONE) and (len(value) > MAX_PATH or not _PATH.fullmatch(value)):
        raise ValueError(
            f"{value[:80]!r} is not auto, none or a path such as /healthz. A path may have at most "
            f"{MAX_PATH} characters, and none that need URL encoding"
        )
    return value


def check_path(path: str, routes: Sequence[HttpRoute]) -> None:
    """Raise InvalidSpec if the label names a path that cannot be requested."""
    if path not in (AUTO, NONE) and (not routes or routes[0].protocol == "h2c"):
        raise InvalidSpec(
            f"label {LABEL} can name a path only if the main route has the protocol http or https. Use a "
            "health check instead",
            f"Labels['{LABEL}']",
        )


def list_requests(path: str, routes: Sequence[HttpRoute]) -> tuple[ReadyRequest, ...]:
    """``path``: the label's value. Routes with ``h2c`` get none, because they usually serve gRPC."""
    if path == NONE:
        return ()
    if path != AUTO:
        return (_build_request(routes[0], path),)
    plain = (route for route in routes if route.protocol != "h2c")
    return tuple(_build_request(one, "/" if one.strip_path else one.path or "/") for one in plain)


def _build_request(route: HttpRoute, path: str) -> ReadyRequest:
    host = min(route.hosts, key=lambda name: "*" in name).replace("*", "www")
    return ReadyRequest(route.port, route.protocol, host, path, route.path if route.strip_path else "")


def format_status(status: int) -> str:
    """Return the part of a waiting task's message from which ``causes.decoder`` reads the status."""
    return f"gets status {status}"
