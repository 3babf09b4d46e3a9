"""Waits until a starting task accepts connections on the ports of its routes.

1. Only a connection to the address that the proxy uses counts, because a socket can exist and refuse it.
2. A program that listens only on its address in an overlay, as one that binds ``$HOSTNAME`` does, gets the
   proxy's connections forwarded to that address. One that listens only on loopback does not.
3. With the protocol ``h2c`` or ``https``, the port must also respond to the start of that protocol.
4. The task must then respond to the requests of ``route_response``, if it has any.
5. A wait that lasts is reported, with the sockets that the program has.
"""

from __future__ import annotations

import asyncio
import contextlib
import ssl
from collections.abc import Callable, Iterable, Mapping
from typing import NamedTuple

from swarm_agent.core.agent.tasks.health_verdict import has_health_check
from swarm_agent.core.network.dns.resolvconf import ENGINE_RESOLVER
from swarm_agent.core.network.host.port_report import Connect, connect
from swarm_agent.core.network.kernel.bound_sockets import BoundSocket, ReadSockets, read_sockets
from swarm_agent.core.network.kernel.port_forward import ForwardPort, forward_port
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.causes.sentences import NOT_LISTENING
from swarm_agent.core.objects.json_types import Json
from swarm_agent.core.objects.labels.readiness import ReadyCheck
from swarm_agent.core.objects.stored.records import Task
from swarm_agent.core.objects.wording import join_names
from swarm_agent.core.system import slowness
from swarm_agent.core.system.backoff import generate_backoff
from swarm_agent.core.system.waiting import wait_for_event
from swarm_agent.https.node.route_response import ResponseGate, SendRequest, send_request

MAX_NAMED = 8
POLL_S = (0.05, 1.0)
REPORT_AFTER_S = 2.0
REPORT_EVERY_S = 10.0  # each report is a write to the store
GREETING_S = 3.0

_H2_SETTINGS = b"\4"
_H2_PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + bytes(3) + _H2_SETTINGS + bytes(5)
_TLS_ALERT, _TLS_HANDSHAKE = b"\x15", b"\x16"


class PortAccess(NamedTuple):
    connect: Connect = connect
    read_sockets: ReadSockets = read_sockets
    forward: ForwardPort = forward_port
    send_request: SendRequest = send_request


def describe_sockets(bound: Iterable[BoundSocket], protocol: str) -> str:
    """Return such as ``it listens only on 127.0.0.1:80, 0.0.0.0:8080``."""
    own = sorted({one for one in bound if one.address != ENGINE_RESOLVER})
    shown = [one for one in own if one.protocol == protocol] or own
    names = [
        (f"[{one.address}]" if ":" in one.address else one.address)
        + f":{one.port}{'' if one.protocol == protocol == 'tcp' else '/' + one.protocol}"
        for one in shown
    ]
    return f"it listens only on {join_names(names, MAX_NAMED)}" if names else "it listens on no port"


def find_overlay_listener(task: Task, port: int, bound: Iterable[BoundSocket]) -> str:
    """Return the task's address in an overlay on which it listens at ``port``, or ""."""
    own = {network.address.partition("/")[0] for network in task.networks}
    listening = (one.address for one in bound if (one.protocol, one.port) == ("tcp", port))
    return min(own.intersection(listening), default="")


def _build_client_hello() -> bytes:
    context, outgoing = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT), ssl.MemoryBIO()
    context.check_hostname = False
    with contextlib.suppress(ssl.SSLWantReadError):
        context.wrap_bio(ssl.MemoryBIO(), outgoing).do_handshake()
    return outgoing.read()


async def _serves_protocol(address: str, port: int, protocol: str) -> bool:
    """A TLS server may refuse or close the connection, because the greeting names no host."""
    try:
        async with slowness.timeout(GREETING_S):
            reader, writer = await asyncio.open_connection(address, port)
            with contextlib.closing(writer):
                writer.write(_H2_PREFACE if protocol == "h2c" else _build_client_hello())
                start = await reader.readexactly(4)
    except (asyncio.IncompleteReadError, ConnectionResetError):
        return protocol == "https"
    except OSError:
        return False
    return start.endswith(_H2_SETTINGS) if protocol == "h2c" else start[:1] in (_TLS_ALERT, _TLS_HANDSHAKE)


class RoutePort:
    """Implements ``ReadinessGate``."""

    def __init__(self, access: PortAccess, task: Task, protocols: Mapping[int, str]) -> None:
        self._protocols = protocols  # by port
        self._access = access
        self._task = task
        self.port, *self._remaining = protocols  # ``port`` is the one that is awaited
        self.is_open = False
        self.responses = ResponseGate(access.send_request, task.node_address)
        self._waiting_at = 0  # the port of the last obstacle
        self._delays = generate_backoff(*POLL_S)
        self._forwarded_to = ""
        self._reported = ""
        self._report_at: float | None = None

    def set_check(self, check: ReadyCheck | None) -> None:
        self.responses.check = check

    def observe(self, inspection: Json) -> None:
        self.responses.has_health_check = has_health_check(inspection)

    async def prepare(self) -> None:
        await self.responses.observe_old_task()

    def describe_goal(self) -> str:
        return f"it listened on port {self.port}"

    def get_warning(self) -> tuple[str, str] | None:
        return (self.responses.refusal, Cause.REQUEST_REFUSED) if self.responses.refusal else None

    async def wait(self, pid: int, interrupt: asyncio.Event, report: Callable[[str], None]) -> None:
        """Return once all ports are open or ``interrupt`` is set. ``report`` takes a status message."""
        now = asyncio.get_running_loop().time
        if self._report_at is None:
            self._report_at = now() + REPORT_AFTER_S
        while obstacle := await self._find_obstacle(pid):
            if obstacle != self._reported and now() >= self._report_at:
                self._reported, self._report_at = obstacle, now() + REPORT_EVERY_S
                report(f"{NOT_LISTENING} {self._waiting_at}: {obstacle}")
            if await wait_for_event(interrupt, next(self._delays)):
                return
        self.is_open = True

    async def _find_obstacle(self, pid: int) -> str:
        while not (obstacle := await self._probe(pid)) and self._remaining:
            self.port, self._forwarded_to, self._reported = self._remaining.pop(0), "", ""
        self._waiting_at = self.port
        if not obstacle and (found := await self.responses.find_obstacle()):
            self._waiting_at, obstacle = found
        return obstacle

    async def _probe(self, pid: int) -> str:
        if obstacle := await self._connect(pid):
            return obstacle
        protocol = self._protocols[self.port]
        if protocol == "http" or await _serves_protocol(self._task.node_address, self.port, protocol):
            return ""
        return f"it listens, but does not serve {protocol}, which is the route's protocol"

    async def _connect(self, pid: int) -> str:
        address = self._task.node_address
        if not (error := await self._access.connect(address, self.port)):
            return ""
        if (bound := (await self._access.read_sockets([pid])).get(pid)) is None:
            return error
        target = find_overlay_listener(self._task, self.port, bound)
        if target and target != self._forwarded_to:
            try:
                await self._access.forward(pid, address, self.port, target)
            except OSError as err:
                return f"it listens on {target}, and forwarding to that address failed: {err}"
            self._forwarded_to = target
            return await self._access.connect(address, self.port)
        if BoundSocket("tcp", self.port, "0.0.0.0") in bound:
            return f"it listens, but a connection from its host fails: {error}"
        return describe_sockets(bound, "tcp")
