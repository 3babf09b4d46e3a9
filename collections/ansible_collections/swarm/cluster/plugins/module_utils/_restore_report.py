# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: check a restored site, and describe what is back."""

from __future__ import annotations

import http.client
import socket
import ssl
from collections.abc import Iterable
from typing import Any
from urllib.parse import quote

Json = dict[str, Any]
HTTPS_PORT = 443
REQUEST_TIMEOUT_S = 10.0
NO_ROUTE = b"no route for this host and path"
_STATES = {
    "restorable": "NOT RESTORED",
    "missing": "NO BACKUP",
    "restored": "restored",
    "empty": "STARTED EMPTY",
    "present": "present",
    "unused": "unused, not restored",
}


def format_age(seconds: int | None) -> str:
    if seconds is None:
        return "-"
    days, hours, minutes = seconds // 86400, seconds // 3600 % 24, seconds // 60 % 60
    if days:
        return f"{days}d{hours}h"
    return f"{hours}h{minutes}m" if hours else f"{minutes}m{seconds % 60}s"


def format_table(rows: Iterable[tuple[str, ...]]) -> list[str]:
    """The last columns have no single spaces, at which Ansible's YAML output would fold a line."""
    table = [("KIND", "NAME", "RESULT", "BACKUP", "SAVED", "AGE"), *rows]
    widths = [max(map(len, column)) for column in zip(*table)]  # noqa: B905 - Python 3.9
    return [
        "  ".join(cell.ljust(widths[number]) for number, cell in enumerate(row)).rstrip() for row in table
    ]


def build_row(item: Json) -> tuple[str, ...]:
    saved = f"{item['SavedAt'][:19]}Z" if item["SavedAt"] else "-"
    state = _STATES.get(item["State"]) or str(item["State"])
    return item["Kind"], item["Name"], state, item["Backup"] or "-", saved, format_age(item["AgeSeconds"])


def describe_loss(item: Json) -> str:
    what = "has no backup" if item["State"] == "missing" else "was not restored"
    what += ", as its service declares" if item["OptedOut"] else ""
    if item["Kind"] == "host path" and item["State"] == "missing":
        what += " (copy it to a host or, if it is one of the project's files, deploy the stack again)"
    return f"The {item['Kind']} {item['Name']} of {', '.join(item['Services'])} {what}"


def request_route(address: str, host: str, path: str, timeout_s: float) -> tuple[bool, str]:
    """Return whether a route responds at a proxy host, and its status or the error.

    The name may still lead to another server, so the request goes to the address. The certificate is not
    verified, because the host need not trust the private CA.
    """
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    connection = http.client.HTTPConnection(host)
    try:
        with socket.create_connection((address, HTTPS_PORT), timeout_s) as plain:
            connection.sock = context.wrap_socket(plain, server_hostname=host)
            connection.request("GET", quote(path or "/", safe="/%"), headers={"User-Agent": "swarm-restore"})
            response = connection.getresponse()
            if response.status == 404 and response.read(len(NO_ROUTE)) == NO_ROUTE:
                return False, "the proxy does not have the route"
            return response.status < 500, f"status {response.status}"
    except (OSError, http.client.HTTPException) as error:
        return False, str(error) or type(error).__name__
    finally:
        connection.close()


def check_route(route: Json, addresses: list[str], timeout_s: float) -> tuple[str, bool, str]:
    """Return a route's URL, whether it responds at every proxy host, and the details."""
    host = min(route["Hosts"], key=lambda one: "*" in one).replace("*", "restore-check")
    url = f"https://{host}{route['Path']}"
    if not addresses:
        return url, False, "no proxy host is up: add a host to the group swarm_proxies"
    for address in addresses:
        works, text = request_route(address, host, route["Path"], timeout_s)
        if not works:
            errors = [
                f"certificate of {c['Host']}: {c['Error']}" for c in route["Certificates"] if c["Error"]
            ]
            return url, False, "; ".join([f"{text} at {address}", *errors])
    return url, True, text
