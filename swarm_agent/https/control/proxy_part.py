"""Derives the part of the network view for proxy hosts: routes, their tasks and certificates. Pure.

A task is a target by the same rules as behind a published port. The part exists only while a proxy host has a
session.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any

from swarm_agent.core.dispatcher.assignments import draining, holds_addresses, kept
from swarm_agent.core.network.model.proxy_view import HostCertificate, ProxyRoute, ProxyTarget, RouteUsers
from swarm_agent.core.network.model.view_parts import PROXY, SentPart
from swarm_agent.core.objects.labels.http_routes import (
    ANY_HOST,
    HOSTS_LABEL,
    HttpRoute,
    TaskListener,
    is_proxy,
    list_claims,
)
from swarm_agent.core.objects.labels.options import options
from swarm_agent.core.objects.stored.certificate_records import CertificateIssuers, SiteCertificate
from swarm_agent.core.objects.stored.policy_records import StackPolicy
from swarm_agent.core.objects.stored.records import Config, Node, Revision, Secret, Service
from swarm_agent.core.store import Change, Store
from swarm_agent.https.control.maintenance import read_page
from swarm_agent.https.control.route_secrets import read_users


def is_proxy_host(node: Node | None) -> bool:
    return node is not None and is_proxy(node.spec.labels)


def select_listener(service: Service, route: HttpRoute, revision: Revision) -> TaskListener | None:
    """Return where the tasks of a revision serve a route. In an update, old tasks may use another port."""
    if route.name:
        before = options(service.previous_spec.labels).routes if service.previous_spec else ()
        candidates = tuple(one.listener for one in (route, *before) if one.name == route.name)
    else:
        candidates = revision.listeners[:1]
    others = (one for one in options(service.spec.labels).routes if one.port != route.port)
    restricted = {one.port for one in others if one.is_restricted}
    return next((one for one in candidates if one in revision.listeners and one[0] not in restricted), None)


class ProxyPart:
    """The part PROXY. ``put`` sets an entry of a part, or removes it if the value is None."""

    def __init__(self, store: Store, put: Callable[[SentPart, str, Any], None]) -> None:
        self.part = SentPart(PROXY)
        self._store = store
        self._routes: dict[str, tuple[HttpRoute, ...]] = {}  # by service id
        self._put: Callable[[str, Any], object] = self.part.put  # no node has the part yet
        for service in store.services.by("http-host", ANY_HOST):
            self.apply(Change(None, service))
        self._derive_settings()
        self._put = lambda key, value: put(self.part, key, value)

    def apply(self, change: Change) -> None:
        """Apply a committed change. Those of tasks arrive through :meth:`derive_target`."""
        match change.row:
            case Service() as service:
                self._derive_routes(service.id)
                if _list_labels(change.old) != _list_labels(change.new):
                    for task_id in self._store.tasks.ids("service", service.id):
                        self.derive_target(service.id, task_id)
                for row in (change.old, change.new):
                    for host, _ in list_claims(row.spec.labels) if row is not None else ():
                        self._derive_certificate(host)
            case SiteCertificate() as certificate:
                self._derive_certificate(certificate.id)
            case CertificateIssuers():
                self._derive_settings()
            case Secret() | Config() | StackPolicy():
                for service_id, routes in list(self._routes.items()):
                    if any(route.auth or route.maintenance_page for route in routes):
                        self._derive_routes(service_id)
            case _:
                pass

    def derive_target(self, service_id: str, task_id: str) -> None:
        service = self._store.services.get(service_id)
        targets = (
            tuple(self._list_targets(service, task_id)) if service and service_id in self._routes else ()
        )
        self._put(f"targets/{task_id}", targets or None)

    def _derive_routes(self, service_id: str) -> None:
        service = self._store.services.get(service_id)
        entries = dict.fromkeys(route.format_id(service_id) for route in self._routes.pop(service_id, ()))
        if service is not None and (routes := options(service.spec.labels).routes):
            self._routes[service_id] = routes
            entries |= {route.format_id(service_id): self._build_route(service, route) for route in routes}
        for route_id, entry in entries.items():
            self._put(f"route/{route_id}", entry)

    def _build_route(self, service: Service, route: HttpRoute) -> ProxyRoute:
        try:
            users = RouteUsers(read_users(self._store, service, route.auth)) if route.auth else None
        except ValueError:  # ROUTE_UNAVAILABLE reports it
            users = RouteUsers({})
        try:
            page = read_page(self._store, service, route.maintenance_page) if route.maintenance_page else b""
        except ValueError:  # the service has a warning
            page = b""
        return ProxyRoute(
            route.format_id(service.id),
            service.spec.name or "",
            route.hosts,
            route.path,
            route.hold,
            route.redirect_from,
            route.strip_path,
            route.allow,
            users,
            log_all=route.log == "all",
            sticky=route.sticky,
            compress=route.compress,
            headers=route.headers,
            maintenance=route.maintenance,
            page=page,
        )

    def _derive_certificate(self, host: str) -> None:
        """A certificate outlives its routes in the store, but not on proxy hosts."""
        record = self._store.certificates.get(host) if self._store.services.has("http-host", host) else None
        current = record.current if record is not None else None
        self._put(f"certificate/{host}", HostCertificate(host, current.pem) if current is not None else None)

    def _derive_settings(self) -> None:
        issuers = self._store.issuers
        account = issuers.acme if issuers is not None else None
        self._put("thumbprint", account.thumbprint if account is not None else None)
        self._put("fronts", issuers.fronts if issuers is not None else None)

    def _list_targets(self, service: Service, task_id: str) -> Iterator[ProxyTarget]:
        task = self._store.tasks.get(task_id)
        if task is None or not holds_addresses(task) or not task.node_address:
            return
        revision = self._store.revisions.get(task.revision_id)
        ready = task.ready or kept(self._store, task)
        if revision is None or not (ready or draining(task)):
            return
        for route in options(service.spec.labels).routes:
            if listener := select_listener(service, route, revision):
                route_id, (port, protocol) = route.format_id(service.id), listener
                yield ProxyTarget(route_id, task.id, task.node_id, task.node_address, port, ready, protocol)


def _list_labels(service: Service | None) -> list[object]:
    """Return the parts of a service on which its targets depend."""
    if service is None or HOSTS_LABEL not in service.spec.labels:
        return []
    return [spec.labels for spec in (service.spec, service.previous_spec) if spec]
