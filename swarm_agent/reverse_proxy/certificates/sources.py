"""Selects where the certificate of a host name comes from. Pure.

1. The label ``swarm-agent.http.certificate`` of any service with that name decides.
2. A name that no public CA can certify gets the private CA.
3. Other names get the ACME directory.
4. Without a directory they get the private CA, but not in place of a valid certificate from ACME.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from swarm_agent.control.names import meant
from swarm_agent.objects.labels.http_routes import ACME, CERTIFICATE_LABEL, PRIVATE, SECRET
from swarm_agent.objects.stored.records import Service
from swarm_agent.policy.lookup import find_policy
from swarm_agent.policy.references import is_usable
from swarm_agent.policy.walk import Scope
from swarm_agent.store import Store

INTERNAL_DOMAINS: Final = (
    *(".internal", ".home.arpa", ".localhost", ".local", ".test", ".example", ".invalid"),  # reserved
    *(".lan", ".home", ".corp"),  # not delegated, and in common use
)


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


def is_internal(host: str) -> bool:
    return "." not in host or host.endswith(INTERNAL_DOMAINS)


def select_source(store: Store, host: str, now: int) -> CertificateSource | None:
    """Return None if no route has the name."""
    services = sorted(store.services.by("http-host", host), key=lambda service: service.spec.name or "")
    if not services:
        return None
    asked = {
        _read_label(store, service): service.spec.name
        for service in services
        if service.spec.labels.get(CERTIFICATE_LABEL)
    }
    if len(asked) > 1:
        one, other, *_ = asked.values()
        error = f"services {one} and {other} have different values of {CERTIFICATE_LABEL}"
        return CertificateSource(next(iter(asked)).kind, error=error)
    if asked:
        return next(iter(asked))
    if is_internal(host):
        return CertificateSource(PRIVATE)
    acme, record = _select_directory(store), store.certificates.get(host)
    current = record.current if record is not None else None
    has_public = current is not None and get_kind(current.source) == ACME and now < current.not_after
    return acme if has_public or not acme.error else CertificateSource(PRIVATE)


def _read_label(store: Store, service: Service) -> CertificateSource:
    kind, _, name = service.spec.labels[CERTIFICATE_LABEL].partition(":")
    if kind == ACME:
        return _select_directory(store)
    if kind == PRIVATE:
        return CertificateSource(PRIVATE)
    policy = find_policy(store, service.spec.labels)  # the name may have meant another secret at admission
    for full_name in meant(service, name):
        for secret in store.secrets.by("name", full_name.lower()):
            if policy is None or is_usable(Scope(store, policy.id, policy.spec), secret, policy.spec.secrets):
                return CertificateSource(SECRET, f"{secret.id}.{secret.number}", secret.spec.name or name)
    return CertificateSource(SECRET, name=name, error=f"there is no secret {name}")


def _select_directory(store: Store) -> CertificateSource:
    if store.issuers is None or store.issuers.acme is None:
        return CertificateSource(ACME, error="the swarm has no ACME directory: set swarm_acme_directory")
    return CertificateSource(ACME, store.issuers.acme.settings.directory)
