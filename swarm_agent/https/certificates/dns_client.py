"""Adds and removes the TXT record of a DNS-01 challenge. Only the short-lived process imports it.

The library ``dns-lexicon`` calls the provider. Its result proves nothing, because RFC 2136 reports success
after a refusal, so the zone's authoritative servers decide. The library's errors can quote credentials, and
only their type and HTTP status leave this module.
"""

from __future__ import annotations

import argparse
import os
import threading
import time
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any, Literal

import dns.exception
import dns.flags
import dns.inet
import dns.message
import dns.name
import dns.query
import dns.rcode
import dns.resolver
import requests
import tldextract
from dns.rdatatype import NS, SOA, TXT
from lexicon.client import Client
from lexicon.config import ConfigResolver

from swarm_agent.core.system.backoff import generate_backoff
from swarm_agent.core.system.one_shot import find_trusted_roots
from swarm_agent.https.certificates.jobs import DnsAccess, JobResult, RemoveChallenge

LOOKUP_TIMEOUT_S = 5.0
QUERY_TIMEOUT_S = 3.0
MIN_CALL_S = 10.0  # for the provider, even if the CA or the lookups have used up the time
POLL_S = (0.25, 3.0)


class DnsFailure(Exception):
    """The message has no credentials."""


def remove(job: RemoveChallenge, timeout_s: float) -> JobResult:
    try:
        record = ChallengeRecord(job.host, job.dns, time.monotonic() + timeout_s * 2 / 3)
        record.remove(is_settled=job.is_settled)
    except DnsFailure as error:
        return JobResult(error=str(error))
    return JobResult()


class ChallengeRecord:
    """Adds or removes one challenge's TXT record, and waits until the zone's name servers show that.

    ``deadline`` is a time of the monotonic clock. The constructor and all methods raise DnsFailure.
    """

    def __init__(self, host: str, access: DnsAccess, deadline: float) -> None:
        self._access, self._deadline = access, deadline
        self._name = f"_acme-challenge.{host.removeprefix('*.')}"
        try:
            self._resolver = dns.resolver.Resolver(configure=not access.provider.resolvers)
            self._resolver.nameservers = access.provider.resolvers or self._resolver.nameservers
            self._resolver.lifetime = LOOKUP_TIMEOUT_S
            self._find_zone()
        except dns.exception.DNSException as error:
            raise DnsFailure(
                f"cannot find the DNS zone of {self._name} and its name servers ({type(error).__name__}): "
                "check the leader's resolver, or set swarm_acme_dns_resolvers"
            ) from None

    def add(self) -> None:
        """An earlier job may have added it."""
        if not any(self._observe().values()):
            self._call_provider("create_record")
        self._wait(is_present=True)

    def remove(self, *, is_settled: bool) -> None:
        """``is_settled``: no earlier request can still add it, so its absence is proof enough."""
        try:
            self._call_provider("delete_record")
        except DnsFailure:
            if not is_settled or set(self._observe().values()) != {False}:
                raise
        self._wait(is_present=False)

    # --- the authoritative servers --------------------------------------------------------------------------
    def _find_zone(self) -> None:
        """The resolver is not asked for the record's own name, because it would cache its absence."""
        name = dns.name.from_text(self._name)
        self._use_zone(dns.resolver.zone_for_name(name.parent(), resolver=self._resolver, lifetime=10))
        for response in self._query(SOA).values():
            rrsets = (*response.answer, *response.authority)
            if any(rrset.name == name and rrset.rdtype in (NS, SOA) for rrset in rrsets):
                self._use_zone(name)  # it is delegated
                return

    def _use_zone(self, zone: dns.name.Name) -> None:
        names = [record.to_text() for record in self._resolver.resolve(zone, NS)]
        with ThreadPoolExecutor(len(names)) as pool:
            self._servers = sorted({one for found in pool.map(self._list_addresses, names) for one in found})
        self._zone = zone.to_text(omit_final_dot=True)

    def _list_addresses(self, name: str) -> list[str]:
        try:
            return list(self._resolver.resolve_name(name).addresses())
        except dns.exception.DNSException:
            return []

    def _query(self, kind: dns.rdatatype.RdataType) -> dict[str, dns.message.Message]:
        """Return the responses by address. Like a CA's resolver, it skips servers that do not respond."""

        def ask(address: str) -> dns.message.Message | None:
            query = dns.message.make_query(self._name, kind, flags=0)
            try:
                return dns.query.udp_with_fallback(query, address, QUERY_TIMEOUT_S)[0]
            except (dns.exception.DNSException, OSError, EOFError):
                return None

        with ThreadPoolExecutor(len(self._servers) or 1) as pool:
            responses = zip(self._servers, pool.map(ask, self._servers), strict=True)
            return {address: response for address, response in responses if response is not None}

    def _observe(self) -> dict[str, bool]:
        """Return whether each authoritative server that responds has the record."""
        return {
            address: self._access.value.encode() in _list_texts(response)
            for address, response in self._query(TXT).items()
            if response.flags & dns.flags.AA and response.rcode() in (dns.rcode.NOERROR, dns.rcode.NXDOMAIN)
        }

    def _wait(self, *, is_present: bool) -> None:
        for pause_s in generate_backoff(*POLL_S):
            seen = self._observe()
            behind = [address for address, has_it in seen.items() if has_it != is_present]
            if seen and not behind:
                return
            if time.monotonic() + pause_s > self._deadline:
                break
            time.sleep(pause_s)
        if not seen:
            raise DnsFailure(f"no name server of the zone {self._zone} responds to the leader on port 53")
        raise DnsFailure(
            f"name server {behind[0]} of the zone {self._zone} {'lacks' if is_present else 'still has'} the "
            f"TXT record {self._name}: it is slow, or the provider has not made the change"
        )

    # --- the provider ---------------------------------------------------------------------------------------
    def _call_provider(self, operation: Literal["create_record", "delete_record"]) -> None:
        """The library sets no timeouts, so a daemon thread makes the call."""
        provider, outcome = self._access.provider, Future[Exception | None]()

        def call() -> None:
            try:
                with self._open_client() as operations:
                    getattr(operations, operation)(rtype="TXT", name=self._name, content=self._access.value)
            except Exception as error:  # noqa: BLE001 - each provider has its own
                outcome.set_result(error)
            else:
                outcome.set_result(None)

        threading.Thread(target=call, daemon=True).start()
        try:
            error = outcome.result(max(self._deadline - time.monotonic(), MIN_CALL_S))
        except TimeoutError as timeout:
            error = timeout
        if isinstance(error, DnsFailure):
            raise error
        if error is not None:
            verb = "add" if operation == "create_record" else "remove"
            raise DnsFailure(
                f"DNS provider {provider.name} did not {verb} the TXT record {self._name}: "
                f"{_explain(error, provider.secret, self._zone)}"
            )

    def _open_client(self) -> Client:
        """Without ``resolve_zone_name`` and this extractor, the library downloads the public suffix list."""
        tldextract.extract = tldextract.TLDExtract(suffix_list_urls=(), cache_dir=None)  # type: ignore[assignment]
        dns.resolver.default_resolver = self._resolver
        os.environ["REQUESTS_CA_BUNDLE"] = find_trusted_roots()
        name = self._access.provider.name
        settings = {"provider_name": name, "domain": self._zone, "resolve_zone_name": True}
        client = Client(ConfigResolver().with_dict(settings))  # type: ignore[no-untyped-call]
        parser = argparse.ArgumentParser()
        client.provider_class.configure_parser(parser)
        options = read_options(self._access, vars(parser.parse_args([])))
        client.config.with_dict({name: options | {"domain": self._zone}})  # RFC 2136 looks for it there
        return client


def read_options(access: DnsAccess, defaults: dict[str, Any]) -> dict[str, Any]:
    """Return the provider's options, from the lines ``NAME=VALUE`` of its secret. Raises DnsFailure."""
    options, secret = {}, access.provider.secret
    for number, line in enumerate(access.credentials.decode("utf-8-sig", "replace").splitlines(), 1):
        name, _, value = (part.strip() for part in line.partition("="))
        if not line.strip() or name.startswith("#"):
            continue
        is_flag = isinstance(defaults.get(name), bool)
        if name not in defaults or not value or (is_flag and value not in ("true", "false")):
            known = (f"{one}=true" if isinstance(defaults[one], bool) else f"{one}=..." for one in defaults)
            raise DnsFailure(f"line {number} of secret {secret} must be one of: {', '.join(known)}")
        options[name] = value == "true" if is_flag else value
    if not options:
        raise DnsFailure(f"secret {secret} is missing, or has no line NAME=VALUE")
    if access.provider.name == "ddns":
        _check_rfc2136(options, secret)
    return defaults | options


def _check_rfc2136(options: dict[str, Any], secret: str) -> None:
    """Name the malformed option, for which the library raises a bare ValueError."""
    if not dns.inet.is_address(options.get("ddns_server", "")):
        raise DnsFailure(f"ddns_server in secret {secret} must be an IP address")
    if options.get("auth_token", "").count(":") != 2:
        raise DnsFailure(f"auth_token in secret {secret} must be ALGORITHM:KEY_NAME:KEY")


def _list_texts(response: dns.message.Message) -> Iterator[bytes]:
    return (b"".join(one.strings) for rrset in response.answer if rrset.rdtype == TXT for one in rrset)


def _explain(error: Exception, secret: str, zone: str) -> str:
    if isinstance(error, TimeoutError | requests.Timeout | dns.exception.Timeout):
        return "it did not respond in time"
    if isinstance(error, requests.exceptions.SSLError):
        return "the TLS handshake failed"
    if isinstance(error, ConnectionError | requests.ConnectionError):
        return "the connection failed"
    cause = f"the call failed with {type(error).__name__}"
    if isinstance(error, ValueError) and not isinstance(error, requests.JSONDecodeError):
        return f"{cause}; check the form of each value in secret {secret}"
    if isinstance(error, requests.HTTPError) and error.response is not None:
        cause = f"it responded with HTTP {error.response.status_code}"
        if error.response.status_code >= 429:
            return cause
    return f"{cause}; check that the credentials in secret {secret} may change the zone {zone}"
