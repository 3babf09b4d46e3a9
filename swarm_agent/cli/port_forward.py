"""``swarmctl port-forward``: ports on this machine that lead to the tasks of a service."""

from __future__ import annotations

import argparse
import contextlib
import ipaddress
import os
import re
import select
import socket
import struct
import threading
from collections.abc import Callable
from http import HTTPStatus
from typing import Any, TypeVar

from swarm_agent.cli.client import Failed, add_command, call
from swarm_agent.cli.connection_owner import can_find_owners, find_owner
from swarm_agent.cli.tasks import CHUNK, disconnect, find_tasks, open_stream
from swarm_agent.cli.terminal import print_warning
from swarm_agent.core.objects.causes.codes import Cause

MAX_TRIED = 3  # tasks for one connection; a host that has failed counts as ready for some seconds
_RESET = struct.pack("ii", 1, 0)  # SO_LINGER: closing then sends a reset
_LOCALHOST = ipaddress.IPv4Address("127.0.0.1")
_T = TypeVar("_T")


def parse_ports(text: str) -> tuple[int, int]:
    """Return the local port, where 0 is any free one, and the task's port."""
    found = re.fullmatch(r"(?:([0-9]{0,5}):)?([0-9]{1,5})", text)
    if found is None or not 0 < int(found[2]) < 1 << 16 or int(found[1] or 0) >= 1 << 16:
        raise argparse.ArgumentTypeError(f"{text!r} is not a TCP port such as 5432, 15432:5432 or :5432")
    return int(found[2] if found[1] is None else found[1] or 0), int(found[2])


def forward_ports(path: str, arguments: argparse.Namespace) -> None:
    """Forward connections until interrupted. A failed connection is reported, and ends nothing else."""
    _check(path, arguments.service, arguments.ports[0][1])
    with contextlib.ExitStack() as stack:
        host = arguments.address or _LOCALHOST
        ports = {stack.enter_context(_listen(host, own)): to for own, to in arguments.ports}
        checks_users = arguments.address is None and can_find_owners()
        if not host.is_loopback:
            print_warning(f"everyone who reaches this machine can connect to {arguments.service}")
        elif arguments.address is None and not checks_users:
            print_warning(f"every user of this machine can connect to {arguments.service}")
        for listener, port in ports.items():
            address = _format_address(*listener.getsockname()[:2])
            print(f"forwarding {address} to port {port} of {arguments.service}", flush=True)
        ended = threading.Event()
        stack.callback(ended.set)
        while True:
            for listener in select.select(list(ports), [], [])[0]:
                with contextlib.suppress(BlockingIOError, ConnectionError):  # the client has left already
                    local = listener.accept()[0]
                    if not checks_users or admit_own_user(local):
                        work = (path, arguments.service, ports[listener], local, ended)
                        threading.Thread(target=serve_connection, args=work, daemon=True).start()


def admit_own_user(local: socket.socket) -> bool:
    """Reset a connection unless it is this user's or root's. Servers often trust a local client."""
    owner = find_owner(local)
    if owner in (0, os.geteuid()):
        return True
    who = "an unknown user" if owner is None else f"user {owner}"
    print_warning(f"refused a connection of {who}. To admit all users, pass --address {_LOCALHOST}")
    with local, contextlib.suppress(OSError):
        local.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET)
    return False


def _check(path: str, service: str, port: int) -> None:
    try:
        _try_tasks(path, service, port, lambda target: call(path, "POST", target))
    except Failed as err:
        if err.cause_code == Cause.UNKNOWN_ROUTE:
            raise Failed("this manager cannot forward ports: upgrade the swarm to swarm-agent 0.12") from err
        raise


def _listen(address: ipaddress.IPv4Address | ipaddress.IPv6Address, port: int) -> socket.socket:
    family = socket.AF_INET6 if address.version == 6 else socket.AF_INET
    try:
        listener = socket.create_server((str(address), port), family=family)
    except OSError as err:
        cause = str(err.strerror).partition(" (")[0]
        advice = "To choose another local port, write LOCAL:PORT"
        raise Failed(f"cannot listen on {_format_address(str(address), port)}: {cause}. {advice}") from err
    listener.setblocking(False)
    return listener


def _format_address(host: str, port: int) -> str:
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def _try_tasks(path: str, service: str, port: int, request: Callable[[str], _T]) -> _T:
    """Send a request for one running task after another. Raises Failed, with the first task's error."""
    try:
        running = [one for one in find_tasks(path, service) if one["Status"]["State"] == "running"]
    except Failed as err:
        if err.status != HTTPStatus.NOT_FOUND:
            raise
        err.args = (f"there is no service or task {service}, or it has no tasks",)
        raise
    running.sort(key=lambda task: task["DesiredState"] != "running")
    failures = []
    for task in running[:MAX_TRIED]:
        try:
            return request(f"/swarm-agent/tasks/{task['ID']}/forward?port={port}")
        except Failed as err:
            failures.append(err)
    if failures and running[0]["DesiredState"] != "running":  # as on a node that is down
        failures[0].args = (f"{service} is down: see swarmctl why {service} ({failures[0]})",)
    raise failures[0] if failures else Failed(f"no task of {service} is running: see swarmctl why {service}")


def serve_connection(
    path: str, service: str, port: int, local: socket.socket, ended: threading.Event
) -> None:
    """Carry a connection until the task closes it. An error resets it, so that the client notices."""
    with local:
        try:
            local.setblocking(True)
            local.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            remote, response = _try_tasks(
                path, service, port, lambda target: open_stream(path, target, None, failure="cannot connect")
            )
            with remote, response:
                _relay(local, remote, response.fp.read1)
        except (Failed, OSError) as err:
            if not ended.is_set():  # otherwise the user has stopped the command
                cause = " ".join(str(err).split())
                print_warning(f"a connection to port {port} of {service} failed: {cause}")
            with contextlib.suppress(OSError):
                local.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET)


def _relay(local: socket.socket, remote: socket.socket, read: Callable[[int], bytes]) -> None:
    """Each direction holds one chunk, so a slow reader slows the sender down."""
    sending = threading.Thread(target=_send_input, args=(local, remote), daemon=True)
    sending.start()
    try:
        with contextlib.suppress(ConnectionError):  # either end has left
            while data := read(CHUNK):
                local.sendall(data)
    finally:
        disconnect(remote)
        with contextlib.suppress(OSError):
            local.shutdown(socket.SHUT_RD)
        sending.join()


def _send_input(local: socket.socket, remote: socket.socket) -> None:
    with contextlib.suppress(OSError):
        while data := local.recv(CHUNK):
            remote.sendall(data)
    with contextlib.suppress(OSError):
        remote.shutdown(socket.SHUT_WR)


def register(commands: Any) -> None:
    command = add_command(commands, "port-forward", "reach a service's port from this machine", forward_ports)
    command.add_argument("service", metavar="SERVICE", help='a service such as "db", or a replica: "db.2"')
    command.add_argument(
        "ports",
        metavar="[LOCAL:]PORT",
        nargs="+",
        type=parse_ports,
        help="a TCP port of the tasks, and the port on this machine if it differs; :PORT takes any free one",
    )
    command.add_argument(
        "--address",
        type=ipaddress.ip_address,
        metavar="IP",
        help="listen on this address, for all users (default: 127.0.0.1, on Linux only for you and root)",
    )
