"""What all pages of the dashboard share: their frame, tables, and words for sizes and times. Pure."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from datetime import UTC, datetime
from typing import Final, TypeVar
from urllib.parse import quote

from swarm_agent.dashboard.markup import Markup, Part, document, element, join
from swarm_agent.manager.overview import SwarmFacts

T = TypeVar("T")
MOST_ROWS: Final = 200  # on one page
PATH: Final = "/swarm-agent/dashboard"
PAGES: Final = {
    "": "Overview",
    "nodes": "Nodes",
    "services": "Services",
    "stacks": "Stacks",
    "network": "Network",
    "managers": "Managers",
    "what-if": "What if",
    "time": "Time",
}


def page(
    of: str,
    said: str,
    facts: SwarmFacts | None,
    *body: Markup | None,
    title: str = "",
    script: str = "dashboard.js",
    actions: Markup | None = None,
    wanted: str | None = None,
) -> bytes:
    """``of``: the page in the navigation; ``said``: its first line. ``script``: what keeps it live; "" for a page that does not change. ``actions``: forms, which no
    update of the page disturbs. ``wanted``: what it was searched for; None if it cannot be searched."""
    links = (
        element("li", element("a", name, href=f"{PATH}/{path}", aria_current="page" if path == of else None))
        for path, name in PAGES.items()
    )
    stale = facts is not None and facts.leaderless
    at = f"As of {moment(facts.at)}" if facts is not None else ""
    inside = join(
        element("a", "Skip to the content", href="#main", cls="skip"),
        element(
            "header",
            element("nav", element("ul", *links), aria_label="Pages"),
            _search(of, wanted) if wanted is not None else None,
        ),
        element(
            "p",
            "The connection was lost: this is an old picture. Trying again.",
            id="lost",
            hidden=True,
            role="alert",
        ),
        element(
            "main",
            element("h1", said, id="said", cls="stale" if stale else None),
            *body,
            id="main",
            tabindex="-1",
        ),
        actions,
        element("footer", element("p", at, id="at")),
        element("p", said, id="live", cls="unseen", role="status"),
    )
    head = join(
        element("meta", name="viewport", content="width=device-width, initial-scale=1"),
        element("meta", name="color-scheme", content="light dark"),
        element("link", rel="stylesheet", href=f"{PATH}/assets/dashboard.css"),
        element("script", src=f"{PATH}/assets/{script}", defer=True) if script else None,
    )
    return document(f"{title or PAGES[of]} - swarm", element("body", inside), head)


def _search(of: str, wanted: str) -> Markup:
    field = element("input", type="search", name="q", value=wanted)
    return element(
        "form",
        element("label", "Only with ", field),
        element("button", "Find"),
        role="search",
        action=f"{PATH}/{of}",
    )


def some_of(
    rows: Sequence[T], wanted: str, texts: Callable[[T], Iterable[str]], good: Callable[[T], bool]
) -> tuple[list[T], Markup | None]:
    """Those with ``wanted`` in one of their texts; if there are many, the first ones, those in trouble before others, and a line that says so."""
    word = wanted.casefold()
    found = [row for row in rows if not word or any(word in text.casefold() for text in texts(row))]
    if len(found) <= MOST_ROWS:
        return found, None
    said = f"These are {MOST_ROWS} of {len(found)}, those in trouble first."
    return sorted(found, key=good)[:MOST_ROWS], element("p", said, id="some")


def refusal(message: str, *more: Markup) -> bytes:
    """When there is nothing to show, and why."""
    return page("", message, None, *more, script="")


def table(caption: str, heads: tuple[str, ...], rows: Iterable[Markup]) -> Markup:
    head = element("thead", element("tr", *(element("th", name, scope="col") for name in heads)))
    whole = element("table", element("caption", caption), head, element("tbody", *rows))
    return element("div", whole, cls="scroll", tabindex="0", role="region", aria_label=caption)


def row(*cells: Part, id_: str | None = None) -> Markup:
    """A row whose first cell names it."""
    first, *others = cells
    return element("tr", element("th", first, scope="row"), *(element("td", cell) for cell in others), id=id_)


def state(word: str, text: str = "") -> Markup:
    """A state's word, in its colour. ``text``: what to say instead."""
    return element("span", text or word, cls=f"w-{word}")


def link(to: str, name: str, text: str = "") -> Markup:
    """To the page of one object, such as ``link("services", "web")``."""
    return element("a", text or name, href=f"{PATH}/{to}/{quote(name, safe='')}")


def slot(name: str, number: int) -> str:
    return f"{name}.{number}" if number else name


def size(number: float) -> str:
    return f"{number / (1 << 30):.1f} GiB"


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
