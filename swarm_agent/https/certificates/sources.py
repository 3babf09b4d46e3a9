"""Selects where the certificate of a host name comes from. Pure.

1. The label ``swarm-agent.http.certificate`` of any route with that name decides.
2. A name that the settings list for DNS-01, itself or else by its wildcard, gets a copy of that certificate.
   So does such a name with the label ``acme``.
3. A wildcard or a name that no public CA can certify gets the private CA, but not in place of a valid copy.
4. Other names get the ACME directory.
5. Without a directory they get the private CA, but not in place of a valid certificate from ACME.
6. A rehearsal uses the private CA wherever it has no valid certificate from ACME.

Each listed name has a record ``dns:NAME``, which is ordered whether or not it has routes. So no route can
cause a call of the DNS provider, or replace a certificate that other stacks share.
"""

from __future__ import annotations

from typing import NamedTuple

from swarm_agent.core.objects.labels.http_routes import (
    ACME,
    CERTIFICATE_LABEL,
    PRIVATE,
    SECRET,
    is_internal,
    is_wildcard,
    list_certificate_labels,
    to_wildcard,
)
from swarm_agent.core.objects.stored.certificate_records import (
    DNS,
    ISSUERS_ID,
    CertificateIssuers,
    DnsProvider,
)
from swarm_agent.core.objects.stored.records import Service
from swarm_agent.core.store import Store, View, rehearsal
from swarm_agent.core.store.policies import find_policy
from swarm_agent.https.control.route_secrets import find_secret


class CertificateSource(NamedTuple):
    kind: str  # ACME, PRIVATE, SECRET or DNS
    detail: str = ""  # the directory, the id of the secret's content, or the listed name
    name: str = ""  # of the secret
    error: str = ""  # why it cannot be used
    provider: DnsProvider | None = None  # of ACME; None: HTTP-01

    @property
    def id(self) -> str:
        """As records store it."""
        return f"{self.kind}:{self.detail}" if self.detail else self.kind


def get_kind(source_id: str) -> str:
    return source_id.partition(":")[0]


def select_source(store: Store, host: str, now: int) -> CertificateSource | None:
    """Return None if no route has the name, or the settings do not list it. ``host``: a record's id."""
    if host.startswith(f"{DNS}:"):
        return _select_listed(store, host)
    source = _select_configured(store, host, now)
    if source is not None and source.kind in (ACME, DNS) and rehearsal.is_active(store):
        return source if _has_valid(store, host, now, ACME, DNS) else CertificateSource(PRIVATE)
    return source


def list_dns_records(view: View) -> list[str]:
    """Return the ids of the records that are ordered through DNS-01."""
    issuers = view.tables[CertificateIssuers].get(ISSUERS_ID)
    names = issuers.acme.settings.dns_names if issuers is not None and issuers.acme is not None else ()
    return [f"{DNS}:{name}" for name in names]


def find_dns_source(view: View, host: str) -> CertificateSource | None:
    listed = list_dns_records(view)
    sources = (CertificateSource(DNS, name) for name in (host, to_wildcard(host)))
    return next((source for source in sources if source.id in listed), None)


def read_credentials(store: Store, provider: DnsProvider) -> bytes | None:
    """A restricted stack's secret does not count, because its deployers can read and replace it."""
    for secret in store.secrets.by("name", provider.secret.lower()):
        content = store.contents.get(f"{secret.id}.{secret.number}")
        if content is not None and find_policy(store, secret.spec.labels) is None:
            return content.data
    return None


def _select_listed(store: Store, record_id: str) -> CertificateSource | None:
    account = store.issuers.acme if store.issuers is not None else None
    provider = account.settings.dns_provider if account is not None else None
    if provider is None or record_id not in list_dns_records(store):
        return None
    source = _select_directory(store)._replace(provider=provider)
    if read_credentials(store, provider) is not None:
        return source
    error = f"the DNS provider needs the secret {provider.secret}: create it, outside any restricted stack"
    return source._replace(error=error)


def _has_valid(store: Store, host: str, now: int, *kinds: str) -> bool:
    record = store.certificates.get(host)
    current = record.current if record is not None else None
    return current is not None and get_kind(current.source) in kinds and now < current.not_after


def _select_configured(store: Store, host: str, now: int) -> CertificateSource | None:
    services = sorted(store.services.by("http-host", host), key=lambda service: service.spec.name or "")
    if not services:
        return None
    asked = {
        _read_label(store, service, label): service.spec.name
        for service in services
        if (label := list_certificate_labels(service.spec.labels).get(host))
    }
    if len(asked) > 1:
        one, other, *_ = asked.values()
        error = f"services {one} and {other} have different values of {CERTIFICATE_LABEL}"
        return CertificateSource(next(iter(asked)).kind, error=error)
    chosen = next(iter(asked), None)
    if (chosen is None or chosen.kind == ACME) and (shared := find_dns_source(store, host)):
        return shared
    if chosen is not None:
        return chosen
    if is_internal(host) or is_wildcard(host):
        is_unlisted = _has_valid(store, host, now, DNS)
        error = "swarm_acme_dns_names no longer covers it: list it again, or set the label of its certificate"
        return CertificateSource(ACME, error=error) if is_unlisted else CertificateSource(PRIVATE)
    acme = _select_directory(store)
    return acme if _has_valid(store, host, now, ACME, DNS) or not acme.error else CertificateSource(PRIVATE)


def _read_label(store: Store, service: Service, label: str) -> CertificateSource:
    kind, _, name = service.spec.labels[label].partition(":")
    if kind == ACME:
        return _select_directory(store)
    if kind == PRIVATE:
        return CertificateSource(PRIVATE)
    if secret := find_secret(store, service, name, is_certificate=True):
        return CertificateSource(SECRET, f"{secret.id}.{secret.number}", secret.spec.name or name)
    return CertificateSource(SECRET, name=name, error=f"there is no secret {name}")


def _select_directory(store: Store) -> CertificateSource:
    if store.issuers is None or store.issuers.acme is None:
        return CertificateSource(ACME, error="the swarm has no ACME directory: set swarm_acme_directory")
    return CertificateSource(ACME, store.issuers.acme.settings.directory)
