"""Findings about HTTPS routes and their certificates. Pure.

A service has at most one finding of each code, however many of its host names are affected.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from typing import NamedTuple

from swarm_agent.core.control.orchestrator.deadlines import LISTEN_DEADLINE
from swarm_agent.core.control.orchestrator.upgrades import DEADLINE_LABEL
from swarm_agent.core.control.tasks import live, lost_node
from swarm_agent.core.objects.examination import PROXY_ERRORS, TASK_ERRORS, Examination
from swarm_agent.core.objects.findings import CRITICAL, WARNING
from swarm_agent.core.objects.labels import http_routes
from swarm_agent.core.objects.labels.options import PROGRESS_DEADLINE, options
from swarm_agent.core.objects.spec.defaults import DAY, MINUTE
from swarm_agent.core.objects.stored.certificate_records import SiteCertificate
from swarm_agent.core.objects.stored.records import Node, Service, Task
from swarm_agent.core.store import View
from swarm_agent.core.store.tables import remember
from swarm_agent.https.certificates.sources import find_dns_source
from swarm_agent.https.control.route_secrets import list_password_errors
from swarm_agent.status.findings import Finding, finding

CHECK_GRACE = MINUTE  # proxy hosts get a new route within seconds
EXPIRY_SHARE = 6  # the last sixth of a lifetime, in which a renewal is overdue, ...
EXPIRY_NOTICE = 21 * DAY  # ... and at most
_ADD_PROXY = "add a host to the inventory's group swarm_proxies, and run the playbook swarm.cluster.site"
LISTEN_FIX = "make the program listen on 0.0.0.0, at the port in the label swarm-agent.http.port"
PROTOCOL_FIX = "if the program does not serve plain HTTP/1.1, set swarm-agent.http.protocol to h2c or https"


class NameProblem(NamedTuple):
    code: str
    what: str
    critical: bool


@remember
def _list_proxies(view: View) -> list[Node]:
    return [node for node in view.nodes.all() if http_routes.is_proxy(node.spec.labels)]


def find_unavailable(view: View, service: Service, others: Iterable[Finding], now: int) -> Iterator[Finding]:
    """``others``: the service's other findings. Tasks that are still starting in time raise none."""
    if not (subject := _format_url(service)):
        return
    open_urls = [one.url for one in options(service.spec.labels).routes if not one.maintenance]
    subject = next(iter(open_urls), subject)
    name = service.spec.name or ""
    proxies = _list_proxies(view)
    tasks = list(view.tasks.by("service", service.id))
    short = [one for one in others if one.code in ("SERVICE_SHORT", "SERVICE_FAILED")]
    hosts: Iterable[str] = ()
    down = bool(short)
    if not proxies:
        cause, fix = "no node is a proxy host", _ADD_PROXY
    elif all(map(lost_node, proxies)):
        cause, fix = "all proxy hosts are down", "start a proxy host"
        hosts = [node.description.hostname for node in proxies]
    elif errors := dict(list_password_errors(view, service)):
        route = next(one for one in options(service.spec.labels).routes if one.format_label("auth") in errors)
        subject, cause = route.url, errors[route.format_label("auth")]
        fix, down = "put the output of htpasswd -nB USER into the secret", True
    elif not open_urls or any(task.ready for task in tasks):
        return
    elif overdue := [task for task in tasks if live(task) and _is_overdue(service, task, now)]:
        cause, fix, down = f"its task is {overdue[0].status.message}", LISTEN_FIX, True
    elif short:
        cause, fix, hosts = "the service has no ready task", f"swarmctl why {name}", short[0].hosts
    elif not any(map(live, tasks)):
        cause, fix = "the service has no task", "scale the service up"
    else:
        return
    yield finding(
        "ROUTE_UNAVAILABLE",
        "",
        "route",
        f"{subject} is unavailable: {cause}",
        hosts=hosts,
        severity=CRITICAL if down or hosts else WARNING,
        service=name,
        fix=fix,
    )


def find_in_reports(view: View, examined: Mapping[str, Examination]) -> Iterator[Finding]:
    """Find the routes whose tasks run but do not serve, from the reports of nodes and proxy hosts."""
    closed: dict[tuple[str, str], str] = {}  # by task and port: the sockets that it has instead
    failing: defaultdict[str, list[tuple[str, str]]] = defaultdict(list)
    for node_id, report in examined.items():
        if (node := view.nodes.get(node_id)) is None or lost_node(node):
            continue
        for trouble in report.troubles:
            if trouble.code == "ROUTE_FAILING" and http_routes.is_proxy(node.spec.labels):
                failing[trouble.entry].append((trouble.what, node.description.hostname))
            elif (task := view.tasks.get(trouble.task_id)) is not None and task.node_id == node_id:
                closed[task.id, trouble.entry] = f"{trouble.entry} ({trouble.what})"
    affected = {task.service_id for task_id, _ in closed if (task := view.tasks.get(task_id))}
    affected.update(map(http_routes.get_service_id, failing))
    for service in filter(None, map(view.services.get, sorted(affected))):
        ready = sorted(
            (task for task in view.tasks.by("service", service.id) if task.ready), key=lambda t: t.id
        )
        if not ready or not _format_url(service):
            continue
        name, found = service.spec.name or "", []
        for route in (one for one in options(service.spec.labels).routes if not one.maintenance):
            sockets = [closed.get((task.id, f"port {_get_port(view, task, route)}/tcp")) for task in ready]
            if all(sockets):
                what = f"{route.url} is unavailable: no task accepts connections on {sockets[0]}"
                found.append(finding("ROUTE_UNAVAILABLE", "", "route", what, service=name, fix=LISTEN_FIX))
            elif reports := failing.get(route.format_id(service.id)):
                found.append(_report_failing(route.url, name, reports))
        found.sort(key=lambda one: one.severity != CRITICAL)
        yield from {one.code: one for one in reversed(found)}.values()


def _get_port(view: View, task: Task, route: http_routes.HttpRoute) -> int:
    revision = view.revisions.get(task.revision_id)
    return route.port if route.name or revision is None else revision.http_port


def _report_failing(url: str, name: str, reports: list[tuple[str, str]]) -> Finding:
    """``reports``: the source of the errors and the name of the proxy host."""
    by_proxy = any(source == PROXY_ERRORS for source, _ in reports)
    hosts = ", ".join(sorted(host for _, host in reports))
    return finding(
        "ROUTE_FAILING",
        "",
        "route",
        f"nearly all requests to {url} through {hosts} fail: {PROXY_ERRORS if by_proxy else TASK_ERRORS}",
        severity=CRITICAL if by_proxy else WARNING,
        service=name,
        fix=f"swarmctl logs {name} shows the program's errors" + (f"; {PROTOCOL_FIX}" if by_proxy else ""),
    )


def _format_url(service: Service) -> str:
    claims = http_routes.list_claims(service.spec.labels)
    return f"https://{''.join(claims[0])}" if claims else ""


def _is_overdue(service: Service, task: Task, now: int) -> bool:
    """A long progress deadline does not postpone the finding for more than the default one."""
    allowed = PROGRESS_DEADLINE if DEADLINE_LABEL in service.spec.labels else LISTEN_DEADLINE
    return task.awaits_port and now >= task.updated_at + allowed


def list_problems(record: SiteCertificate, now: int) -> Iterator[NameProblem]:
    host, current = record.name, record.for_clients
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


def _find_in_unused(view: View, now: int) -> Iterator[Finding]:
    """Report the names that are listed for DNS-01 and cover no route, so that no service's finding does."""
    records = list(view.certificates.all())
    sources = (find_dns_source(view, one.id) for one in records if one.id == one.name)
    used = {source.id for source in sources if source is not None}
    for record in (one for one in records if one.id != one.name and one.id not in used):
        for problem in list_problems(record, now):
            yield finding(problem.code, "", f"host name {record.name}", problem.what, name=record.name)


def find_in_certificates(view: View, now: int) -> Iterator[Finding]:
    found: defaultdict[tuple[str, str], list[tuple[str, NameProblem]]] = defaultdict(list)
    for record in view.certificates.all():
        for problem in list_problems(record, now):
            for service in view.services.by("http-host", record.id):
                found[service.spec.name or "", problem.code].append((record.id, problem))
    yield from _find_in_unused(view, now)
    for (name, code), problems in found.items():
        host, worst = min(problems, key=lambda pair: (not pair[1].critical, pair[0]))
        more = f"{len(problems)} host names are affected. For example, " if problems[1:] else ""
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
