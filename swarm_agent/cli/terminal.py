"""Tables and progress on a terminal. rich is imported on use, so piped commands start without it."""
# ruff: noqa: PLC0415

from __future__ import annotations

import contextlib
import os
import re
import sys
import threading
from collections.abc import Iterable, Iterator, Sequence
from itertools import zip_longest
from typing import NamedTuple, TextIO, cast
from weakref import WeakSet

_CONTROL = re.compile(r"[\x00-\x1f\x7f-\x9f\u202a-\u202e\u2066-\u2069]")
_LAYOUT = re.compile(r"(\t|\r?\n)")  # the control characters that printed text may use
_BAR_WIDTH = 18
_PROSE_WIDTH = 24  # a narrower column of sentences would take too many lines
_QUOTED = re.compile(r" +\| |.*  # ")
# A command ends at punctuation, or at a word that continues the sentence.
_PROGRAM = r"[(`]?(?:swarmctl|docker|ansible-playbook|systemctl|journalctl|ssh|sudo|du|restic(?= -))(?= )"
_PROSE = r"a|an|and|as|for|has|if|in|is|on|or|that|the|to|which|with|would|asked|says|shows|names|uses"
_SHELL_WORD = r"""(?:[\w.-]+=)*'[^']*'(?:"'"'[^']*')*\S*"""  # as shlex.quote writes it
_COMMAND = rf"{_PROGRAM}(?:(?<![,;:.)`]) (?!(?:{_PROSE}) |\()(?:{_SHELL_WORD}|\S+))+"
_WORD = rf"\s*(?:{_COMMAND}|(?:-[\w-]+ |(?='swarm-agent\.)){_SHELL_WORD}|\S+)"  # slow to compile
_live_rows: WeakSet[LiveRows] = WeakSet()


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


def print_warning(text: str) -> None:
    """Print one line on standard error, in place of any rows that are being redrawn."""
    for rows in list(_live_rows):
        rows.draw([])
    print(f"warning: {plain(text)}\n", end="", file=sys.stderr, flush=True)  # one write, for threads


def plain(text: str) -> str:
    """Without characters that a terminal would obey."""
    return _CONTROL.sub("", text)


def wrap(text: str, indent: str = "") -> str:
    """Break text for the standard output at the terminal's width. In a pipe, it stays as it is."""
    return break_lines(text, measure_width(sys.stdout), indent) if sys.stdout.isatty() else text


def break_lines(text: str, width: int, indent: str = "") -> str:
    """Break long lines between words. A continuation has the indentation of its line, plus ``indent``.

    Commands stay on one line, because a pasted half may do something else. So do quoted log lines, and
    settings with a comment.
    """
    lines = []
    for line in text.split("\n"):
        if len(line) <= width or _QUOTED.match(line):
            lines.append(line)
            continue
        margin = line[: len(line) - len(line.lstrip())] + indent
        first, *words = re.findall(_WORD, line.rstrip()) or [line]
        lines.append(first)
        for word in words:
            fits_nowhere = len(margin + word.lstrip()) > width and " " not in word.lstrip()  # as a long path
            if len(lines[-1]) + len(word) > width and not fits_nowhere:
                lines.append(margin + word.lstrip())
            else:
                lines[-1] += word
        lines[-1] += line[len(line.rstrip()) :]  # of a question
    return "\n".join(lines)


def measure_width(stream: TextIO) -> int:
    with contextlib.suppress(OSError, ValueError):
        return int(os.environ.get("COLUMNS") or 0) or os.get_terminal_size(stream.fileno()).columns or 80
    return 80


class _EscapingStream:
    """Escapes the control characters of all text, and wraps it if ``wraps``.

    ``buffer``, rich and ``draw`` bypass it, so their callers must clean users' text themselves.
    """

    def __init__(self, stream: TextIO, *, wraps: bool) -> None:
        self._stream = self.rich_proxied_file = stream  # rich writes to the file with that name
        self._wraps = wraps

    def write(self, text: str) -> int:
        parts = _LAYOUT.split(text)
        parts[::2] = map(escape_controls, parts[::2])
        shown = "".join(parts)
        self._stream.write(break_lines(shown, measure_width(self._stream), "  ") if self._wraps else shown)
        return len(text)

    def writelines(self, lines: Iterable[str]) -> None:
        for line in lines:
            self.write(line)

    def __getattr__(self, name: str) -> object:
        return getattr(self._stream, name)


@contextlib.contextmanager
def guard_terminal() -> Iterator[None]:
    """Within the block, printed text cannot control a terminal, and messages on one wrap.

    Pipes are guarded too, because a pager, ``grep`` or a CI log passes the text on to a terminal.
    """
    output = sys.stdout and cast("TextIO", _EscapingStream(sys.stdout, wraps=False))
    errors = sys.stderr and cast("TextIO", _EscapingStream(sys.stderr, wraps=sys.stderr.isatty()))
    with contextlib.redirect_stdout(output), contextlib.redirect_stderr(errors):  # ExitStack loads inspect
        yield


def print_document(text: str) -> None:
    """Print the contents of a file, which must stay exact unless they go to a terminal."""
    if sys.stdout.isatty():
        print(text, end="")
    else:
        draw(sys.stdout, text)


def draw(stream: TextIO, text: str) -> None:
    """Write text with swarmctl's own control sequences."""
    print(text, end="", file=getattr(stream, "rich_proxied_file", stream), flush=True)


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
    """Columns that do not fit follow below each row, with their headers."""
    from rich.cells import cell_len
    from rich.console import Console
    from rich.text import Text

    console, texts = Console(), [list(map(plain, one)) for one in zip_longest(headers, *rows, fillvalue="")]
    widths = fit_columns(texts, console.width)
    for number, row in enumerate(zip(*texts, strict=True)):
        cells = ([one.plain.rstrip() for one in Text(row[at]).wrap(console, n)] for at, n in widths.items())
        for parts in zip_longest(*cells, fillvalue=""):
            padded = (
                part + " " * (n - cell_len(part)) for part, n in zip(parts, widths.values(), strict=True)
            )
            console.print(Text("  ".join(padded).rstrip(), "" if number else "bold"), soft_wrap=True)
        for at, cell in enumerate(row):
            if number and at not in widths and cell not in ("", "-"):
                print(break_lines(f"  {texts[at][0].lower()}: {cell}", console.width, "  "))


def fit_columns(columns: Sequence[Sequence[str]], width: int) -> dict[int, int]:
    """Return the width of each column that fits, by its index. A column begins with its header.

    Names must be copied, so cells break only between words. If that is too wide, the empty columns are left
    out, and then the last ones.
    """
    from rich.cells import cell_len

    def measure_spare() -> int:
        return width - sum(widths.values()) - 2 * (len(widths) - 1)

    full = [max(map(cell_len, column)) for column in columns]
    widths = {
        at: max(1, min(full[at] // 2, _PROSE_WIDTH), *map(cell_len, " ".join(one).split()))
        for at, one in enumerate(columns)
    }
    for at in sorted(range(1, len(columns)), key=lambda at: (bool(set(columns[at][1:]) - {"", "-"}), -at)):
        if measure_spare() < 0:
            del widths[at]
    while measure_spare() > 0 and (short := [at for at in widths if widths[at] < full[at]]):
        widths[min(short, key=widths.__getitem__)] += 1
    return widths


class LiveRows:
    """Rows that are redrawn in place."""

    def __init__(self) -> None:
        from rich.console import Console
        from rich.live_render import LiveRender

        self._console = Console()
        self._render = LiveRender("")
        self._lock = threading.Lock()  # a warning may come from any thread
        _live_rows.add(self)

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
        with self._lock, self._console:  # one write, so that nothing flickers
            self._console.control(self._render.position_cursor())
            self._render.set_renderable(Group(*lines, ""))
            self._console.print(self._render)
