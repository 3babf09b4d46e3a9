"""Finds and checks the secrets of routes and their certificates. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from swarm_agent.access.policy.references import is_usable, list_certificates
from swarm_agent.access.policy.walk import Scope
from swarm_agent.core.control.changes import SecretRemoval
from swarm_agent.core.control.names import meant
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.errors import InvalidSpec
from swarm_agent.core.objects.labels import htpasswd
from swarm_agent.core.objects.labels.http_routes import ANY_HOST, list_secrets
from swarm_agent.core.objects.stored.certificate_records import ISSUERS_ID, CertificateIssuers
from swarm_agent.core.objects.stored.records import Config, Content, Secret, Service
from swarm_agent.core.store import View
from swarm_agent.core.store.policies import find_policy


def find_secret(view: View, service: Service, name: str, *, is_certificate: bool = False) -> Secret | None:
    policy = find_policy(view, service.spec.labels)  # the name may have meant another secret at admission
    for full_name in meant(service, name):
        for secret in view.secrets.by("name", full_name.lower()):
            if policy is None:
                return secret
            listed = (*policy.spec.secrets, *(list_certificates(policy.spec) if is_certificate else ()))
            if is_usable(Scope(view, policy.id, policy.spec), secret, listed):
                return secret
    return None


def read_users(view: View, service: Service, name: str) -> dict[bytes, bytes]:
    """Return the users in a route's password file. Raises ValueError."""
    secret = find_secret(view, service, name)
    content = view.contents.get(f"{secret.id}.{secret.number}") if secret is not None else None
    if secret is None or content is None:
        raise ValueError(f"there is no secret {name} that the service may use")
    try:
        return htpasswd.parse_users(content.data)
    except ValueError as err:
        raise ValueError(f"secret {secret.spec.name} is not a valid htpasswd file: {err}") from None


def list_password_errors(view: View, service: Service) -> Iterator[tuple[str, str]]:
    """Yield each label that names an unusable password file, with the reason."""
    for label, name in list_secrets(service.spec.labels, "auth").items():
        try:
            read_users(view, service, name)
        except ValueError as err:
            yield label, str(err)


def uses_secret(view: View, service: Service, owner: Secret | Config) -> bool:
    names = list_secrets(service.spec.labels, "certificate").values()
    found = filter(None, (find_secret(view, service, name, is_certificate=True) for name in names))
    return any(secret.id == owner.id for secret in found) or is_password_file(view, service, owner.id)


def is_password_file(view: View, service: Service, secret_id: str) -> bool:
    found = (find_secret(view, service, name) for name in list_secrets(service.spec.labels, "auth").values())
    return any(secret is not None and secret.id == secret_id for secret in found)


def protects_route(view: View, secret_id: str) -> bool:
    return any(is_password_file(view, one, secret_id) for one in view.services.by("http-host", ANY_HOST))


def check_dns_secret_unused(view: View, removal: SecretRemoval) -> None:
    """Raise InvalidSpec if the secret has the DNS provider's credentials, which renewals need."""
    owner, issuers = removal.owner, view.tables[CertificateIssuers].get(ISSUERS_ID)
    provider = issuers.acme.settings.dns_provider if issuers and issuers.acme else None
    if provider is None or not isinstance(owner, Secret) or find_policy(view, owner.spec.labels):
        return
    if provider.secret.lower() == (owner.spec.name or "").lower():
        refusal = InvalidSpec(f"secret '{owner.spec.name}' is in use by DNS provider {provider.name}")
        raise refusal.with_cause(Cause.IN_USE)


def check_new_version(view: View, version: Content) -> None:
    """Raise InvalidSpec if the data would replace a route's password file with an invalid one."""
    if protects_route(view, version.owner):
        try:
            htpasswd.parse_users(version.data)
        except ValueError as err:
            raise InvalidSpec(f"a route uses the secret as its htpasswd file, but {err}") from None
