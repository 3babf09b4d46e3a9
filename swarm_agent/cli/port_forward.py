"""``swarmctl port-forward``: ports on this machine that lead to the tasks of a service."""

from __future__ import annotations

import argparse
import contextlib
import ipaddress
import os
import re
import select
import socket
import threading
from collections.abc import Callable
from http import HTTPStatus
from typing import Any, Self, TypeVar

from swarm_agent.cli.client import (
    PATIENCE_S,
    AgentUnavailable,
    Failed,
    add_command,
    get_manager,
    make_failure,
    send_request,
)
from swarm_agent.cli.connection_owner import can_find_owners, find_owner
from swarm_agent.cli.forwarding import ForwardCarrier, SharedCall
from swarm_agent.cli.lookup import find_tasks
from swarm_agent.cli.terminal import print_warning
from swarm_agent.core.objects.json_types import Json
from swarm_agent.core.system.sockets import reset_on_close

MAX_TRIED = 3  # tasks for one connection; a host that has failed counts as ready for some seconds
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
    if arguments.address is None and not can_find_owners():
        raise Failed(
            "this system does not reveal which user makes a connection, so every user could reach "
            f"{arguments.service}. To accept that, pass --address {_LOCALHOST}"
        )

    def serve(port: int, local: socket.socket) -> None:
        if arguments.address is not None or admit_own_user(local):
            forwarder.serve(port, local)

    with ServiceForwarder(path, arguments.service) as forwarder, contextlib.ExitStack() as stack:
        forwarder.prepare(arguments.ports[0][1])
        host = arguments.address or _LOCALHOST
        ports = {stack.enter_context(_listen(host, own)): to for own, to in arguments.ports}
        if not host.is_loopback:
            print_warning(f"everyone who reaches this machine can connect to {arguments.service}")
        for listener, port in ports.items():
            address = _format_address(*listener.getsockname()[:2])
            print(f"forwarding {address} to port {port} of {arguments.service}", flush=True)
        while True:
            for listener in select.select(list(ports), [], [])[0]:
                with contextlib.suppress(BlockingIOError, ConnectionError):  # the client has left already
                    local = listener.accept()[0]
                    threading.Thread(target=serve, args=(ports[listener], local), daemon=True).start()


def admit_own_user(local: socket.socket) -> bool:
    """Reset a connection unless it is this user's or root's. Servers often trust a local client."""
    owner = find_owner(local)
    if owner in (0, os.geteuid()):
        return True
    who = "an unknown user" if owner is None else f"user {owner}"
    print_warning(f"refused a connection of {who}. To admit all users, pass --address {_LOCALHOST}")
    with local:
        reset_on_close(local, enabled=True)
    return False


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


class ServiceForwarder:
    """Connects to the tasks of a service, from any thread. Leaving its ``with`` block disconnects."""

    def __init__(self, path: str, service: str) -> None:
        self._path, self._service = path, service
        self._list_running = SharedCall(self._fetch_running)
        self._carriers: dict[str, ForwardCarrier] = {}  # by manager
        self._opening = threading.Lock()
        self._failure: Failed | None = None  # of the last attempt to open a carrier
        self._last: tuple[ForwardCarrier, str] | None = None  # with the id of the task that has worked
        self._has_ended = False

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._has_ended = True
        for carrier in list(self._carriers.values()):
            carrier.close()

    def prepare(self, port: int) -> None:
        """Check that the port may be forwarded, and connect to the manager. Raises Failed."""
        carrier, task_id = self._try_tasks(lambda id_: (self._open_carrier(id_, port), id_))
        self._last = carrier, task_id
        self._list_running()  # the carrier has taken the idle SSH session, and a new one is slow

    def serve(self, port: int, local: socket.socket) -> None:
        """Carry a connection until the task closes it. An error resets it, so that the client notices."""
        with local:
            reset_on_close(local, enabled=True)
            try:
                local.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                self._connect(port)(local)
            except (Failed, OSError) as err:
                has_client_left = isinstance(err, BrokenPipeError | ConnectionResetError)
                if not (self._has_ended or has_client_left):
                    cause = " ".join(str(err).split())
                    print_warning(f"a connection to port {port} of {self._service} failed: {cause}")

    def _fetch_running(self) -> list[Json]:
        try:
            tasks = find_tasks(self._path, self._service)
        except Failed as err:
            if err.status == HTTPStatus.NOT_FOUND:
                err.args = (f"there is no service or task {self._service}, or it has no tasks",)
            raise
        running = (task for task in tasks if task["Status"]["State"] == "running")
        return sorted(running, key=lambda task: task["DesiredState"] != "running")

    def _try_tasks(self, request: Callable[[str], _T]) -> _T:
        """Send a request for one running task after another. Raises Failed, with the first task's error."""
        running, service, failures = self._list_running(), self._service, []
        for task in running[:MAX_TRIED]:
            try:
                return request(task["ID"])
            except Failed as err:
                failures.append(err)
        if failures and running[0]["DesiredState"] != "running":  # as on a node that is down
            failures[0].args = (f"{service} is down: see swarmctl why {service} ({failures[0]})",)
        raise (
            failures[0]
            if failures
            else Failed(f"no task of {service} is running: see swarmctl why {service}")
        )

    def _connect(self, port: int) -> Callable[[socket.socket], None]:
        """Connect to the last task while the tasks are listed, which usually saves a round trip."""
        early = {last: last[0].connect(last[1], port)} if (last := self._last) else {}

        def connect(task_id: str) -> Callable[[socket.socket], None]:
            carrier = self._open_carrier(task_id, port)
            carry = (early.pop((carrier, task_id), None) or carrier.connect(task_id, port)).wait()
            self._last = carrier, task_id
            return carry

        try:
            return self._try_tasks(connect)
        finally:
            for unused in early.values():
                self._last = None if self._last is last else self._last
                unused.abandon()

    def _open_carrier(self, task_id: str, port: int) -> ForwardCarrier:
        """Return the current manager's carrier. Raises Failed."""
        earlier = self._failure
        with self._opening:
            manager = get_manager(self._path)
            if (carrier := self._carriers.get(manager)) and not carrier.loss:
                return carrier
            if self._failure is not None and self._failure is not earlier:
                raise Failed(str(self._failure))  # another thread has just tried
            try:
                _check(self._path, task_id, port)
                self._carriers[manager] = ForwardCarrier(self._path)
            except AgentUnavailable as err:
                self._failure = err
                raise
            return self._carriers[manager]


def _check(path: str, task_id: str, port: int) -> None:
    """Raise Failed if the manager refuses the port."""
    request = "POST", f"/swarm-agent/tasks/{task_id}/forward?port={port}"
    response, body = send_request(path, request, None, {}, PATIENCE_S, is_repeatable=True)
    if response.status >= HTTPStatus.BAD_REQUEST:
        raise make_failure(response.status, body)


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
        help="listen on this address, for all users (default: 127.0.0.1, only for your user)",
    )
