"""``swarmctl top``: the swarm on one screen of a terminal. Elsewhere, a line of JSON for each change.

``screen`` and ``pressed`` are pure: facts and keys give lines and the next view. The rest reads the keyboard and the agent.
"""

from __future__ import annotations

import argparse
import contextlib
import json
import os
import re
import select
import shutil
import sys
import time
from collections.abc import Iterator
from typing import Any, Final, NamedTuple
from urllib.parse import quote

from swarm_agent.cli.client import CommandClient, Failed, add_command, call
from swarm_agent.cli.incidents import fold_findings
from swarm_agent.cli.services import explained
from swarm_agent.cli.stats import draw_sparkline, fetch_history, format_bounds
from swarm_agent.cli.terminal import draw, plain
from swarm_agent.cli.watching import reconnect
from swarm_agent.core.objects.units import format_bytes, format_cores

EVERY_S: Final = 1.0
KINDS: Final = {"s": "services", "n": "nodes", "t": "tasks"}
HELP: Final = "s services  n nodes  t tasks  / filter  c m sort  Enter why  l logs  q quit"
SORTS: Final = {"c": "Cpu", "m": "Memory"}
USAGE_EVERY_S: Final = 5.0
WORST_FIRST: Final = (
    *("crash loop", "down", "failed", "rejected", "lost", "impaired", "degraded", "paused", "pending"),
    *("restarting", "unknown", "disconnected", "rolling back", "updating", "starting"),
)
"""States, which come before all others."""
MAX_WIDTHS: Final = {"IMAGE": 32, "PORTS": 30}
MIN_MESSAGE_WIDTH: Final = 40
OPTIONAL_COLUMNS: Final = ("RES/LIMIT", "IMAGE")  # in the order in which a narrow terminal omits them
_KEYS: Final = {"\x1b[A": "k", "\x1b[B": "j", "\r": "\n", "\x7f": "\b"}


class TopView(NamedTuple):
    """``typing``: whether keys go into ``filter``; ``asked``: the service whose reasons, or with ``logs`` whose last lines, are shown; ""."""

    kind: str = "services"
    filter: str = ""
    selected: int = 0
    typing: bool = False
    asked: str = ""
    logs: bool = False
    ended: bool = False
    sort: str = ""  # a value of SORTS; "": worst first


Row = tuple[str, ...]


def rows_of(facts: dict[str, Any], view: TopView) -> list[Row]:
    """The head, and the rows that pass the filter. The first cell is a name."""
    return [row for _, row in _list_rows(facts, view)]


def _list_rows(facts: dict[str, Any], view: TopView) -> list[tuple[str, Row]]:
    """Each row with its object's id. ``facts["Stats"]``: resource usage by id."""
    stats = facts.get("Stats", {})

    def build(one: dict[str, Any], before: Row, after: Row) -> tuple[str, Row]:
        used = stats.get(one["Id"], {})
        if view.kind == "nodes":  # known without a leader, too
            used = used | {"CpuReserved": one["Cpu"], "CpuTotal": one["Cpus"]}
            used |= {"MemoryReserved": one["Memory"], "MemoryTotal": one["MemoryOf"]}
        cpu = format_cores(used.get("Cpu")), format_bounds(used, "Cpu", "{:g}".format)
        memory = format_bytes(used.get("Memory")), format_bounds(used, "Memory", format_bytes)
        return one["Id"], (*before, *cpu, *memory, *after)

    bounds = "RES/TOTAL" if view.kind == "nodes" else "RES/LIMIT"
    usage, found = ("CPUS", bounds, "MEMORY", bounds), []
    if view.kind == "nodes":
        head: Row = ("NODE", "ROLE", "STATE", *usage, "TASKS")
        for one in facts["Nodes"]:
            state = "impaired" if one.get("Impaired") else one["State"]
            state += "" if one["Availability"] == "active" else f", {one['Availability']}"
            found.append(build(one, (one["Name"], one["Role"], state), (str(len(one["Tasks"])),)))
    elif view.kind == "tasks":
        head = ("TASK", "NODE", "STATE", "AGE", *usage, "MESSAGE")
        for node in facts["Nodes"]:
            for one in node["Tasks"]:
                name = f"{one['Service']}.{one['Slot']}" if one["Slot"] else one["Service"]
                age = _age(facts["At"] - one["Since"])
                found.append(
                    build(one, (name, node["Name"], one.get("Summary") or one["State"], age), (one["Why"],))
                )
    else:
        head = ("SERVICE", "STATE", "TASKS", *usage, "IMAGE", "PORTS", "MESSAGE")
        for one in facts["Services"]:
            shown = one["Status"]
            status = one["Name"], shown["State"], f"{shown['Done']}/{shown['Total']}"
            found.append(build(one, status, (one["Image"], one["Ports"], one.get("Cause") or one["Why"])))
    found.sort(key=lambda pair: _rank_state(pair[1][head.index("STATE")].partition(",")[0]))
    if view.sort:
        found.sort(key=lambda pair: -(stats.get(pair[0], {}).get(view.sort) or 0))
    return [("", head), *(pair for pair in found if view.filter.lower() in " ".join(pair[1]).lower())]


def _rank_state(state: str) -> int:
    return WORST_FIRST.index(state) if state in WORST_FIRST else len(WORST_FIRST)


def _shorten(text: str, width: int) -> str:
    return text if len(text) <= width else f"{text[: width - 1]}…"


def _align(rows: list[Row], width: int) -> list[str]:
    """Lay out a table whose first row is the head. Optional columns give way to the others."""
    head = rows[0]
    cells = [
        [_shorten(plain(cell), MAX_WIDTHS.get(name, len(cell))) for name, cell in zip(head, row, strict=True)]
        for row in rows
    ]
    widths = {column: max(len(row[column]) for row in cells) for column in range(len(head))}
    for optional in OPTIONAL_COLUMNS:
        needed = (
            min(size, MIN_MESSAGE_WIDTH) if head[n] == "MESSAGE" else size for n, size in widths.items()
        )
        if sum(needed) + 2 * (len(widths) - 1) > width:
            widths = {column: size for column, size in widths.items() if head[column] != optional}
    return ["  ".join(row[column].ljust(size) for column, size in widths.items()).rstrip() for row in cells]


def _list_findings(facts: dict[str, Any], height: int) -> list[str]:
    """The worst findings, each cause once, in a quarter of the screen."""
    incidents = fold_findings(facts["Troubles"], facts.get("Incidents", ()))
    lines = [f"! {one['Code']}  {one['Title']}" for one in incidents]
    room = max(2, height // 4)
    if len(lines) > room:
        lines[room - 1 :] = [f"! and {len(lines) - room + 1} more: swarmctl doctor"]
    return lines


def _draw_history(points: list[dict[str, Any]]) -> list[str]:
    """Two lines about the selected row."""
    return [
        f" {label:<10}{draw_sparkline(points, key, 30)}  peak {format_(max(point[key] for point in points))}"
        for label, key, format_ in (("CPU 1h", "Cpu", format_cores), ("Memory 1h", "Memory", format_bytes))
        if points
    ]


def screen(facts: dict[str, Any], view: TopView, why: list[str], width: int, height: int) -> list[str]:
    """The lines of the whole screen, each at most ``width`` characters. ``why``: what is said of ``view.asked``."""
    ready = sum(node["State"] == "ready" and not node.get("Impaired") for node in facts["Nodes"])
    top = [
        f"{ready}/{len(facts['Nodes'])} nodes ready, {facts['Managers']}/{facts['ManagersOf']} managers available, {len(facts['Services'])} services"
        + (
            f", NO LEADER on {facts['ServedBy']} for {facts['Leaderless']:.0f} s"
            if facts["Leaderless"]
            else ""
        ),
        *_list_findings(facts, height),
        "",
    ]
    if view.asked:
        nothing = "no log lines" if view.logs else "the service has converged"
        room = height - len(top) - 2
        lines = [f"{view.asked}:", *((why[-room:] if view.logs else why) or [nothing])]
        last = "any key: back"
    else:
        rows = rows_of(facts, view)
        last = f"/{view.filter}" if view.typing or view.filter else HELP
        history = _draw_history(facts.get("History", [])) if height >= 16 else []
        room = max(1, height - len(top) - 2 - len(history))
        first = max(0, min(view.selected - room + 1, len(rows) - 1 - room))
        shown = [rows[0], *rows[1 + first : 1 + first + room]]
        lines = [
            (">" if number and first + number - 1 == view.selected else " ") + line
            for number, line in enumerate(_align(shown, width - 1))
        ]
        lines += [""] * (room + 1 - len(lines)) + history
    body = [*top, *lines][: height - 1]
    return [_shorten(plain(line), width) for line in (*body, *[""] * (height - 1 - len(body)), last)]


def pressed(view: TopView, key: str, facts: dict[str, Any]) -> TopView:
    """The view after a key."""
    rows = rows_of(facts, view)[1:]
    if view.typing:
        if key in ("\n", "\x1b"):
            return view._replace(typing=False, filter=view.filter if key == "\n" else "")
        return view._replace(filter=view.filter[:-1] if key == "\b" else view.filter + plain(key), selected=0)
    if view.asked:
        return view._replace(asked="", logs=False)
    if key == "q":
        return view._replace(ended=True)
    if key in KINDS:
        return TopView(KINDS[key], sort=view.sort)
    if key in SORTS:
        return view._replace(sort="" if view.sort == SORTS[key] else SORTS[key], selected=0)
    if key == "/":
        return view._replace(typing=True, filter="")
    if key in ("j", "k"):
        return view._replace(selected=max(0, min(len(rows) - 1, view.selected + (1 if key == "j" else -1))))
    if key in ("\n", "w", "l") and view.kind != "nodes" and view.selected < len(rows):
        name = rows[view.selected][0]
        service = name if view.kind == "services" else re.sub(r"\.\d+$", "", name)
        return view._replace(asked=service, logs=key == "l")
    return view


def _age(nanoseconds: int) -> str:
    seconds = max(0, nanoseconds) // 1_000_000_000
    return next(
        (
            f"{seconds // length}{unit}"
            for length, unit in ((86400, "d"), (3600, "h"), (60, "m"))
            if seconds >= length
        ),
        f"{seconds}s",
    )


# --- the terminal ------------------------------------------------------------------------------------------------------------
@contextlib.contextmanager
def _whole_screen() -> Iterator[None]:
    """Keys come one by one, and what stood on the screen comes back."""
    import termios  # noqa: PLC0415 - there is none on Windows, where the other commands work
    import tty  # noqa: PLC0415

    before = termios.tcgetattr(sys.stdin)
    draw(sys.stdout, "\x1b[?1049h\x1b[?25l")
    try:
        tty.setcbreak(sys.stdin)
        yield
    finally:
        termios.tcsetattr(sys.stdin, termios.TCSADRAIN, before)
        draw(sys.stdout, "\x1b[?25h\x1b[?1049l")


def keys_in(text: str) -> list[str]:
    """The keys that a terminal has sent: several, if somebody types fast."""
    return [_KEYS.get(key, key) for key in re.findall(r"\x1b\[[A-Z]|.", text, re.DOTALL)]


def _typed(until: float) -> list[str]:
    """The next keys; none if none comes in time."""
    if not select.select([sys.stdin], [], [], max(0.0, until - time.monotonic()))[0]:
        return []
    return keys_in(os.read(sys.stdin.fileno(), 1024).decode(errors="replace"))


def top(path: str, arguments: argparse.Namespace) -> None:
    """Show the swarm until q is pressed. If the output is no terminal, print a line of JSON for each change."""
    facts = call(path, "GET", "/swarm-agent/overview")
    if not (sys.stdin.isatty() and sys.stdout.isatty()):
        _lines(path, facts, arguments.changes)
        return
    view, why = TopView(), list[str]()
    usage = _UsageCache(path)
    with contextlib.suppress(KeyboardInterrupt), _whole_screen():
        while not view.ended:
            width, height = shutil.get_terminal_size()
            usage.add_to(facts, view)
            lines = screen(facts, view, why, width, height)
            draw(sys.stdout, "\x1b[H" + "\r\n".join(f"{line}\x1b[K" for line in lines))
            if keys := _typed(time.monotonic() + EVERY_S):
                for key in keys:
                    view = pressed(view, key, facts)
                why = _told(path, view, height)
                continue
            if view.logs:
                why = _told(path, view, height)
            facts = reconnect(lambda: call(path, "GET", "/swarm-agent/overview"))


class _UsageCache:
    """Usage changes less often than the screen is drawn. Without a leader there is none."""

    def __init__(self, path: str) -> None:
        self._path = path
        self._expires = 0.0
        self._kind = ""
        self._stats: dict[str, Any] = {}
        self._history: dict[str, Any] = {}

    def add_to(self, facts: dict[str, Any], view: TopView) -> None:
        with contextlib.suppress(Failed):
            if view.kind != self._kind or time.monotonic() >= self._expires:
                self._kind, self._expires = view.kind, time.monotonic() + USAGE_EVERY_S
                self._stats, self._history = {}, {}
                response = call(self._path, "GET", f"/swarm-agent/stats?tasks={int(view.kind == 'tasks')}")
                self._stats = {row["ID"]: row for row in response[view.kind.title()]}
            facts["Stats"], facts["History"] = self._stats, []
            for id_, _ in _list_rows(facts, view)[view.selected + 1 :][:1]:
                if id_ in self._stats and id_ not in self._history:
                    self._history |= fetch_history(self._path, [id_])
                facts["History"] = self._history.get(id_, [])


def _told(path: str, view: TopView, height: int) -> list[str]:
    name = quote(view.asked, safe="")
    try:
        if view.logs:
            return log_lines(
                CommandClient(path).call(
                    "GET", f"/services/{name}/logs?stdout=1&stderr=1&tail={height}", raw=True
                )
            )
        return explained(call(path, "GET", f"/swarm-agent/services/{name}/why")) if name else []
    except Failed as err:
        return [str(err)]


def log_lines(data: bytes) -> list[str]:
    """The lines of Docker's log stream, with or without its frames: a terminal's has none."""
    text = b""
    while data[1:4] == b"\0\0\0" and len(data) >= 8:
        end = 8 + int.from_bytes(data[4:8], "big")
        text, data = text + data[8:end], data[end:]
    return (text + data).decode(errors="replace").splitlines()


def _lines(path: str, facts: dict[str, Any], most: int) -> None:
    printed = None
    while True:
        state = facts["Index"], [(one["Code"], one.get("Key")) for one in facts["Troubles"]]
        if state != printed:  # findings also come and go without a change of the store
            printed = state
            print(json.dumps(facts), flush=True)
            most -= 1
            if not most:
                return
        time.sleep(EVERY_S)
        facts = reconnect(lambda: call(path, "GET", "/swarm-agent/overview"))


def register(commands: Any) -> None:
    command = add_command(commands, "top", "show a live view of services, nodes and tasks", top)
    command.add_argument(
        "--changes",
        type=int,
        default=0,
        metavar="COUNT",
        help="when piped, exit after this many lines (default: never)",
    )
