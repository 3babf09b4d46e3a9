"""Applies the outcome of a step to the records. Pure."""

from __future__ import annotations

import zlib
from typing import Final

from msgspec.structs import replace

from swarm_agent.core.objects.labels.http_routes import SECRET
from swarm_agent.core.objects.stored.certificate_records import (
    AcmeAccount,
    DnsChallenge,
    Issuance,
    IssuedCertificate,
    SiteCertificate,
)
from swarm_agent.https.certificates import rules
from swarm_agent.https.certificates.jobs import JobResult, NameCheck, RenewalWindow
from swarm_agent.https.certificates.rules import HOUR, MINUTE
from swarm_agent.https.certificates.sources import CertificateSource, get_kind

ACCOUNT_PAUSE: Final = MINUTE
MAX_SHARED_LIMIT: Final = HOUR
"""A CA does not say what a rate limit applies to. A longer one is taken to be the name's or its domain's."""
RENEWAL_INFO_PERIOD: Final = (MINUTE, 6 * HOUR, 24 * HOUR)  # the shortest, the default and the longest
_RENEWAL_INFO_GRID: Final = 17 * MINUTE  # names share a process, and the CA is spared the full hour
_FAILURES_AFTER_REPAIR: Final = 4  # still within the CA's limit if the check flaps
_ATTEMPTS_PER_ORDER: Final = 6  # a CA may leave an order open for months
_MAX_CHALLENGES: Final = 20  # that cannot be removed; beyond that, the oldest is forgotten


def record_certificate(record: SiteCertificate, certificate: IssuedCertificate, now: int) -> SiteCertificate:
    """Renew after two thirds of the remaining time, so that a wrong clock cannot cause a series of orders."""
    renew_at = 0 if get_kind(certificate.source) == SECRET else now + (certificate.not_after - now) * 2 // 3
    return SiteCertificate(
        id=record.id,
        version=record.version,
        current=certificate,
        renew_at=renew_at,
        check_unreliable=bool(record.check_error),
        challenges=record.challenges,
    )


def record_source_error(record: SiteCertificate, source: CertificateSource, now: int) -> SiteCertificate:
    issuance = Issuance(source=source.id, error=source.error, failed_at=now)
    return replace(record, issuance=issuance, check_error="", check_failing_since=0)


def record_order(record: SiteCertificate, source: CertificateSource, url: str, key: bytes) -> SiteCertificate:
    return replace(record, issuance=replace(rules.get_issuance(record, source), order_url=url, order_key=key))


def record_challenge(record: SiteCertificate, challenge: DnsChallenge) -> SiteCertificate:
    """A CA may reuse the challenge of an earlier order, whose TXT record is then needed again."""
    same = (challenge.value, challenge.provider)
    others = (one for one in record.challenges if (one.value, one.provider) != same)
    return replace(record, challenges=(*others, challenge)[-_MAX_CHALLENGES:])


def record_removal(record: SiteCertificate, challenge: DnsChallenge, error: str, now: int) -> SiteCertificate:
    others = tuple(one for one in record.challenges if one != challenge)
    failed = replace(challenge, error=error, failures=challenge.failures + 1, failed_at=now)
    return replace(record, challenges=(*others, failed) if error else others)


def record_failure(
    record: SiteCertificate, source: CertificateSource, result: JobResult, now: int
) -> SiteCertificate:
    before = rules.get_issuance(record, source)
    is_unfinished = not (result.unavailable or result.rate_limited)
    if is_unfinished and (before.failures + 1) % _ATTEMPTS_PER_ORDER == 0:
        result = replace(result, order_url="")
    issuance = Issuance(
        source=source.id,
        order_url=before.order_url if result.order_url else "",
        order_key=before.order_key if result.order_url else b"",
        error=result.error,
        failures=before.failures + 1,
        failed_at=now,
        retry_after=now + result.retry_after if result.retry_after else 0,
    )
    return replace(record, issuance=issuance)


def record_response(account: AcmeAccount, result: JobResult, now: int) -> AcmeAccount:
    """Pause all names after an error that the next one would get too."""
    account = replace(account, url=result.account_url or account.url)
    if not (result.unavailable or result.rate_limited):
        return replace(account, paused_until=0, error="")
    is_shared = result.unavailable or result.retry_after <= MAX_SHARED_LIMIT
    pause = max(result.retry_after if is_shared else 0, ACCOUNT_PAUSE)
    return replace(account, paused_until=now + pause, error=result.error)


def record_check(record: SiteCertificate, check: NameCheck, now: int) -> SiteCertificate:
    """A passing check shortens the back-off. A changing error is rewritten less and less often."""
    if check.verdict == "passed":
        if not record.check_error:
            return record
        issuance = replace(record.issuance, failures=min(record.issuance.failures, _FAILURES_AFTER_REPAIR))
        return replace(record, check_error="", check_failing_since=0, issuance=issuance)
    if not record.check_error:
        return replace(record, check_error=check.detail, check_failing_since=now)
    pause = min((now - record.check_failing_since) // 4, HOUR)
    return replace(record, check_error=check.detail) if now - record.updated_at >= pause else record


def record_window(record: SiteCertificate, window: RenewalWindow) -> SiteCertificate:
    """Move the renewal into the CA's window, but not into the last tenth of the lifetime."""
    if record.current is None or window.start <= record.renew_at <= window.end:
        return record
    chosen = window.start + (window.end - window.start) * zlib.crc32(record.current.chain) // (1 << 32)
    latest = record.current.not_after - (record.current.not_after - record.current.not_before) // 10
    return replace(record, renew_at=max(min(chosen, latest), 1))


def compute_renewal_info_time(window: RenewalWindow | None, now: int) -> int:
    shortest, default, longest = RENEWAL_INFO_PERIOD
    asked = window.recheck_after if window is not None else 0
    due = now + min(max(asked or default, shortest), longest)
    return (due // _RENEWAL_INFO_GRID + 1) * _RENEWAL_INFO_GRID


def request_renewal(record: SiteCertificate, now: int) -> SiteCertificate:
    """Make the next attempt due, even if the check fails. The CA's Retry-After still holds."""
    since = min(record.check_failing_since, now - rules.FIRST_UNCHECKED_ORDER)
    return replace(
        record, renew_at=now, issuance=replace(record.issuance, failures=0), check_failing_since=since
    )
