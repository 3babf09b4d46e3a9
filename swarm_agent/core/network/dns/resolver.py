"""Resolves names for tasks from the state files, or decides that a query must be forwarded.

A client is identified by its source address on the node network. The networks of its task determine which names it sees, so the same name can have
different addresses for two tasks. Sockets are in ``dnsserver``; ``plan`` decides which names exist. Standard library only.
"""

from __future__ import annotations

import json
import logging
import random
from collections.abc import Container, Sequence
from pathlib import Path
from typing import NamedTuple, TypeVar

from swarm_agent.core.network.dns import dnswire
from swarm_agent.core.network.dns.dnswire import Question
from swarm_agent.core.network.model.stack_keys import qualify_address, qualify_name
from swarm_agent.core.network.state_files import NamesEntry, StateFiles, TaskEntry
from swarm_agent.core.network.state_log import Stamp, StateLogReader, read_stamp
from swarm_agent.core.objects.ipv6 import Subnets6, ipv4_on, ipv6_on

log = logging.getLogger(__name__)

TTL = 2
"""Seconds. Short, because tasks' addresses change; virtual IPs hardly ever do."""

_T = TypeVar("_T", NamesEntry, TaskEntry)


class Resolved(NamedTuple):
    """The addresses of a known name. There may be none. ``subnets6``: of its network."""

    addresses: tuple[str, ...]
    subnets6: Subnets6 = ()


class Zone:
    """The records of the state files in memory. Changed files are read again."""

    def __init__(self, journal: StateFiles, rng: random.Random) -> None:
        self._journal = journal
        self._rng = rng
        self._names: dict[str, NamesEntry] = {}
        self._logs: dict[str, StateLogReader] = {}
        self._tasks: dict[str, TaskEntry] = {}
        self._askers: dict[str, tuple[str, ...]] = {}
        self._servers: dict[str, tuple[str, ...]] = {}
        self._by_address: dict[str, TaskEntry] = {}
        self._internal: frozenset[str] = frozenset()
        self._seen: dict[type, dict[str, Stamp]] = {NamesEntry: {}, TaskEntry: {}}

    def reload(self, written: Container[str] | None = None) -> None:
        """Read the files that have changed. Lists both directories each time.

        ``written``: the names of the files that were replaced, if the caller watches them and replays the logs.
        """
        if self._refresh(NamesEntry, self._names, written):
            self._logs = {network: self._logs[network] for network in self._names}
        for network in self._logs if written is None else ():
            self.replay(network)
        if self._refresh(TaskEntry, self._tasks, written):
            self._askers = {task.address: task.networks for task in self._tasks.values()}
            self._servers = {task.address: task.servers for task in self._tasks.values() if task.servers}
            self._by_address = {task.address: task for task in self._tasks.values()}
            self._internal = frozenset(task.address for task in self._tasks.values() if task.internal)

    def replay(self, network: str) -> None:
        """Read what was appended to a network's log."""
        if network in self._logs:
            self._logs[network].replay(self._names[network].apply)

    def _read_signatures(self, kind: type[_T], written: Container[str] | None) -> dict[str, Stamp]:
        seen = self._seen[kind]
        return {
            key: seen[key]
            if written is not None and key in seen and f"{key}.json" not in written
            else read_stamp(f"{self._journal.folder}/{kind.folder}/{key}.json")
            for key in self._journal.keys(kind)
        }

    def _refresh(self, kind: type[_T], into: dict[str, _T], written: Container[str] | None) -> bool:
        seen, present = self._seen[kind], self._read_signatures(kind, written)
        changed = False
        for key in seen.keys() - present.keys():
            into.pop(key, None)
            changed = True
        for key, signature in present.items():
            if seen.get(key) == signature:
                continue
            changed = True
            record, reader = self._journal.follow(kind, key)
            if reader is not None:
                self._logs[key] = reader
            if record is None:
                into.pop(key, None)
            else:
                into[key] = record
        self._seen[kind] = present
        return changed

    def servers(self, asker: str) -> tuple[str, ...]:
        """The DNS servers that this client's task specifies for names outside the swarm; empty: the host's."""
        return self._servers.get(asker, ())

    def get_networks(self, asker: str) -> tuple[str, ...]:
        """The networks of the task with this node address."""
        return self._askers.get(asker, ())

    def get_task(self, task_id: str) -> TaskEntry | None:
        return self._tasks.get(task_id)

    # --- answering

    def answer(self, question: Question, asker: str, limit: int) -> bytes | None:
        """The answer's bytes, or None if the name is not one of ours: then forward the query. Never None for a client on internal networks alone."""
        known = self.answer_task(question, asker, limit)
        if known is None and asker in self._internal:
            return dnswire.failure(question, dnswire.NXDOMAIN)
        return known

    def answer_task(self, question: Question, asker: str, limit: int) -> bytes | None:
        """The answer for the task with this node address, or None if its networks do not have the name."""
        return self.answer_on(question, self.get_networks(asker), limit, self._by_address.get(asker))

    def answer_on(
        self, question: Question, networks: Sequence[str], limit: int, task: TaskEntry | None = None
    ) -> bytes | None:
        """The answer for a client on these networks, or None if they do not have the name."""
        if question.klass not in {dnswire.IN, dnswire.ANY}:
            return dnswire.failure(question, dnswire.REFUSED)
        if question.name.endswith(dnswire.REVERSED):
            pointer = self._pointer(question.name, networks)
            if pointer is None:
                return None
            wanted = question.kind in {dnswire.PTR, dnswire.ANY}
            records = [(dnswire.PTR, dnswire.pack_name(pointer))] if wanted else []
            return dnswire.answer(question, records, ttl=TTL, limit=limit)
        stack, task_id = (task.stack, task.task) if task is not None else ("", "")
        in_stack = self.find(question.name, networks, stack, task_id) if stack else None
        found = in_stack or self.find(question.name, networks, task_id=task_id)
        if found is None:
            return None
        addresses = list(found.addresses)
        if len(addresses) > 1:
            self._rng.shuffle(addresses)
        records = []
        if question.kind in {dnswire.A, dnswire.ANY}:
            records = [(dnswire.A, dnswire.pack_address(address)) for address in addresses]
        if question.kind in {dnswire.AAAA, dnswire.ANY} and found.subnets6:
            known = (ipv6_on(found.subnets6, address) for address in addresses)
            records += [(dnswire.AAAA, dnswire.pack_address(address)) for address in known]
        return dnswire.answer(question, records, ttl=TTL, limit=limit)

    def find(self, name: str, networks: Sequence[str], stack: str = "", task_id: str = "") -> Resolved | None:
        """Look up ``name`` or ``name.<network>``. The first of the client's networks that has the name wins.

        ``stack``: consider only the services and tasks of this stack. ``task_id``: the client's.
        """
        for network in networks:
            records = self._names.get(network)
            if records is None:
                continue
            short = name.removesuffix("." + records.name.lower())
            # The engine's reverse names for containers of the same host end in its name of the network.
            for spelling in (name, short, name.removesuffix(f".swarm-{network}")):
                key = qualify_name(spelling, stack) if stack else spelling
                if key in records.names:
                    own = [
                        records.names.get(qualify_address(a, task_id), (a,))[0] for a in records.names[key]
                    ]
                    return Resolved(tuple(own), records.subnets6)
        return None

    def _pointer(self, name: str, networks: Sequence[str]) -> str | None:
        address = dnswire.reversed_address(name)
        for network in networks:
            records = self._names.get(network)
            if records is None:
                continue
            own = ipv4_on(records.subnets6, address) if ":" in address else address
            if own in records.pointers:
                return records.pointers[own]
        return None


def upstreams(path: Path) -> list[str]:
    """The host's DNS servers, in order; none if the file cannot be read."""
    try:
        text = path.read_text("utf-8", "replace")
    except OSError as error:
        log.warning(f"cannot read {path}, so containers cannot resolve names outside the swarm: {error}")
        return []
    words = [line.split() for line in text.splitlines()]
    return [word[1].partition("%")[0] for word in words if len(word) >= 2 and word[0] == "nameserver"][:3]


def read_engine_servers(path: Path) -> list[str]:
    """The ``dns`` setting of the engine's configuration; none if the file is missing or invalid."""
    try:
        settings = json.loads(path.read_bytes())
    except (OSError, ValueError):
        return []
    servers = settings.get("dns") if isinstance(settings, dict) else None
    return [str(server) for server in servers[:3]] if isinstance(servers, list) else []
