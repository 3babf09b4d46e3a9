"""Splits a command line into words. ``shlex.split`` needs quadratic time for a long word. Pure."""

from __future__ import annotations

import re

_PART = re.compile(
    r"""(?P<space>[ \t\r\n]++)|'(?P<literal>[^']*+)'|"(?P<quoted>(?:[^"\\]++|\\.)*+)"|"""
    r"""(?P<bare>(?:[^ \t\r\n'"\\]++|\\.)++)|(?P<open>.)""",
    re.DOTALL,
)
_ESCAPE = re.compile(r"\\(.)", re.DOTALL)
_SHELL_ESCAPE = re.compile(r'\\(["\\])')


def split_command(line: str, *, as_shell: bool = False) -> tuple[str, ...]:
    """Split as Docker's tools do. Unless ``as_shell``, a backslash in double quotes escapes any character.

    Raises ValueError, without the command, which may hold a password.
    """
    words: list[list[str]] = [[]]
    for part in _PART.finditer(line):
        match part.lastgroup:
            case "space":
                words.append([])
            case "literal":
                words[-1].append(part["literal"])
            case "quoted" if as_shell:
                words[-1].append(_SHELL_ESCAPE.sub(r"\1", part["quoted"]))
            case "quoted" | "bare" as kind:
                words[-1].append(_ESCAPE.sub(r"\1", part[kind]))
            case _ if part[0] == "\\":
                raise ValueError("the command ends in a backslash")
            case _:
                raise ValueError(f"the closing {part[0]} is missing")
    return tuple("".join(parts) for parts in words if parts)
