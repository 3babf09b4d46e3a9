"""The template environment, and the formatting that all pages share."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from datetime import UTC, datetime
from typing import Any, Final, NamedTuple, TypeVar
from urllib.parse import quote

import jinja2

from swarm_agent.core.objects.images import shorten_digest
from swarm_agent.core.objects.labels.handover import DOCKER_NODE_ID
from swarm_agent.core.objects.spec.compose_words import describe_change
from swarm_agent.core.objects.units import format_bytes, format_cores, format_rate
from swarm_agent.diagnostics.dashboard import charts, status
from swarm_agent.diagnostics.views.overview import SwarmFacts

T = TypeVar("T")
MOST_ROWS: Final = 200  # on one page
PATH: Final = "/swarm-agent/dashboard"


class PageAccess(NamedTuple):
    """What the caller may open, so that a page offers nothing that would be refused. It grants nothing."""

    denied: frozenset[str] = frozenset()  # pages, such as "network" or "plan"
    is_admin: bool = True
    sees_all_stacks: bool = True


class CallerFacts(SwarmFacts, frozen=True, kw_only=True):
    """The facts for one request. ``advice``: why this manager has no leader, and what an admin can do."""

    access: PageAccess
    advice: str = ""


def get_access(facts: SwarmFacts | None) -> PageAccess:
    return facts.access if isinstance(facts, CallerFacts) else PageAccess()


def render(template: str, facts: SwarmFacts | None, **values: Any) -> bytes:
    """Call this in a thread: a template is compiled on first use, and large pages take long."""
    values.setdefault("access", get_access(facts))
    page = _ENVIRONMENT.get_template(f"{template}.html").render(facts=facts, **values)
    return page.encode(errors="replace")


def filter_rows(
    rows: Sequence[T], query: str, texts: Callable[[T], Iterable[str]], is_healthy: Callable[[T], bool]
) -> tuple[list[T], str]:
    """Filter by search text. Above ``MOST_ROWS``, put unhealthy rows first, truncate, and add a notice."""
    word = query.casefold()
    found = [row for row in rows if not word or any(word in text.casefold() for text in texts(row))]
    if len(found) <= MOST_ROWS:
        return found, f"Nothing matches “{query}”." if query and not found else ""
    return sorted(found, key=is_healthy)[:MOST_ROWS], f"Showing {MOST_ROWS} of {len(found)}, unhealthy first."


def build_url(page: str, name: str = "") -> str:
    # These pages are queries, because swarmctl forwards only the paths in its ``KNOWN``.
    separator = {"nodes": "?node=", "stacks": "?stack="}.get(page, "/")
    return f"{PATH}/{page}{separator}{quote(name, safe='')}" if name else f"{PATH}/{page}"


def build_manual_url(topic: str) -> str:
    return f"{PATH}/?help={quote(topic, safe='')}"


def slot(name: str, number: int) -> str:
    return f"{name}.{number}" if number else name


def moment(at: int) -> str:
    """``at``: nanoseconds since the epoch."""
    return datetime.fromtimestamp(at / 1e9, UTC).strftime("%Y-%m-%d %H:%M:%S UTC")


def age(since: int, now: int) -> str:
    seconds = max(0, now - since) // 1_000_000_000
    for length, unit in ((86400, "d"), (3600, "h"), (60, "min")):
        if seconds >= length:
            return f"{seconds // length} {unit}"
    return f"{seconds} s"


def count(number: int, what: str) -> str:
    return f"{number} {what}{'' if number == 1 else 's'}"


_ENVIRONMENT: Final = jinja2.Environment(
    loader=jinja2.PackageLoader("swarm_agent.diagnostics.dashboard"),
    autoescape=True,
    undefined=jinja2.StrictUndefined,
    trim_blocks=True,
    lstrip_blocks=True,
    auto_reload=False,
)
_ENVIRONMENT.globals.update(
    url=build_url,
    manual_url=build_manual_url,
    hidden_labels=(DOCKER_NODE_ID,),
    slot=slot,
    build_chart=charts.build_chart,
    find_stack=status.find_stack,
    fold_findings=status.fold_findings,
    list_explained=status.list_explained,
)
_ENVIRONMENT.filters.update(
    age=age,
    bytes=format_bytes,
    cores=format_cores,
    describe_change=describe_change,
    moment=moment,
    node_state=status.get_node_state,
    plural=count,
    rate=format_rate,
    short_image=shorten_digest,
    tone=status.get_tone,
)
