"""Findings about HTTPS routes and their certificates. Pure.

A service has at most one finding of each code, however many of its host names are affected.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from swarm_agent.control.diagnostics.findings import Finding, finding
from swarm_agent.control.tasks import live, lost_node
from swarm_agent.objects.findings import CRITICAL, WARNING
from swarm_agent.objects.labels import http_routes
from swarm_agent.objects.spec.defaults import DAY, MINUTE
from swarm_agent.objects.stored.certificate_records import SiteCertificate
from swarm_agent.objects.stored.records import Service
from swarm_agent.store import View

CHECK_GRACE = MINUTE  # proxy hosts get a new route within seconds
EXPIRY_SHARE = 6  # the last sixth of a lifetime, in which a renewal is overdue, ...
EXPIRY_NOTICE = 21 * DAY  # ... and at most


class NameProblem(NamedTuple):
    code: str
    what: str
    critical: bool


def find_unavailable(view: View, service: Service, others: Iterable[Finding]) -> Iterator[Finding]:
    """``others``: the service's other findings. Tasks that are still starting in time raise none."""
    claims = http_routes.list_claims(service.spec.labels)
    if not claims:
        return
    name, subject = service.spec.name or "", f"https://{''.join(claims[0])}"
    proxies = [node for node in view.nodes.all() if http_routes.is_proxy(node.spec.labels)]
    tasks = list(view.tasks.by("service", service.id))
    short = [one for one in others if one.code in ("SERVICE_SHORT", "SERVICE_FAILED")]
    hosts: Iterable[str] = ()
    if not proxies:
        cause, fix = "no node is a proxy host", "add hosts to the group swarm_proxies, and run site.yml"
    elif all(map(lost_node, proxies)):
        cause, fix = "all proxy hosts are down", "start a proxy host"
        hosts = [node.description.hostname for node in proxies]
    elif any(task.ready for task in tasks):
        return
    elif short:
        cause, fix, hosts = "the service has no ready task", f"swarmctl why {name}", short[0].hosts
    elif not any(map(live, tasks)):
        cause, fix = "the service has no task", "scale the service up, or remove its route"
    else:
        return
    yield finding(
        "ROUTE_UNAVAILABLE",
        "",
        "route",
        f"{subject} is unavailable: {cause}",
        hosts=hosts,
        severity=CRITICAL if short or hosts else WARNING,
        service=name,
        fix=fix,
    )


def list_problems(record: SiteCertificate, now: int) -> Iterator[NameProblem]:
    host, current = record.id, record.for_clients
    unserved = current is None or current.not_after <= now
    if record.check_error and not record.check_unreliable and now - record.check_failing_since >= CHECK_GRACE:
        yield NameProblem("ROUTE_DNS_MISMATCH", record.check_error, False)
    if record.issuance.error:
        what = f"no {'' if current is None else 'new '}certificate for {host}: {record.issuance.error}"
        yield NameProblem("ROUTE_CERTIFICATE_FAILED", what, unserved)
    if current is None:
        return
    left = current.not_after - now
    if left < min((current.not_after - current.not_before) // EXPIRY_SHARE, EXPIRY_NOTICE):
        days = -(-left // DAY)
        when = "has expired" if unserved else f"expires within {days} day{'s' if days > 1 else ''}"
        yield NameProblem("ROUTE_CERTIFICATE_EXPIRING", f"the certificate of {host} {when}", unserved)


def find_in_certificates(view: View, now: int) -> Iterator[Finding]:
    found: defaultdict[tuple[str, str], list[tuple[str, NameProblem]]] = defaultdict(list)
    for record in view.certificates.all():
        for problem in list_problems(record, now):
            for service in view.services.by("http-host", record.id):
                found[service.spec.name or "", problem.code].append((record.id, problem))
    for (name, code), problems in found.items():
        host, worst = min(problems, key=lambda pair: (not pair[1].critical, pair[0]))
        more = f"{len(problems)} host names, such as: " if problems[1:] else ""
        yield finding(
            code,
            "",
            "host names",
            more + worst.what,
            degree=len(problems) + sum(problem.critical for _, problem in problems),
            severity=CRITICAL if worst.critical else None,
            service=name,
            name=host,
        )
