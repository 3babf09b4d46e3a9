"""Derives the network view's entries for published ports, from the store: which services publish which ports, and the tasks behind them. Pure.

Owns the part that all nodes share, with the ports of the ingress mode. Ports of the host mode are entries of their node's own part, which
``network_view`` keeps.

A port with ``publish.allow`` lists ``_NO_ADDRESS`` and has its real addresses in another field, so that a
netd before 0.13 keeps it closed.
"""

from __future__ import annotations

import zlib
from collections.abc import Callable
from typing import Any

import msgspec

from swarm_agent.core.dispatcher.assignments import draining, holds_addresses, kept
from swarm_agent.core.network.model.contract import PublishedPort
from swarm_agent.core.network.model.view_parts import INGRESS, Published, SentPart
from swarm_agent.core.objects.labels.options import options
from swarm_agent.core.objects.labels.port_addresses import AddressTable
from swarm_agent.core.objects.ports import find_addresses, map_addresses
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.specs import PortConfig
from swarm_agent.core.objects.stored.records import Service, Task
from swarm_agent.core.store import Store

_NO_ADDRESS = "0.0.0.0/32"  # no host has it


class IngressPorts:
    """The part INGRESS. ``put`` sets an entry of a part, or removes it if the value is None."""

    def __init__(self, store: Store, put: Callable[[SentPart, str, Any], None]) -> None:
        self.part = SentPart(INGRESS)
        self._store = store
        self._put = put
        self._numbers: dict[str, int] = {}  # id of a service with ingress ports -> its number
        self._taken: set[int] = set()  # these numbers
        # id of such a service -> ids of its tasks in the part -> their keys
        self._backends: dict[str, dict[str, str]] = {}
        self._behind: dict[str, str] = {}  # key of a backend in the part -> task id

    def derive(self, service_id: str) -> bool:
        """Derive the ingress ports of a service; returns whether it had none before, in which case its backends must be derived too."""
        ports = published(self._store.services.get(service_id), "ingress")
        begins = bool(ports) and service_id not in self._numbers
        if begins:
            self._numbers[service_id] = self._take_number(service_id)
            self._backends[service_id] = {}
        entry = Published(self._numbers[service_id], ports) if ports else None
        self._put(self.part, f"published/{service_id}", entry)
        return begins

    def _take_number(self, service_id: str) -> int:
        """Derive it from the id, so that all leaders have the same entries and nodes can keep theirs."""
        number = zlib.crc32(service_id.encode())
        while number in self._taken:
            number += 1
        self._taken.add(number)
        return number

    def service_changed(self, service_id: str) -> None:
        """Derive the ingress ports of a service, and its backends if necessary."""
        if self.derive(service_id):
            for task_id in self._store.tasks.ids("service", service_id):
                self.derive_backend(service_id, task_id)
        elif f"published/{service_id}" not in self.part.entries and service_id in self._numbers:
            for task_id in list(self._backends[service_id]):
                self._set_backend(service_id, task_id, "")
            self._taken.remove(self._numbers.pop(service_id))
            del self._backends[service_id]

    def derive_backend(self, service_id: str, task_id: str) -> None:
        """Derive the entry of a task behind ingress ports, if its service has any."""
        number = self._numbers.get(service_id)
        if number is None:
            return
        task = self._store.tasks.get(task_id)
        if task is None or not holds_addresses(task) or not task.node_address:
            self._set_backend(service_id, task_id, "")
            return
        takes = task.ready or kept(self._store, task)
        key = f"backend/{number}/{task.node_address}" if takes or draining(task) else ""
        self._set_backend(service_id, task_id, key, leaves=not takes)

    def _set_backend(self, service_id: str, task_id: str, key: str, *, leaves: bool = False) -> None:
        """Set or remove ("") the backend entry of a task. Addresses are reused, so an entry that now belongs to another task stays."""
        before = self._backends[service_id].pop(task_id, key)
        if before != key and self._behind.get(before) == task_id:
            del self._behind[before]
            self._put(self.part, before, None)
        if key:
            self._backends[service_id][task_id] = key
            self._behind[key] = task_id
            self._put(self.part, key, leaves)


def host_ports(store: Store, node_id: str, service_id: str) -> tuple[PublishedPort, ...] | None:
    """The host-mode ports of a service's tasks on a node: fixed ones, and those that the node chose."""
    tasks = [
        task
        for task in store.tasks.by("node", node_id)
        if task.service_id == service_id and holds_addresses(task) and (task.node_address or task.networks)
    ]
    if not tasks:
        return None
    tasks.sort(key=lambda task: task.id)
    held = [task for task in tasks if task.node_address]
    taking = [task for task in held if task.ready or kept(store, task)]
    leaving = [task for task in held if draining(task) and task not in taking]
    out = [
        msgspec.structs.replace(
            port,
            backends=tuple(sorted(task.node_address for task in taking)),
            draining=tuple(sorted(task.node_address for task in leaving)),
        )
        for port in published(store.services.get(service_id), "host")
    ]
    service = store.services.get(service_id)
    table = map_addresses(service.spec) if service is not None else {}
    allowed = options(service.spec.labels).publish_allow if service is not None else ()
    out += [_limit(_picked(table, task, port), allowed) for task in tasks for port in task.status.ports]
    return tuple(out) or None


def published(service: Service | None, mode: str) -> tuple[PublishedPort, ...]:
    """The ports that a service publishes in this mode, without backends."""
    if service is None or service.endpoint is None:
        return ()
    chosen, table = options(service.spec.labels), map_addresses(service.spec)
    ports = (
        PublishedPort(
            service_id=service.id,
            protocol=defaults.protocol(port),
            published=port.published_port,
            target=port.target_port or 0,
            mode=mode,
            backends=(),
            by_source=chosen.balance == "source",
            tasks=chosen.publish_tasks,
            addresses=_select_ipv4(subnets),
            addresses6=_select_ipv6(subnets),
            handover=chosen.publish_handover,
        )
        for port in service.endpoint.ports
        if defaults.publish_mode(port) == mode and port.published_port
        # After a rollback, the endpoint lags behind the spec that has the addresses.
        if (subnets := find_addresses(table, port)) is not None
    )
    return (
        tuple(_limit(port, chosen.publish_allow) for port in ports) if chosen.publish_allow else tuple(ports)
    )


def _limit(port: PublishedPort, allowed: tuple[str, ...]) -> PublishedPort:
    """Limit the port to these clients, if any. A netd before 0.13 ignores them, and gets no address."""
    if not allowed:
        return port
    at = port.addresses + port.addresses6
    return msgspec.structs.replace(
        port, addresses=(_NO_ADDRESS,), addresses6=(), allowed=allowed, allowed_at=at
    )


def _picked(table: AddressTable, task: Task, port: PortConfig) -> PublishedPort:
    """A host-mode port that the task's node chose."""
    address = (task.node_address,) if task.node_address else ()
    subnets = find_addresses(table, port)
    is_open = task.ready and subnets is not None  # a port that has left the spec may have been private
    return PublishedPort(
        service_id=task.service_id,
        protocol=defaults.protocol(port),
        published=port.published_port or 0,
        target=port.target_port or 0,
        mode="host",
        backends=address if is_open else (),
        draining=address if draining(task) or (task.ready and not is_open) else (),
        addresses=_select_ipv4(subnets or ()),
        addresses6=_select_ipv6(subnets or ()),
    )


def _select_ipv4(subnets: tuple[str, ...]) -> tuple[str, ...]:
    """An empty list means all addresses, so a port with only IPv6 addresses gets one that no host has."""
    return subnets and (tuple(one for one in subnets if ":" not in one) or (_NO_ADDRESS,))


def _select_ipv6(subnets: tuple[str, ...]) -> tuple[str, ...]:
    return tuple(one for one in subnets if ":" in one)
