"""Keeps the JSON of listed services, because rendering a spec is most of the cost of a list."""

from __future__ import annotations

from typing import NamedTuple
from weakref import WeakKeyDictionary

import msgspec

from swarm_agent.core.api import views
from swarm_agent.core.control.admission import held_everywhere
from swarm_agent.core.objects.ports import PortKey
from swarm_agent.core.objects.stored.records import Service
from swarm_agent.core.store import Store


class _Entry(NamedTuple):
    """The arguments of ``views.service``, and its encoded result."""

    service: Service
    nowhere: set[PortKey]
    body: bytes


_entries: WeakKeyDictionary[Store, dict[str, _Entry]] = WeakKeyDictionary()


class ServiceEncoder:
    """Encodes the services of one response.

    An entry is used only for the same arguments, so nothing has to invalidate it. Rows are immutable, and a
    viewer or deployer reads other rows from its own store.
    """

    def __init__(self, store: Store) -> None:
        self._store = store
        self._known = known = _entries.setdefault(store, {})
        for id_ in known.keys() - store.services.rows.keys():
            del known[id_]

    def encode(self, service: Service) -> msgspec.Raw:
        return msgspec.Raw(self._encode_body(service))

    def encode_with_status(self, service: Service) -> msgspec.Raw:
        status = msgspec.json.encode(views.service_status(service, self._store))
        return msgspec.Raw(b'%b,"ServiceStatus":%b}' % (self._encode_body(service)[:-1], status))

    def _encode_body(self, service: Service) -> bytes:
        nowhere = held_everywhere(self._store, service)
        entry = self._known.get(service.id)
        if entry is None or entry.service is not service or entry.nowhere != nowhere:
            body = msgspec.json.encode(views.service(service, nowhere=nowhere))
            entry = self._known[service.id] = _Entry(service, nowhere, body)
        return entry.body
