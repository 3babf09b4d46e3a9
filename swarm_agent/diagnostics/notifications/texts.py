"""The wording of messages, as plain text. Pure."""

from __future__ import annotations

import datetime
from collections.abc import Collection, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from swarm_agent.core.objects.findings import CRITICAL, Finding
from swarm_agent.core.objects.spec.defaults import SECOND
from swarm_agent.core.objects.stored.notification_records import OutgoingMessage, ReportedProblem
from swarm_agent.diagnostics.notifications.events import SwarmEvent

MAX_TITLE = 120  # characters; the next two likewise
MAX_LINE = 600
MAX_BODY = 3500
MAX_CONSEQUENCES = 15
MAX_DETAILED = 20  # further problems that are due together get one line each
MAX_PAGES = 5  # messages for the problems that are due together


class ProblemReport(NamedTuple):
    finding: Finding
    consequences: Sequence[Finding]
    flapping_clearing: int  # how long it must be gone if it flaps; otherwise 0


def format_line(text: str, limit: int = MAX_LINE) -> str:
    """Make one printable line, so that foreign text can add no header or line of its own."""
    line = " ".join("".join(c if c.isprintable() else " " for c in text[: 2 * limit]).split())
    return line if len(line) <= limit else f"{line[: limit - 3]}..."


def format_headline(one: Finding) -> str:
    named = not one.node or one.node in one.what.replace(":", " ").replace(",", " ").split()
    return format_line(one.what if named else f"{one.node}: {one.what}")


def describe_problems(reports: Sequence[ProblemReport]) -> list[OutgoingMessage]:
    """``reports``: worst first."""
    parts = [
        _describe_problem(report) if position < MAX_DETAILED else _name_problem(report.finding)
        for position, report in enumerate(reports)
    ]
    messages = []
    for page, body in _paginate(parts, "\n\n"):
        first = reports[page.start].finding
        critical = any(reports[position].finding.severity == CRITICAL for position in page)
        title = _format_title("Critical" if critical else "Warning", format_headline(first), len(page))
        messages.append(OutgoingMessage(kind="failure" if critical else "warning", title=title, body=body))
    return messages


def describe_resolved(
    problems: Sequence[ReportedProblem], remaining: int, stopped: Collection[str]
) -> list[OutgoingMessage]:
    """The tasks and routes of the ``stopped`` services are not checked, so nothing shows that they work."""
    resolved = [one for one in problems if one.service not in stopped]
    closed = [one for one in problems if one.service in stopped]
    outro = f"\n\nProblems still open: {remaining}" if remaining else ""
    return [
        OutgoingMessage(kind="success", title=title, body=f"{intro}:\n{lines}{outro}")
        for word, intro, ended in (
            ("Resolved", "No longer the case", resolved),
            ("Closed", "The service is stopped, and this is no longer reported", closed),
        )
        for title, lines in _list(word, ended)
    ]


def describe_events(events: Sequence[SwarmEvent]) -> list[OutgoingMessage]:
    messages = []
    for kind, word in dict.fromkeys((one.kind, one.word) for one in events):
        same = [one for one in events if (one.kind, one.word) == (kind, word)]
        parts = ["\n".join(map(format_line, (one.headline, *one.details))) for one in same]
        for page, body in _paginate(parts, "\n\n"):
            title = _format_title(word, same[page.start].headline, len(page))
            messages.append(OutgoingMessage(kind=kind, title=title, body=body))
    return messages


def describe_open(problems: Sequence[ReportedProblem], receiver: str) -> list[OutgoingMessage]:
    return [
        OutgoingMessage(
            kind="warning",
            title=title,
            body=f"Open when this receiver was added:\n{lines}\n\nDetails: swarmctl doctor",
            only_to=receiver,
        )
        for title, lines in _list("Open", problems)
    ]


def describe_test(receiver: str) -> OutgoingMessage:
    body = (
        f"The receiver {receiver} works. It gets one message when a problem persists, and another when the "
        "problem ends."
    )
    return OutgoingMessage(kind="info", title="Test message from swarm-agent", body=body)


def format_origin(cluster_id: str, hostname: str) -> str:
    return format_line(f"Swarm {cluster_id[:12]}, manager {hostname}")


def sign(message: OutgoingMessage, origin: str, now: int) -> OutgoingMessage:
    """Add the sender and the time, because a message may be delivered late."""
    time = datetime.datetime.fromtimestamp(now // SECOND, datetime.UTC)
    return replace(message, body=f"{message.body}\n\n{origin}, {time:%Y-%m-%d %H:%M:%S} UTC")


def _describe_problem(report: ProblemReport) -> str:
    one = report.finding
    lines = [_name_problem(one), f"Impact: {format_line(one.means)}"]
    if consequences := report.consequences:
        lines.append("Consequences:")
        lines += [_describe_consequence(other) for other in consequences[:MAX_CONSEQUENCES]]
        if len(consequences) > MAX_CONSEQUENCES:
            lines.append(f"- and {len(consequences) - MAX_CONSEQUENCES} more")
    lines += [f"Fix: {format_line(one.do)}", f"Manual: swarmctl help {one.code}"]
    if minutes := report.flapping_clearing // (60 * SECOND):
        lines.append(
            f"This problem is flapping. The next message comes once it is gone for {minutes} minutes."
        )
    return "\n".join(lines)


def _name_problem(one: Finding) -> str:
    return f"{one.code} {format_headline(one)}"


def _describe_consequence(one: Finding) -> str:
    """Return a short line, unless it has a command, which must stay whole."""
    headline = format_headline(one)
    return f"- {one.code} {headline if 'swarmctl ' in headline else format_line(headline, MAX_LINE // 3)}"


def _format_title(word: str, headline: str, count: int) -> str:
    more = f" (and {count - 1} more)" if count > 1 else ""
    return format_line(f"{word}: {headline}", MAX_TITLE - len(more)) + more


def _list(word: str, problems: Sequence[ReportedProblem]) -> list[tuple[str, str]]:
    """Return the title and the lines of each message."""
    pages = _paginate([f"- {one.code} {one.headline}" for one in problems], "\n")
    return [(_format_title(word, problems[page.start].headline, len(page)), lines) for page, lines in pages]


def _paginate(parts: list[str], separator: str) -> list[tuple[range, str]]:
    """Return the positions and the text of each page. The last page counts the parts that do not fit."""
    pages: list[tuple[range, str]] = []
    start = 0
    while start < len(parts):
        end, text = start + 1, parts[start]
        while end < len(parts) and len(text) + len(parts[end]) <= MAX_BODY:
            end, text = end + 1, text + separator + parts[end]
        if end < len(parts) and len(pages) == MAX_PAGES - 1:
            end, text = len(parts), f"{text}{separator}And {len(parts) - end} more: see swarmctl doctor"
        pages.append((range(start, end), text))
        start = end
    return pages
