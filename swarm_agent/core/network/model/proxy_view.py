"""The part of the network view that only proxy hosts receive."""

from __future__ import annotations

from msgspec import Struct

from swarm_agent.core.objects.labels.http_routes import get_service_id
from swarm_agent.core.objects.stored.certificate_records import TrustedFronts


class RouteUsers(Struct, frozen=True, array_like=True):
    hashes: dict[bytes, bytes]  # by user; empty if the secret is missing or damaged

    def __repr__(self) -> str:
        return f"RouteUsers({len(self.hashes)})"


class ProxyRoute(Struct, frozen=True, array_like=True):
    """A service's ``HttpRoute``. The port belongs to each target, because an update may change it."""

    id: str  # see ``HttpRoute.format_id``
    service_name: str
    hosts: tuple[str, ...]
    path: str = ""
    hold: int = 0  # nanoseconds
    redirect_from: tuple[str, ...] = ()
    strip_path: bool = False
    allow: tuple[str, ...] = ()
    users: RouteUsers | None = None  # None: no password is needed
    log_all: bool = False
    sticky: bool = False
    compress: bool = False
    headers: tuple[tuple[str, str], ...] = ()
    maintenance: bool = False
    page: bytes = b""  # in maintenance, and without a ready task; empty: the proxy's own

    @property
    def service_id(self) -> str:
        return get_service_id(self.id)


class ProxyTarget(Struct, frozen=True, array_like=True):
    """A running task behind a route."""

    route_id: str
    task_id: str
    node_id: str
    address: str  # on the node network
    port: int
    ready: bool = True  # otherwise it only finishes its requests
    protocol: str = "http"

    @property
    def service_id(self) -> str:
        return get_service_id(self.route_id)


class HostCertificate(Struct, frozen=True, array_like=True):
    host: str
    pem: bytes  # the chain and the private key

    def __repr__(self) -> str:
        return f"HostCertificate(host={self.host})"


class ProxyView(Struct, frozen=True):
    routes: tuple[ProxyRoute, ...] = ()
    targets: tuple[ProxyTarget, ...] = ()
    certificates: tuple[HostCertificate, ...] = ()
    thumbprint: str = ""  # of the ACME account's key
    fronts: TrustedFronts | None = None
