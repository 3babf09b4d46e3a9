"""Checks the settings for DNS-01. No error quotes the secret's name, which may be a token by mistake."""

from __future__ import annotations

import importlib.util
import ipaddress
import pkgutil
import re
from collections.abc import Sequence

from msgspec.structs import replace

from swarm_agent.core.objects.errors import UserError
from swarm_agent.core.objects.labels.http_routes import parse_hosts
from swarm_agent.core.objects.stored.certificate_records import AcmeSettings, DnsProvider

MAX_NAMES = 100
MAX_RESOLVERS = 5
_UNSUPPORTED = {"auto", "gransy", "localzone", "oci", "qcloud", "route53", "softlayer"}
"""The first guesses the provider, and the others need packages that hosts do not have."""


def list_providers() -> list[str]:
    """Return the providers of dns-lexicon, without importing that large library into the agent."""
    spec = importlib.util.find_spec("lexicon")
    roots = spec.submodule_search_locations if spec is not None else None
    modules = pkgutil.iter_modules(f"{root}/_private/providers" for root in roots or ())
    return sorted({module.name for module in modules} - _UNSUPPORTED)


def add_provider(settings: AcmeSettings, provider: DnsProvider, names: Sequence[str]) -> AcmeSettings:
    """Return the settings as they are stored. Raises UserError."""
    if not (provider.name and provider.secret and names):
        raise UserError(
            "DNS-01 needs all of swarm_acme_dns_provider, swarm_acme_dns_secret and swarm_acme_dns_names"
        )
    if provider.name not in (known := list_providers()):
        raise UserError(f"the DNS provider must be ddns for RFC 2136, or another of: {', '.join(known)}")
    if not re.fullmatch(r"[A-Za-z0-9][A-Za-z0-9_.-]{0,63}", provider.secret):
        raise UserError("swarm_acme_dns_secret must be the name of a secret, not the credentials themselves")
    if len(names) > MAX_NAMES or len(provider.resolvers) > MAX_RESOLVERS:
        raise UserError(f"DNS-01 can have at most {MAX_NAMES} names and {MAX_RESOLVERS} resolvers")
    try:
        hosts = {host for name in names for host in parse_hosts(name)}
        resolvers = tuple(str(ipaddress.ip_address(one)) for one in provider.resolvers)
    except ValueError as error:
        raise UserError(f"invalid name or resolver for DNS-01: {error}") from None
    return replace(settings, dns_provider=replace(provider, resolvers=resolvers), dns_names=(*sorted(hosts),))
