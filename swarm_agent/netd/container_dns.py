"""Resolves the swarm's names for containers that keep the engine's DNS settings.

The engine's resolver forwards such a container's queries from the host's namespace, or not at all, so they
never reach the node network. A name server inside the container's namespace receives them first instead. It
passes every name that is not the swarm's on to the engine, where the user's settings apply.
"""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import errno
import logging
import socket
import time
from functools import cached_property
from pathlib import Path

from swarm_agent.network.dns import dnswire
from swarm_agent.network.dns.dnsserver import Forwarder, NameServer, open_sockets
from swarm_agent.network.dns.resolver import Zone
from swarm_agent.network.kernel import namespaces
from swarm_agent.network.kernel.netlink import Netlink
from swarm_agent.network.kernel.nft import Loaders, NftError
from swarm_agent.network.state_files import EndpointEntry, StateFiles

log = logging.getLogger(__name__)

_ENGINE = "127.0.0.11"
_SOURCE = "127.0.0.12"  # of our own queries, which must reach the engine
_PORT = 61053  # above the ephemeral range; fixed, so that tracked flows survive a restart
_POLL_S, _POLL_FOR_S, _RETRY_S = 0.003, 30.0, 2.0


class _Redirect:
    """The rule that leads queries to one of our servers. The standby's applies only while netd has none."""

    def __init__(self, *, standby: bool) -> None:
        table, priority = ("swarm_dns_standby", -104) if standby else ("swarm_dns", -105)
        self.port = _PORT + 1 if standby else _PORT
        self.clear = f"add table ip {table}\ndelete table ip {table}\n"
        queries = f"ip daddr {_ENGINE} ip saddr != {_SOURCE} meta l4proto {{ tcp, udp }} th dport 53"
        self.add = f"""{self.clear}table ip {table} {{
  chain output {{ type nat hook output priority {priority}; policy accept;
    {queries} dnat to {_ENGINE}:{self.port}
  }}
}}
"""


class _EngineForwarder(Forwarder):
    def __init__(self, sandbox: Path) -> None:
        super().__init__(timeout=9.0)  # the engine tries its own servers in turn
        self._sandbox = sandbox

    def servers(self) -> list[str]:
        return [_ENGINE]

    def open_socket(self, server: str, kind: int) -> socket.socket:
        with namespaces.entered_at(self._sandbox):
            opened = super().open_socket(server, kind)
        try:
            opened.bind((_SOURCE, 0))
        except OSError:
            opened.close()
            raise
        return opened


@dataclasses.dataclass
class _ContainerZone:
    """The names that one container sees."""

    zone: Zone
    sandbox: Path
    endpoints: list[EndpointEntry]

    def servers(self, _asker: str) -> tuple[str, ...]:
        return ()

    def answer(self, question: dnswire.Question, _asker: str, limit: int) -> bytes | None:
        attachments = sorted({endpoint.attachment for endpoint in self.endpoints} - {""})
        if not attachments:  # known by its address on the node network
            return self.zone.answer(question, self.endpoints[0].address, limit)
        for endpoint in self.endpoints:
            for name, _, alias in (link.lower().partition(":") for link in endpoint.links):
                if alias and alias == question.name:
                    linked = dataclasses.replace(question, name=name)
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


class ContainerDNS:
    """One name server for each standalone container, and each that is beside the engine's own networks."""

    def __init__(self, files: StateFiles, zone: Zone, *, standby: bool = False) -> None:
        self._redirect = _Redirect(standby=standby)
        self._files = files
        self._zone = zone
        self._lock = asyncio.Lock()
        self._ignored: set[str] = set()  # ids of other endpoints
        self._serving: dict[str, tuple[_ContainerZone, asyncio.Task[None]]] = {}

    @cached_property
    def _loaders(self) -> Loaders:
        return Loaders()  # most hosts never need the library

    async def refresh(self) -> None:
        """Match the state files. On return, containers whose namespace exists are served."""
        async with self._lock:
            wanted = self._list_endpoints()
            for sandbox in self._serving.keys() - wanted.keys():
                await self._stop(sandbox)
            for sandbox, endpoints in wanted.items():
                if sandbox in self._serving:
                    self._serving[sandbox][0].endpoints = endpoints
                    continue
                zone, tried = _ContainerZone(self._zone, Path(sandbox), endpoints), asyncio.Event()
                self._serving[sandbox] = zone, asyncio.create_task(self._serve(zone, tried))
                await tried.wait()

    async def close(self) -> None:
        """Hand all queries back to the engine."""
        async with self._lock:
            for sandbox in list(self._serving):
                await self._stop(sandbox)

    def _list_endpoints(self) -> dict[str, list[EndpointEntry]]:
        """The endpoints of the containers to serve, by sandbox."""
        keys = set(self._files.keys(EndpointEntry))
        self._ignored &= keys
        found: dict[str, list[EndpointEntry]] = {}
        for key in sorted(keys - self._ignored):
            endpoint = self._files.get(EndpointEntry, key)
            if endpoint is None:
                continue
            if endpoint.servers is None and not endpoint.attachment:
                self._ignored.add(key)
            elif endpoint.sandbox:
                found.setdefault(endpoint.sandbox, []).append(endpoint)
        return found

    async def _stop(self, sandbox: str) -> None:
        _, task = self._serving.pop(sandbox)
        task.cancel()
        await asyncio.wait([task])

    async def _serve(self, zone: _ContainerZone, tried: asyncio.Event) -> None:
        """Serve one container until cancelled."""
        sandbox, loop = zone.sandbox, asyncio.get_running_loop()
        loaders = self._loaders
        # Engines before 28 create the namespace after Join, shortly before the container's program starts.
        age = self._files.age(EndpointEntry, zone.endpoints[0].endpoint, time.time())
        poll_until, reported = loop.time() + _POLL_FOR_S - max(age, 0), False
        while True:
            try:
                async with contextlib.AsyncExitStack() as stack:
                    with namespaces.entered_at(sandbox):
                        sockets = open_sockets("", _ENGINE, self._redirect.port)
                    server = NameServer(zone, _EngineForwarder(sandbox))
                    stack.push_async_callback(server.close)
                    stack.callback(await server.serve(*sockets))
                    stack.push_async_callback(
                        asyncio.to_thread, _clear_rules, loaders, sandbox, self._redirect.clear
                    )
                    _load_rules(loaders, sandbox, self._redirect.add)
                    tried.set()
                    await loop.create_future()
            except Exception as error:  # one container must not block the plugin's calls
                absent = isinstance(error, OSError) and error.errno in (errno.ENOENT, errno.EINVAL)
                if not absent and not reported:
                    log.exception(f"cannot serve DNS in container {zone.endpoints[0].address}, retrying")
                    reported = True
                tried.set()
                await asyncio.sleep(_POLL_S if absent and loop.time() < poll_until else _RETRY_S)


def _load_rules(loaders: Loaders, sandbox: Path, text: str) -> None:
    with namespaces.entered_at(sandbox), contextlib.closing(loaders.open(None)) as nft:
        nft.run(text)


def _clear_rules(loaders: Loaders, sandbox: Path, text: str) -> None:
    with contextlib.suppress(OSError, NftError):  # the container may be gone
        _load_rules(loaders, sandbox, text)
