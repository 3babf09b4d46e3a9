"""``/tasks``."""

from __future__ import annotations

from collections.abc import Callable

from swarm_agent.core.api.backend import Reader, get_unscoped
from swarm_agent.core.api.filters import (
    Filters,
    RowFilter,
    by_labels,
    by_prefix,
    by_value,
    keep,
    one_of,
    parse_filters,
)
from swarm_agent.core.api.resolve import resolve_as_docker
from swarm_agent.core.api.task_view import name_desired_state, render_task
from swarm_agent.core.control.admission import held_ingress
from swarm_agent.core.control.revisions import up_to_date
from swarm_agent.core.http.server import Request, Response, json_list, json_response
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.json_types import Json
from swarm_agent.core.objects.stored.records import Node, Service, Task
from swarm_agent.core.store import View

_KEYS = ("id", "name", "label", "service", "node", "desired-state", "runtime", "_up-to-date")
FILTERS: dict[str, RowFilter[Task]] = {
    "id": by_prefix(lambda t: t.id),
    "name": by_prefix(lambda t: t.name),
    "label": by_labels(lambda t: t.service_labels),
    "service": by_value(lambda t: t.service_id),
    "node": by_value(lambda t: t.node_id or t.preset),
    "desired-state": by_value(name_desired_state, str.lower),
    "runtime": by_value(lambda _: "container"),
}
_DESIRED = tuple(state.word for state in TaskState)


async def list_(backend: Reader, request: Request) -> Response:
    filters = parse_filters(request.query.get("filters", ""), _KEYS)
    asked = filters.pop("_up-to-date", [])
    rows = select(backend.store, filters)
    if asked:
        wanted = asked[0].lower() in ("1", "true", "t")
        rows = [t for t in rows if up_to_date(backend.store, t) == wanted]
    return await json_list(rows, _view(backend, rows))


def select(view: View, filters: Filters) -> list[Task]:
    """The tasks that pass the filters, whose keys are those of ``FILTERS``."""
    for state in filters.get("desired-state", ()):
        one_of(state.lower(), _DESIRED, "desired-state")
    _resolve_references(view, filters)
    return keep(_candidates(view, filters), filters, FILTERS)


async def inspect(backend: Reader, request: Request, wanted: str) -> Response:  # noqa: ARG001
    task = resolve_as_docker(backend.store, Task, wanted)
    return json_response(_view(backend, [task])(task))


def _view(backend: Reader, rows: list[Task]) -> Callable[[Task], Json]:
    """Shows any of these tasks as Docker's JSON, with a feature's warning or the problems of its ports."""
    store = backend.store
    not_taken: dict[str, str] = {}
    for service_id in {t.service_id for t in rows if t.node_address}:
        service = store.services.get(service_id)
        if service is not None:
            not_taken[service_id] = "; ".join(held_ingress(store, service))
    # they may be removed while a long list is made
    revisions = {id_: store.revisions.get(id_) for id_ in {task.revision_id for task in rows}}
    cache: Json = {}
    warnings = get_unscoped(backend).extensions.api.load_manager().task_warnings

    def find_warning(task: Task) -> str:
        for describe in warnings:
            if text := describe(store, task):
                return text
        return not_taken.get(task.service_id, "")

    return lambda task: render_task(task, revisions[task.revision_id], store, find_warning(task), cache)


def _resolve_references(view: View, filters: Filters) -> None:
    if "service" in filters:
        filters["service"] = [
            resolve_as_docker(view, Service, v).id for v in dict.fromkeys(filters["service"])
        ]
    if "node" in filters:
        filters["node"] = [resolve_as_docker(view, Node, v).id for v in dict.fromkeys(filters["node"])]


def _candidates(view: View, filters: Filters) -> list[Task]:
    """The tasks that may pass the filters, as few as an index can select."""
    tasks = view.tasks
    for key in ("service", "node"):
        if filters.get(key):
            return [t for v in dict.fromkeys(filters[key]) for t in tasks.by(key, v)]
    return list(tasks.all())
