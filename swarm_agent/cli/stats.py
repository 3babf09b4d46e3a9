"""``swarmctl stats``: resource usage by service, node or task."""

from __future__ import annotations

import argparse
import json
import shutil
import sys
from collections.abc import Callable
from typing import Any
from urllib.parse import urlencode

from swarm_agent.cli.client import Failed, add_command, call
from swarm_agent.cli.terminal import is_terminal, print_table
from swarm_agent.core.objects.json_types import Json
from swarm_agent.core.objects.limits import USAGE_HISTORIES
from swarm_agent.core.objects.units import format_bytes, format_cores, format_rate

_BLOCKS = "▁▂▃▄▅▆▇█"
_HOUR_S = 3600


def show_stats(path: str, arguments: argparse.Namespace) -> None:
    if arguments.nodes and arguments.service:
        raise Failed("--nodes cannot be combined with SERVICE, because it lists whole hosts")
    by_task = arguments.tasks or arguments.service or arguments.node
    kind = "Nodes" if arguments.nodes else "Tasks" if by_task else "Services"
    query = urlencode({"service": arguments.service, "node": arguments.node, "tasks": int(arguments.tasks)})
    rows = call(path, "GET", f"/swarm-agent/stats?{query}")[kind]
    key = "Cpu" if arguments.sort == "cpu" else "Memory"
    if arguments.sort != "name":  # the response's own order
        rows.sort(key=lambda row: -(row[key] or 0))
    if arguments.json:
        print(json.dumps(rows, indent=2))
        return
    if not rows:
        print(f"no {kind.lower()}")
        return
    history = fetch_history(path, [row["ID"] for row in rows[:USAGE_HISTORIES]])
    table = [
        _format_row(kind, row) | {f"{key.upper()} 1H": draw_sparkline(history.get(row["ID"], []), key, 12)}
        for row in rows
    ]
    hidden = drop_columns(table, shutil.get_terminal_size().columns) if is_terminal() else []
    print_table(tuple(table[0]), (tuple(row.values()) for row in table))
    if hidden:
        print(f"note: widen the terminal for {', '.join(hidden)}", file=sys.stderr)
    partial = [row["Name"] for row in rows if kind == "Services" and 0 < row["TasksSampled"] < row["Tasks"]]
    if partial:
        print(f"note: not all tasks have reported for {', '.join(partial)}", file=sys.stderr)


def drop_columns(table: list[dict[str, str]], width: int) -> list[str]:
    """Remove minor columns until the table fits, because wrapped numbers are unreadable. Returns them."""
    widths = {name: 2 + max(len(name), *(len(row[name]) for row in table)) for name in table[0]}
    dropped: list[str] = []
    for name in ("NET OUT", "NET IN", "CPU RES/LIMIT", "THROTTLED", "MEMORY 1H", "CPU 1H"):
        if name in widths and sum(widths.values()) - 2 > width:
            dropped.append(name)
            del widths[name]
            for row in table:
                del row[name]
    return dropped


def fetch_history(path: str, ids: list[str]) -> dict[str, list[Json]]:
    history: dict[str, list[Json]] = call(path, "GET", f"/swarm-agent/stats/history?ids={','.join(ids)}")
    return history


def draw_sparkline(points: list[Json], key: str, width: int) -> str:
    """The last hour from zero to its peak. Each character is the maximum of its period, or a dot for none."""
    columns: dict[int, float] = {}
    for point in points:
        column = width - 1 - point["Age"] * width // _HOUR_S
        columns[column] = max(columns.get(column, 0), point[key])
    peak = max([0.01, *columns.values()])  # an idle task's noise stays flat
    blocks = _BLOCKS if (sys.stdout.encoding or "").lower().startswith("utf") else "_,-~=+*#"
    return "".join(blocks[round(7 * columns[n] / peak)] if n in columns else "." for n in range(width))


def format_bounds(row: Json, key: str, format_: Callable[[float], str]) -> str:
    """The reservation, and a node's capacity or a workload's limit."""
    bounds = row.get(f"{key}Reserved"), row.get(f"{key}Total", row.get(f"{key}Limit"))
    return " / ".join(format_(bound) if bound else "-" for bound in bounds)


def _format_row(kind: str, row: Json) -> dict[str, str]:
    bound = "TOTAL" if kind == "Nodes" else "LIMIT"
    cells = {kind[:-1].upper(): row["Name"]}
    cells |= {"NODE": row["Node"]} if kind == "Tasks" else {"TASKS": str(row["Tasks"])}
    cells |= {
        "CPUS": format_cores(row["Cpu"]),
        f"CPU RES/{bound}": format_bounds(row, "Cpu", "{:g}".format),
        "MEMORY": format_bytes(row["Memory"]),
        f"MEM RES/{bound}": format_bounds(row, "Memory", format_bytes),
        "NET IN": format_rate(row["NetworkRx"]),
        "NET OUT": format_rate(row["NetworkTx"]),
    }
    if kind == "Nodes":
        cells["DISK FREE"] = format_bytes(row["DiskFree"])
    else:
        cells["THROTTLED"] = f"{row['ThrottledPercent']}%"
    return cells | {"OOM": str(row["OomKills"])}


def register(commands: Any) -> None:
    text = "show CPU, memory and network usage by service, node or task"
    command = add_command(commands, "stats", text, show_stats)
    command.add_argument(
        "service", metavar="SERVICE", nargs="?", default="", help="list this service's tasks"
    )
    kind = command.add_mutually_exclusive_group()
    kind.add_argument("--nodes", action="store_true", help="list nodes instead of services")
    kind.add_argument("--tasks", action="store_true", help="list all tasks instead of services")
    kind.add_argument("--node", metavar="NODE", default="", help="list the tasks on this node")
    command.add_argument(
        "--sort", choices=("memory", "cpu", "name"), default="memory", help="sort order (default: memory)"
    )
    command.add_argument("--json", action="store_true", help="print JSON")
