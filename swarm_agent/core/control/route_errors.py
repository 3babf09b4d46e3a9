"""Reads what the leader has stored about a release whose requests fail. Pure.

``deployments.release_traffic`` writes it. Updates, verdicts and warnings read only this, so they agree.
"""

from __future__ import annotations

from swarm_agent.core.objects.causes import decoder
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.labels.http_routes import list_closed_urls
from swarm_agent.core.objects.labels.options import ROUTE_ERRORS, options
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.stored.deployment_records import RouteErrors
from swarm_agent.core.objects.stored.records import Service
from swarm_agent.core.store import View

MAX_SUSPICION = 3 * defaults.MINUTE  # nothing waits longer, even if the leader never decides
RELEASE, OUTAGE = "release", "outage"  # the values of ``RouteErrors.broken_by``
_REFUSAL_ADVICE = "unless that is intended, check its files and allowed hosts, or roll back"


def get_errors(service: Service) -> RouteErrors | None:
    """Return the record if it concerns the present revision, as the present label interprets it."""
    errors = service.route_errors
    if errors is None or errors.revision_id != service.revision_id:
        return None
    return None if options(service.spec.labels).route_errors == "ignore" else errors


def is_fatal(service: Service) -> bool:
    """Whether the errors fail the release once they are confirmed."""
    if (errors := get_errors(service)) is None or errors.broken_by == OUTAGE:
        return False
    return "warn" not in (options(service.spec.labels).route_errors, errors.routed_label)


def get_decision_time(service: Service) -> int:
    """Return until when a suspicion keeps the release from succeeding; 0 if there is none."""
    errors = get_errors(service)
    return errors.since + MAX_SUSPICION if errors is not None and not errors.is_confirmed else 0


def describe_failure(service: Service) -> str:
    """Return why the release has failed, or ""."""
    return _describe(service) if is_fatal(service) else ""


def describe_inherited(service: Service) -> str:
    """Return the errors that have continued through a rotation of a release that had not worked, or ""."""
    errors = get_errors(service)
    if errors is None or not errors.is_confirmed or errors.broken_by != OUTAGE or errors.is_refusal:
        return ""
    is_strict = options(service.spec.labels).route_errors == "fail"
    if not is_strict or service.previous_revision_id not in service.unproven_revisions:
        return ""
    return f"{_format_figures(errors)}, as they did before a rotation"


def list_warnings(view: View, service: Service) -> list[str]:
    text = "" if is_fatal(service) else _describe(service) or _describe_refused_check(view, service)
    return [f"service {service.spec.name}: {one}" for one in (text, _describe_maintenance(service)) if one]


def _describe_maintenance(service: Service) -> str:
    urls = ", ".join(list_closed_urls(service.spec.labels))
    return urls and f"maintenance is on for {urls}, so clients get status 503 and do not test the tasks"


def _describe_refused_check(view: View, service: Service) -> str:
    """Return the 4xx with which a new task has responded to the request that checks it, or ""."""
    chosen = options(service.spec.labels)
    if not chosen.routes or chosen.route_errors == "ignore":
        return ""
    for task in view.tasks.by("service", service.id):
        is_current = task.revision_id == service.revision_id and task.ready
        if is_current and task.status.message_code == Cause.REQUEST_REFUSED:
            return f"{decoder.split_task_message(task.status.message)[1]}: {_REFUSAL_ADVICE}"
    return ""


def get_broken_route(service: Service) -> str:
    """Return the URL whose confirmed errors are blamed on a release, or ""."""
    errors = get_errors(service)
    return errors.url if errors is not None and errors.is_confirmed and errors.broken_by != OUTAGE else ""


def _format_figures(errors: RouteErrors) -> str:
    return f"{errors.errors} of {errors.requests} requests to {errors.url} failed"


def _describe(service: Service) -> str:
    errors = get_errors(service)
    if errors is None or not errors.is_confirmed:
        return ""
    if errors.is_refusal:
        figures = f"the last {errors.errors} requests to {errors.url} got a status of 4xx"
        return f"{figures}, but most were served before this release: {_REFUSAL_ADVICE}"
    figures = _format_figures(errors)
    if errors.broken_by == OUTAGE:
        return f"{figures}, as they did before this release"
    owner = f" of {errors.routed_service}" if errors.routed_service else ""
    past = (
        "and the previous release had failed too" if errors.broken_by else "which the previous release served"
    )
    return f"{figures}, {past} (if that is intended, set the label {ROUTE_ERRORS}{owner} to ignore)"
