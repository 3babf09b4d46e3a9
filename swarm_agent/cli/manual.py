"""Prints a section of the manual, for ``swarmctl help CODE`` and ``swarmctl help PAGE.md SECTION``."""

from __future__ import annotations

import textwrap
from collections.abc import Sequence

from swarm_agent.cli.client import Failed
from swarm_agent.cli.terminal import wrap
from swarm_agent.diagnostics.manual import ManualBlock, Spans, UnknownTopic, read_topic

_FIXED_SPACE = "\0"  # no line breaks there, because a pasted half of a command may do something else


def print_topic(words: Sequence[str]) -> None:
    """Print a section, and the commands that follow its links. Raises Failed."""
    try:
        blocks = read_topic("#".join(words))
    except UnknownTopic as err:
        raise Failed(f"{err}. To list the findings, run swarmctl help reference/codes.md findings") from err
    links: list[str] = []
    text = "\n\n".join(_format_block(block, links) for block in blocks)
    print(wrap(text).replace(_FIXED_SPACE, " "))
    if links:
        print()
    for number, topic in enumerate(links, 1):
        print(f"[{number}] swarmctl help {topic.replace('#', ' ')}")  # zsh may expand a #


def _format_block(block: ManualBlock, links: list[str]) -> str:
    """A table becomes a list, because its cells are sentences."""
    head, *rows = ([_format_spans(cell, links) for cell in row] for row in block.rows)
    if block.kind == "heading":
        return f"{head[0]}\n{'-' * len(head[0])}"
    if block.kind == "code":
        return textwrap.indent(head[0], "    ").replace(" ", _FIXED_SPACE)
    if block.kind != "table":
        return head[0]
    lines = [f"{head[0]}:"] if head[0] else []
    for first, *cells in rows:
        lines.append(f"  {first}")
        lines += (f"    {name}: {cell}" for name, cell in zip(head[1:], cells, strict=False) if cell)
    return "\n".join(lines)


def _format_spans(spans: Spans, links: list[str]) -> str:
    """Number each link, and add its topic to ``links``."""
    text = ""
    for span in spans:
        text += f"`{span.text}`".replace(" ", _FIXED_SPACE) if span.kind == "code" else span.text
        if span.topic:
            links += [] if span.topic in links else [span.topic]
            text += f" [{links.index(span.topic) + 1}]"
    return text
