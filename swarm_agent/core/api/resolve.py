"""Finds the object that a client refers to: by exact id, exact name or unique prefix of an id."""

from __future__ import annotations

from typing import Any, TypeVar

from swarm_agent.core.http.server import HttpError
from swarm_agent.core.objects.base import Record
from swarm_agent.core.objects.ids import MIN_PREFIX
from swarm_agent.core.objects.stored.records import Cluster, Config, Network, Node, Secret, Service, Task
from swarm_agent.core.store import View

R = TypeVar("R", bound=Record)
_NAME_INDEX = {Node: "hostname", Service: "name", Network: "name", Secret: "name", Config: "name"}


def resolve(view: View, kind: type[R], wanted: str) -> R:
    """Return the object, where a prefix has to be so long that it cannot be a mistaken name.

    Raises HttpError with Docker's texts: 404 if there is none, 400 if ``wanted`` is ambiguous.
    """
    return _find(view, kind, wanted, MIN_PREFIX)


def resolve_as_docker(view: View, kind: type[R], wanted: str) -> R:
    """Like ``resolve``, but accept any prefix. For Docker's routes, and for checks that precede them."""
    return _find(view, kind, wanted, 1)


def _find(view: View, kind: type[R], wanted: str, min_prefix: int) -> R:
    table = view.tables[kind]
    word = kind.__name__.lower()
    exact: R | None = table.get(wanted)
    if exact is not None:
        return exact
    found: list[Any] = []
    index = _NAME_INDEX.get(kind)
    if index is not None:
        found = [row for row in table.by(index, wanted.lower()) if _name(row) == wanted]
    elif kind is Task:
        found = [t for t in view.tasks.all() if t.name == wanted]
    if not found and len(wanted) >= min_prefix:
        found = [row for row in table.all() if row.id.startswith(wanted)]
    if not found:
        raise HttpError(404, f"{word} {wanted} not found")
    if len(found) > 1:
        raise HttpError(400, f"{word} {wanted} is ambiguous ({len(found)} matches found)")
    only: R = found[0]
    return only


def _name(row: Any) -> str:
    if isinstance(row, Node):
        return row.description.hostname
    return row.spec.name or ""


def the_cluster(view: View) -> Cluster:
    if view.cluster is None:
        raise HttpError(
            503,
            "This node is not a swarm manager. Manager is being prepared or has trouble connecting to the cluster.",
        )
    return view.cluster


def content_of(view: View, owner: Secret | Config) -> bytes:
    """The newest version of the data."""
    found = view.contents.get(f"{owner.id}.{owner.number}")
    if found is None:
        raise HttpError(500, f"the content of {owner.spec.name} is missing from the store")
    return found.data
