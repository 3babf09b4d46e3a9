"""The stored certificates of HTTPS routes, and their issuers."""

from __future__ import annotations

from typing import Final

import msgspec

from swarm_agent.core.objects.base import Record

ISSUERS_ID: Final = "issuers"
INTERIM: Final = "interim"
"""The source of a certificate that only lets an ACME CA validate a new name over HTTPS."""
DNS: Final = "dns"
"""Marks a certificate that is ordered through DNS-01. Its record, which routes copy, is ``dns:NAME``."""


class _Part(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False):
    def __repr__(self) -> str:
        return type(self).__name__  # most have a private key


class DnsProvider(_Part, frozen=True, kw_only=True):
    name: str  # a provider of dns-lexicon
    secret: str  # the name of the secret with its credentials
    resolvers: tuple[str, ...] = ()  # addresses, for finding a zone's name servers; empty: the host's


class AcmeSettings(_Part, frozen=True, kw_only=True):
    """They exist only if the user has agreed to the directory's terms."""

    directory: str
    email: str = ""
    trusted_roots: str = ""  # PEM, for the directory's own TLS certificate; "": the host's
    eab_key_id: str = ""  # external account binding
    eab_hmac_key: str = ""
    dns_provider: DnsProvider | None = None
    dns_names: tuple[str, ...] = ()  # host names and wildcards that are ordered through DNS-01


class AcmeAccount(_Part, frozen=True, kw_only=True):
    settings: AcmeSettings
    key: bytes  # PEM
    thumbprint: str  # of the key; the response to an HTTP-01 challenge is TOKEN.THUMBPRINT
    url: str = ""  # "" until the directory has the account with these settings
    configured_at: int = 0  # when the settings last changed
    paused_until: int = 0  # no request for any name before this time
    error: str = ""  # the cause of the pause


class PrivateRoot(_Part, frozen=True, kw_only=True):
    certificate: bytes  # PEM
    key: bytes  # PEM; never leaves the managers


class TrustedFronts(_Part, frozen=True, kw_only=True):
    """The address ranges of CDNs and load balancers, by how they pass on the client's address.

    The lists are separate because a balancer that forwards TCP also forwards a client's forged headers.
    """

    headers: tuple[str, ...] = ()
    proxy_protocol: tuple[str, ...] = ()


class CertificateIssuers(Record, frozen=True, kw_only=True, tag="certificateissuers"):
    """The API writes the account's settings and key, and the leader the rest."""

    acme: AcmeAccount | None = None
    private: PrivateRoot | None = None  # created for the first name that needs it
    fronts: TrustedFronts | None = None  # written by the API


class IssuedCertificate(_Part, frozen=True, kw_only=True):
    source: str  # "private", "acme:DIRECTORY", "secret:CONTENT_ID", "dns:NAME" or INTERIM
    chain: bytes  # PEM without blank lines, leaf first
    key: bytes  # PEM
    issuer: str  # for people
    not_before: int
    not_after: int

    @property
    def pem(self) -> bytes:
        """As a TLS server loads it."""
        return self.chain + self.key


class Issuance(_Part, frozen=True, kw_only=True):
    """The state of obtaining the next certificate."""

    source: str = ""  # as in ``IssuedCertificate``; the other fields apply only to this one
    order_url: str = ""
    order_key: bytes = b""  # PEM
    error: str = ""  # of the last attempt
    failures: int = 0  # consecutive
    failed_at: int = 0
    retry_after: int = 0  # the time that the CA asked to wait for


class DnsChallenge(_Part, frozen=True, kw_only=True):
    """A TXT record that may exist. It is stored before the provider is called, and until it is gone."""

    order_url: str
    value: str
    provider: DnsProvider  # the settings may change before the removal
    error: str = ""  # of the last attempt to remove it
    failures: int = 0
    failed_at: int = 0


class SiteCertificate(Record, frozen=True, kw_only=True, tag="sitecertificate"):
    """``id`` is a host name of a route, or ``dns:NAME``.

    The record can outlive the route. Proxy hosts serve ``current``, and get nothing else of it.
    """

    current: IssuedCertificate | None = None
    renew_at: int = 0  # 0: never
    issuance: Issuance = Issuance()
    check_error: str = ""  # why a challenge would fail, as seen from the leader
    check_failing_since: int = 0
    check_unreliable: bool = False  # the CA validated the name although the leader could not
    challenges: tuple[DnsChallenge, ...] = ()

    @property
    def name(self) -> str:
        """The name that the certificate is for."""
        return self.id.removeprefix(f"{DNS}:")

    @property
    def error(self) -> str:
        """Why the name gets no new certificate; empty if nothing has failed."""
        return self.issuance.error or ("" if self.check_unreliable else self.check_error)

    @property
    def for_clients(self) -> IssuedCertificate | None:
        """The current certificate, unless it is an interim one, which clients do not trust."""
        return self.current if self.current is not None and self.current.source != INTERIM else None
