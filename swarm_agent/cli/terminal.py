"""Tables and progress on a terminal. rich is imported on use, so piped commands start without it."""
# ruff: noqa: PLC0415

from __future__ import annotations

import os
import re
import sys
from collections.abc import Iterable, Sequence
from typing import NamedTuple

_CONTROL = re.compile(r"[\x00-\x1f\x7f-\x9f\u202a-\u202e\u2066-\u2069]")
_BAR_WIDTH = 18


class ProgressRow(NamedTuple):
    """``colour``: red, green or "" for none. ``bar``: completed and total. ``note`` follows the bar."""

    text: str
    colour: str = ""
    bar: tuple[int, int] | None = None
    note: str = ""


def is_terminal() -> bool:
    return sys.stdout.isatty() and os.environ.get("TERM") != "dumb"


def confirm(question: str) -> bool:
    """Ask on standard error, so that the question is visible while a script reads the standard output."""
    sys.stdout.flush()
    print(question, end="", file=sys.stderr, flush=True)
    try:
        return input("").strip().lower() in ("y", "yes")
    except (EOFError, KeyboardInterrupt):
        return False


def plain(text: str) -> str:
    """Without characters that a terminal would obey."""
    return _CONTROL.sub("", text)


def wrap(text: str) -> str:
    """Break a paragraph between words, at the terminal's width. In a pipe, it stays as it is."""
    import shutil
    import textwrap

    if not sys.stdout.isatty():
        return text
    width = shutil.get_terminal_size().columns
    return textwrap.fill(text, width, break_long_words=False, break_on_hyphens=False)


def escape_controls(text: str) -> str:
    """Show the characters that a terminal would obey as escape sequences, such as ``\\x1b``."""
    return _CONTROL.sub(lambda found: found[0].encode("unicode_escape").decode(), text.expandtabs(4))


def print_table(headers: Sequence[str], rows: Iterable[Sequence[object]], line: str = "") -> None:
    """In a pipe, each row is formatted by ``line``; without one, in aligned columns below the headers."""
    cells = [[str(cell) for cell in row] for row in rows]
    if is_terminal():
        _draw_table(headers, cells)
    elif line:
        for row in cells:
            print(line.format(*row))
    else:
        cells = [list(map(plain, row)) for row in (headers, *cells)]
        widths = [max(map(len, column)) for column in zip(*cells, strict=True)]
        for row in cells:
            print("  ".join(map(str.ljust, row, widths)).rstrip())


def _draw_table(headers: Sequence[str], rows: Iterable[Sequence[str]]) -> None:
    from rich.console import Console
    from rich.table import Column, Table
    from rich.text import Text

    columns = (Column(Text(plain(header)), overflow="fold") for header in headers)
    table = Table(*columns, box=None, pad_edge=False)
    for row in rows:
        table.add_row(*(Text(plain(cell)) for cell in row))  # Text: users' brackets are no markup
    Console().print(table)


class LiveRows:
    """Rows that are redrawn in place."""

    def __init__(self) -> None:
        from rich.console import Console
        from rich.live_render import LiveRender

        self._console = Console()
        self._render = LiveRender("")

    def draw(self, rows: Sequence[ProgressRow]) -> None:
        from rich.console import Group
        from rich.progress_bar import ProgressBar
        from rich.text import Text

        lines = []
        for row in rows:
            line = Text(plain(row.text), row.colour, no_wrap=True, overflow="ellipsis")
            if row.bar:
                bar = ProgressBar(row.bar[1], row.bar[0], _BAR_WIDTH, complete_style=row.colour or "cyan")
                drawn = Text.assemble(*((part.text, part.style or "") for part in self._console.render(bar)))
                drawn.set_length(_BAR_WIDTH)
                line.append("  ").append(drawn).append(f"  {row.note}")
            lines.append(line)
        with self._console:  # one write, so that nothing flickers
            self._console.control(self._render.position_cursor())
            self._render.set_renderable(Group(*lines, ""))
            self._console.print(self._render)
