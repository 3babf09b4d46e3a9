"""The API's responses about HTTPS routes and their certificates. None has a key."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Literal

import msgspec

from swarm_agent.core.api import views
from swarm_agent.core.objects.labels.http_routes import ACME, ANY_HOST, HttpRoute
from swarm_agent.core.objects.samples import NodeSample, TrafficSample, sum_traffic
from swarm_agent.core.objects.spec.defaults import SECOND
from swarm_agent.core.objects.stored.certificate_records import DNS, SiteCertificate
from swarm_agent.core.objects.stored.records import Service
from swarm_agent.core.store import Store
from swarm_agent.https.certificates import rules
from swarm_agent.https.certificates.sources import get_kind, list_dns_records, select_source
from swarm_agent.https.control.route_findings import list_problems

CertificateState = Literal["pending", "valid", "expiring", "expired", "failed"]


class _Json(msgspec.Struct, frozen=True, rename="pascal", forbid_unknown_fields=True):
    pass


class SiteCertificateView(_Json, frozen=True):
    """Source (acme, dns, private or secret), Issuer and NotAfter describe the certificate that is served.
    Without one, Source is where it will come from. NextAttemptAt is the time of the renewal or the retry."""

    host: str
    state: CertificateState
    source: str
    issuer: str
    not_after: str | None
    next_attempt_at: str | None
    error: str


class AcmeView(_Json, frozen=True):
    """Error is the cause of the last pause of all requests to the directory."""

    directory: str
    email: str
    paused_until: str | None
    error: str


class CertificatesView(_Json, frozen=True):
    """PrivateRoot is the certificate of the private CA as PEM, and empty until a name needs that CA."""

    acme: AcmeView | None
    private_root: str
    certificates: list[SiteCertificateView]


class AcmeChangedView(_Json, frozen=True):
    changes: list[str]


class FrontsChangedView(_Json, frozen=True):
    changes: list[str]
    warnings: list[str]


class RouteTrafficView(_Json, frozen=True):
    """Over all proxy hosts. The latency is a mean."""

    requests_per_second: float
    errors_per_second: float
    latency_seconds: float


class HttpRouteView(_Json, frozen=True):
    """Name is empty for the main route, whose Traffic includes the others'. Traffic is null for those,
    and while the leader cannot be asked. Auth is the name of a secret."""

    service: str
    service_id: str = msgspec.field(name="ServiceID")
    hosts: tuple[str, ...]
    path: str
    port: int
    ready_tasks: int
    certificates: list[SiteCertificateView]
    traffic: RouteTrafficView | None
    name: str = ""
    redirect_from: tuple[str, ...] = ()
    strip_path: bool = False
    protocol: str = "http"
    auth: str = ""
    allow: tuple[str, ...] = ()
    sticky: bool = False
    compress: bool = False
    maintenance: bool = False


def describe_certificates(store: Store, now: int) -> CertificatesView:
    acme, root = (store.issuers.acme, store.issuers.private) if store.issuers is not None else (None, None)
    account = None
    if acme is not None:
        paused_until = _format_time(acme.paused_until if now < acme.paused_until else 0)
        account = AcmeView(acme.settings.directory, acme.settings.email, paused_until, acme.error)
    hosts = sorted(host for host in store.services.keys("http-host") if host != ANY_HOST)
    if acme is not None and acme.settings.dns_provider is not None:  # a deployer's store has none
        hosts[:0] = [one for one in list_dns_records(store) if one.removeprefix(f"{DNS}:") not in hosts]
    certificates = [describe_certificate(store, host, now) for host in hosts]
    return CertificatesView(account, root.certificate.decode() if root is not None else "", certificates)


def describe_certificate(store: Store, host: str, now: int) -> SiteCertificateView:
    record, source = store.certificates.get(host) or SiteCertificate(id=host), select_source(store, host, now)
    assert source is not None
    current, issuance = record.for_clients, record.issuance
    state: CertificateState
    if current is None:
        state = "failed" if issuance.error else "pending"
    elif current.not_after <= now:
        state = "expired"
    else:
        codes = [problem.code for problem in list_problems(record, now)]
        state = "expiring" if "ROUTE_CERTIFICATE_EXPIRING" in codes else "valid"
    account = store.issuers.acme if store.issuers is not None and source.kind in (ACME, DNS) else None
    next_at = record.renew_at if current is not None and current.source == source.id else 0
    next_at = max(next_at, rules.compute_attempt_time(record, source, account, now))
    error = record.error
    if not error and account is not None and current is None and now < account.paused_until:
        error = account.error
    original = store.certificates.get(source.id if source.kind == DNS else host) or record
    error = error or next((one.error for one in original.challenges if one.error), "")
    kind = get_kind(current.source) if current is not None else source.kind
    return SiteCertificateView(
        record.name,
        state,
        DNS if source.provider is not None else kind,
        current.issuer if current is not None else "",
        _format_time(current.not_after if current is not None else 0),
        _format_time(next_at if now < next_at and not source.error else 0),
        error,
    )


def list_routed(store: Store) -> list[Service]:
    return sorted(store.services.by("http-host", ANY_HOST), key=lambda service: service.spec.name or "")


def describe_route(
    store: Store, service: Service, route: HttpRoute, samples: Mapping[str, NodeSample] | None, now: int
) -> HttpRouteView:
    traffic = None
    if samples is not None and not route.name:
        total = sum_traffic(one.routes.get(service.id, TrafficSample()) for one in samples.values())
        traffic = RouteTrafficView(
            round(total.requests, 3), round(total.errors, 3), round(total.latency_s, 6)
        )
    return HttpRouteView(
        service.spec.name or "",
        service.id,
        route.hosts,
        route.path or "/",
        route.port,
        store.tasks.tallies["ready"][service.id],
        [describe_certificate(store, host, now) for host in route.all_hosts],
        traffic,
        route.name,
        route.redirect_from,
        route.strip_path,
        route.protocol,
        route.auth,
        route.allow,
        route.sticky,
        route.compress,
        route.maintenance,
    )


def _format_time(nanoseconds: int) -> str | None:
    return views.time_text(nanoseconds // SECOND * SECOND) if nanoseconds else None
