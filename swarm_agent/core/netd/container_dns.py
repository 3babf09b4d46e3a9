"""Serves DNS inside each container that is on one of the swarm's networks.

A rule in the container's namespace leads queries for 127.0.0.11 to this server first. It answers the swarm's
names, and passes all others to the engine, where local names and the user's settings apply. While the engine
does not respond, it asks the servers that the engine would ask.
"""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import errno
import json
import logging
import socket
import time
from pathlib import Path

from swarm_agent.core.netd.engine_resolver import (
    ENGINE,
    SOURCE,
    EngineForwarder,
    HostServersForwarder,
    ResolverHealth,
    SandboxForwarder,
)
from swarm_agent.core.network.dns import dnswire
from swarm_agent.core.network.dns.dnsserver import Forwarder, NameServer, open_sockets
from swarm_agent.core.network.dns.resolver import Zone
from swarm_agent.core.network.kernel import ctnetlink, namespaces, nft_batch
from swarm_agent.core.network.kernel.netlink import Netlink
from swarm_agent.core.network.kernel.netlink_format import NETLINK_NETFILTER
from swarm_agent.core.network.state_files import EndpointEntry, NetworkEntry, StateFiles
from swarm_agent.core.system.waiting import await_shielded

log = logging.getLogger(__name__)

_PORT = 61053  # above the ephemeral range; fixed, so that tracked flows survive a restart
_POLL_S, _TASK_POLL_S, _POLL_FOR_S, _RETRY_S = 0.003, 0.05, 30.0, 2.0
_DRAIN_S = 0.25
_SETTINGS_TIMEOUT_S, _SETTINGS_RETRY_S = 2.0, 10.0


class _Redirect:
    """The rule that leads queries to one of our servers. The standby's applies only while netd has none."""

    def __init__(self, *, standby: bool) -> None:
        table, priority = ("swarm_dns_standby", -104) if standby else ("swarm_dns", -105)
        self.port = _PORT + 1 if standby else _PORT
        self.clear = nft_batch.encode_table_removal(table)
        self.add = nft_batch.encode_dns_redirect(table, priority, ENGINE, self.port, except_from=SOURCE)


def _is_plain_task(endpoint: EndpointEntry) -> bool:
    """Whether the engine also leads this container's queries to the node network's server."""
    return endpoint.servers is None and not endpoint.attachment


@dataclasses.dataclass
class _ContainerZone:
    """The names that one container sees."""

    zone: Zone
    sandbox: Path
    endpoints: list[EndpointEntry]
    inode: int = 0  # of the namespace that our sockets are in

    def read_inode(self) -> int:
        return self.sandbox.stat().st_ino

    def is_released(self) -> bool:
        """Whether the engine has dropped the namespace. Our sockets would keep it and its links alive."""
        try:
            return bool(self.inode) and self.read_inode() != self.inode
        except OSError:
            return True

    @property
    def is_plain_task(self) -> bool:
        return all(map(_is_plain_task, self.endpoints))

    @property
    def node_address(self) -> str:
        """The address by which the zone knows a task or legacy container; "" for other containers."""
        return next((endpoint.address for endpoint in self.endpoints if not endpoint.attachment), "")

    def servers(self, _asker: str) -> tuple[str, ...]:
        return ()

    def answer(self, question: dnswire.Question, _asker: str, limit: int) -> bytes | None:
        attachments = sorted({endpoint.attachment for endpoint in self.endpoints} - {""})
        if not attachments:
            return self.zone.answer_task(question, self.node_address, limit)
        for endpoint in self.endpoints:
            for name, _, alias in (link.lower().partition(":") for link in endpoint.links):
                if alias and alias == question.name:
                    linked = question._replace(name=name)
                    if known := self.zone.answer_on(linked, [endpoint.network], limit):
                        return known
        tasks = [task for id_ in attachments if (task := self.zone.get_task(id_))]
        networks = [network for task in tasks for network in task.networks]
        networks += [endpoint.network for endpoint in self.endpoints]
        known = self.zone.answer_on(question, networks, limit) or self._answer_own(question, limit)
        if known is None and tasks and all(task.internal for task in tasks) and not self._has_other_links():
            return dnswire.failure(question, dnswire.NXDOMAIN)  # a query could carry data out
        return known

    def _answer_own(self, question: dnswire.Question, limit: int) -> bytes | None:
        """After a restart by the engine, a program may look up its own alias before that is published."""
        for endpoint in self.endpoints:
            if question.name in endpoint.aliases:
                records = [(dnswire.A, dnswire.pack_address(endpoint.address))]
                return dnswire.answer(question, records if question.kind == dnswire.A else [], limit=limit)
        return None

    def _has_other_links(self) -> bool:
        with contextlib.suppress(OSError), namespaces.entered_at(self.sandbox), Netlink() as kernel:
            up = [name for name, link in kernel.links().items() if link.up and name != "lo"]
            return len(up) > len(self.endpoints)
        return False


class _Fallback:
    """Resolves a container's outside names as the engine would."""

    def __init__(self, container: _ContainerZone, files: StateFiles, upstream: Forwarder) -> None:
        self._container = container
        self._files = files
        self._upstream = upstream
        self._inside = SandboxForwarder(container.sandbox)
        self._host_servers = HostServersForwarder(container.sandbox, upstream)
        self._reading: asyncio.Task[tuple[str, ...] | None] | None = None
        self._read_at = 0.0

    async def resolve(self, data: bytes, question: dnswire.Question, stream: bool) -> bytes:
        zone, address = self._container.zone, self._container.node_address
        # A task on a network always asks the node's server. Without its settings, a query could reach a
        # server that the user has ruled out.
        asks_node = self._container.is_plain_task and zone.get_networks(address)
        servers = () if asks_node else await self._read_servers()
        if servers is None:
            return dnswire.failure(question, dnswire.SERVFAIL)
        if chosen := tuple(server for server in servers if server not in {ENGINE, *self._upstream.own}):
            return await self._inside.ask(data, question, stream=stream, wanted=chosen)
        if not address:
            return await self._host_servers.ask(data, question, stream=stream)
        if known := zone.answer(question, address, question.size):  # on internal networks alone
            return known
        return await self._upstream.ask(data, question, stream=stream, wanted=zone.servers(address))

    async def _read_servers(self) -> tuple[str, ...] | None:
        """Read the container's ``--dns`` once, in a thread: the engine may hang because its disk does."""
        reading, now = self._reading, time.monotonic()
        failed = reading is not None and reading.done() and reading.result() is None
        if reading is None or (failed and now - self._read_at > _SETTINGS_RETRY_S):
            root = Path(self._files.get_engine().data_root)
            reading = asyncio.create_task(asyncio.to_thread(_read_servers, root, self._container))
            self._reading, self._read_at = reading, now
        await asyncio.wait([reading], timeout=_SETTINGS_TIMEOUT_S)
        return reading.result() if reading.done() else None


def _read_servers(root: Path, container: _ContainerZone) -> tuple[str, ...] | None:
    with contextlib.suppress(OSError):
        if (servers := read_dns_servers(root, container.sandbox)) is not None:
            return servers
    log.warning(
        f"cannot read the DNS settings of container {container.endpoints[0].address} in {root}: "
        "it resolves no outside names until the engine responds again"
    )
    return None


class ContainerDNS:
    """One name server for each container. The standby leaves out tasks, which reach it through the engine."""

    def __init__(self, files: StateFiles, zone: Zone, upstream: Forwarder, *, standby: bool = False) -> None:
        self._redirect = _Redirect(standby=standby)
        self._standby = standby
        self._files = files
        self._zone = zone
        self._upstream = upstream
        self._health = ResolverHealth()
        self._lock = asyncio.Lock()
        self._ignored: set[str] = set()  # ids of other endpoints
        self._tasks: dict[str, EndpointEntry] = {}  # joined node endpoints of tasks, which no longer change
        self._serving: dict[str, tuple[_ContainerZone, asyncio.Task[None]]] = {}

    async def refresh(self, *, thorough: bool = True) -> None:
        """Match the state files. On return, containers that depend on their server have it, if they exist.

        ``thorough``: also check the namespaces of the containers whose endpoints have not changed.
        """
        async with self._lock:
            wanted = self._list_endpoints()
            released = {
                sandbox
                for sandbox, (zone, _) in self._serving.items()
                if (thorough or zone.endpoints != wanted.get(sandbox)) and zone.is_released()
            }
            await self._stop(released | (self._serving.keys() - wanted.keys()))
            for sandbox, endpoints in wanted.items():
                if sandbox in self._serving:
                    self._serving[sandbox][0].endpoints = endpoints
                    continue
                zone, tried = _ContainerZone(self._zone, Path(sandbox), endpoints), asyncio.Event()
                self._serving[sandbox] = zone, asyncio.create_task(self._serve(zone, tried))
                if not zone.is_plain_task:
                    await tried.wait()

    async def close(self) -> None:
        """Hand all queries back to the engine."""
        async with self._lock:
            await self._stop(set(self._serving))

    def _list_endpoints(self) -> dict[str, list[EndpointEntry]]:
        """The endpoints of the containers to serve, by sandbox."""
        keys = set(self._files.keys(EndpointEntry))
        self._ignored &= keys
        self._tasks = {key: endpoint for key, endpoint in self._tasks.items() if key in keys}
        found: dict[str, list[EndpointEntry]] = {}
        for key in sorted(keys - self._ignored):
            endpoint = self._tasks.get(key) or self._files.get(EndpointEntry, key)
            if endpoint is None or not endpoint.sandbox:
                continue
            if _is_plain_task(endpoint) and key not in self._tasks:
                network = self._files.get(NetworkEntry, endpoint.network)
                if network is None:
                    continue
                if self._standby or not network.default_gateway:
                    self._ignored.add(key)
                    continue
                self._tasks[key] = endpoint
            found.setdefault(endpoint.sandbox, []).append(endpoint)
        return found

    async def _stop(self, sandboxes: set[str]) -> None:
        tasks = [self._serving.pop(sandbox)[1] for sandbox in sandboxes]
        for task in tasks:
            task.cancel()
        if tasks:
            await asyncio.wait(tasks)

    async def _serve(self, zone: _ContainerZone, tried: asyncio.Event) -> None:
        """Serve one container until cancelled."""
        loop = asyncio.get_running_loop()
        # Engines before 28 create the namespace after Join, shortly before the container's program starts.
        age = self._files.age(EndpointEntry, zone.endpoints[0].endpoint, time.time())
        poll_until, reported = loop.time() + _POLL_FOR_S - max(age, 0), False
        poll_s = _TASK_POLL_S if zone.is_plain_task else _POLL_S
        while True:
            try:
                async with contextlib.AsyncExitStack() as stack:
                    await self._open(zone, stack)
                    tried.set()
                    await loop.create_future()
            except Exception as error:  # one container must not block the plugin's calls
                absent = isinstance(error, OSError) and error.errno in (errno.ENOENT, errno.EINVAL)
                if not absent and not reported:
                    log.exception(f"cannot serve DNS in container {zone.endpoints[0].address}, retrying")
                    reported = True
                tried.set()
                await asyncio.sleep(poll_s if absent and loop.time() < poll_until else _RETRY_S)

    async def _open(self, zone: _ContainerZone, stack: contextlib.AsyncExitStack) -> None:
        sandbox, redirect = zone.sandbox, self._redirect
        with namespaces.entered_at(sandbox):
            zone.inode = zone.read_inode()
            sockets = open_sockets("", ENGINE, redirect.port)
        fallback = _Fallback(zone, self._files, self._upstream)
        server = NameServer(zone, EngineForwarder(sandbox, self._health, fallback.resolve))
        stack.push_async_callback(server.close)
        stack.callback(await server.serve(*sockets))
        stack.push_async_callback(server.drain, _DRAIN_S)
        stack.push_async_callback(asyncio.to_thread, _remove_redirect, sandbox, redirect)
        if zone.is_plain_task:
            adding = asyncio.create_task(asyncio.to_thread(_load_rules, sandbox, redirect.add))
            stack.push_async_callback(asyncio.wait, [adding])  # or it could overtake the removal
            await await_shielded(adding)
        else:  # its program is about to start, and has no other way to the swarm's names
            _load_rules(sandbox, redirect.add)
        await asyncio.to_thread(_delete_flows, sandbox, keep_port=_PORT)


def _load_rules(sandbox: Path, batch: bytes) -> None:
    """Load rules through netlink: the container's program could start while ``nft`` runs."""
    kind = socket.SOCK_RAW | socket.SOCK_NONBLOCK
    with namespaces.entered_at(sandbox), socket.socket(socket.AF_NETLINK, kind, NETLINK_NETFILTER) as sock:
        nft_batch.commit(sock, batch)


def _remove_redirect(sandbox: Path, redirect: _Redirect) -> None:
    with contextlib.suppress(OSError):  # the container may be gone
        _load_rules(sandbox, redirect.clear)
        _delete_flows(sandbox, keep_port=_PORT if redirect.port != _PORT else 0)


def _delete_flows(sandbox: Path, keep_port: int) -> None:
    """Let clients that keep one UDP socket, as nginx does, follow a change of the rules."""
    with (
        contextlib.suppress(OSError),  # the kernel may lack ctnetlink, which the agent reports
        namespaces.entered_at(sandbox),
    ):
        if namespaces.read_sysctl("net/netfilter/nf_conntrack_count") == "0":
            return
        with Netlink(NETLINK_NETFILTER) as kernel:
            entries = ctnetlink.list_entries(kernel, socket.AF_INET)
            kernel.do(*(ctnetlink.build_deletion(e) for e in entries if _is_stale(e, keep_port)))


def _is_stale(entry: bytes, keep_port: int) -> bool:
    query, response = ctnetlink.read_tuples(entry)
    return (
        (query.protocol, query.destination, query.port) == (socket.IPPROTO_UDP, socket.inet_aton(ENGINE), 53)
        and query.source != socket.inet_aton(SOURCE)
        and response.source_port != keep_port
        and ctnetlink.is_answered(entry)  # otherwise its response is on the way
    )


def read_dns_servers(data_root: Path, sandbox: Path) -> tuple[str, ...] | None:
    """Return the ``--dns`` of the container that owns a network namespace; None if it cannot be found.

    It reads the engine's files, for when the engine cannot be asked. Blocks.
    """
    for path in data_root.glob("containers/*/config.v2.json"):
        with contextlib.suppress(OSError, ValueError, LookupError, TypeError):
            if json.loads(path.read_bytes())["NetworkSettings"]["SandboxKey"] == str(sandbox):
                return tuple(json.loads(path.with_name("hostconfig.json").read_bytes())["Dns"] or ())
    return None
