"""Selects where the certificate of a host name comes from. Pure.

1. The label ``swarm-agent.http.certificate`` of any route with that name decides.
2. A wildcard or a name that no public CA can certify gets the private CA.
3. Other names get the ACME directory.
4. Without a directory they get the private CA, but not in place of a valid certificate from ACME.
5. A rehearsal uses the private CA wherever it has no valid certificate from ACME.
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
)
from swarm_agent.core.objects.stored.records import Service
from swarm_agent.core.store import Store, rehearsal
from swarm_agent.https.control.route_secrets import find_secret


class CertificateSource(NamedTuple):
    kind: str  # ACME, PRIVATE or SECRET
    detail: str = ""  # the directory, or the id of the secret's content
    name: str = ""  # of the secret
    error: str = ""  # why it cannot be used

    @property
    def id(self) -> str:
        """As records store it."""
        return f"{self.kind}:{self.detail}" if self.detail else self.kind


def get_kind(source_id: str) -> str:
    return source_id.partition(":")[0]


def select_source(store: Store, host: str, now: int) -> CertificateSource | None:
    """Return None if no route has the name."""
    source = _select_configured(store, host, now)
    if source is not None and source.kind == ACME and rehearsal.is_active(store):
        return source if _has_public(store, host, now) else CertificateSource(PRIVATE)
    return source


def _has_public(store: Store, host: str, now: int) -> bool:
    record = store.certificates.get(host)
    current = record.current if record is not None else None
    return current is not None and get_kind(current.source) == ACME and now < current.not_after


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
    if asked:
        return next(iter(asked))
    if is_internal(host) or is_wildcard(host):
        return CertificateSource(PRIVATE)
    acme = _select_directory(store)
    return acme if _has_public(store, host, now) or not acme.error else CertificateSource(PRIVATE)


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
