"""``swarmctl route``: HTTPS routes with their certificates and traffic."""

from __future__ import annotations

import argparse
import json
import sys
from typing import Any

from swarm_agent.cli.client import add_command, call
from swarm_agent.cli.https import access_log
from swarm_agent.cli.https.certificates import print_errors
from swarm_agent.cli.terminal import print_table

_NOTES = {
    "StripPath": "path stripped",
    "Auth": "password",
    "Allow": "allow list",
    "Sticky": "sticky",
    "Compress": "compressed",
    "Maintenance": "maintenance",
}
_HEADERS = ("ROUTE", "SERVICE", "TASKS", "CERTIFICATE", "EXPIRES", "REQ/S", "ERRORS/S", "LATENCY")


def list_(path: str, arguments: argparse.Namespace) -> None:
    routes = call(path, "GET", "/swarm-agent/routes")
    if arguments.json:
        print(json.dumps(routes, indent=2))
        return
    if not routes:
        print(
            "there are no routes: give a service the labels swarm-agent.http.hosts and swarm-agent.http.port"
        )
        return
    print_table(_HEADERS, [row for route in routes for row in _format_rows(route)])
    print_errors([certificate for route in routes for certificate in route["Certificates"]])


def _format_target(route: dict[str, Any], host: str) -> tuple[str, str]:
    """Return the columns SERVICE and TASKS."""
    if host not in route["Hosts"]:
        return f"redirect to {next(name for name in route['Hosts'] if '*' not in name)}", ""
    notes = [route["Protocol"]] if route["Protocol"] != "http" else []
    notes += (note for key, note in _NOTES.items() if route.get(key))
    suffix = f" ({', '.join(notes)})" if notes else ""
    return f"{route['Service']}:{route['Port']}{suffix}", str(route["ReadyTasks"])


def _format_rows(route: dict[str, Any]) -> list[tuple[str, ...]]:
    """Each host name has a row. The traffic is the service's, so only the first row has it."""
    traffic, figures = route["Traffic"], ("-", "-", "-")
    if traffic is not None:
        latency = f"{traffic['LatencySeconds'] * 1000:.0f} ms" if traffic["RequestsPerSecond"] else "-"
        figures = (f"{traffic['RequestsPerSecond']:.1f}", f"{traffic['ErrorsPerSecond']:.1f}", latency)
    return [
        (
            one["Host"] + route["Path"].removesuffix("/"),
            *_format_target(route, one["Host"]),
            f"{one['State']} ({one['Source']})",
            (one["NotAfter"] or "-")[:10],
            *(("", "", "") if position or route.get("Name") else figures),
        )
        for position, one in enumerate(route["Certificates"])
    ]


def configure_fronts(path: str, arguments: argparse.Namespace) -> None:
    target = "/swarm-agent/trusted-fronts"
    given = {"Headers": arguments.headers, "ProxyProtocol": arguments.proxy_protocol}
    if body := {key: text.replace(",", " ").split() for key, text in given.items() if text is not None}:
        for warning in call(path, "POST", target, body).get("Warnings", ()):
            print(f"warning: {warning}", file=sys.stderr)
    fronts = call(path, "GET", target)
    if arguments.json:
        print(json.dumps(fronts, indent=2))
        return
    print(f"headers: {', '.join(fronts['Headers']) or 'none'}")
    print(f"PROXY protocol: {', '.join(fronts['ProxyProtocol']) or 'none'}")


def register(commands: Any) -> None:
    command = add_command(commands, "route", "show HTTPS routes")
    verbs = command.add_subparsers(dest="verb", required=True, metavar="COMMAND", title="commands")
    verb = add_command(verbs, "ls", "list routes with their certificates and traffic", list_)
    verb.add_argument("--json", action="store_true", help="print JSON")
    access_log.register(verbs)
    verb = add_command(verbs, "fronts", "show or set the trusted CDNs and load balancers", configure_fronts)
    for option, what in (("--headers", "X-Forwarded-For"), ("--proxy-protocol", "the PROXY protocol")):
        text = f'replace the list of load balancers that send {what}; comma-separated subnets, or "" for none'
        verb.add_argument(option, metavar="RANGES", help=text)
    verb.add_argument("--json", action="store_true", help="print JSON")
