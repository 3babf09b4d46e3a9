"""Finds a pipe whose failure a command would hide. Pure.

A shell returns the exit code of a pipe's last program, unless ``pipefail`` is set. This reads only the
scripts in the command itself, not files.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from itertools import pairwise

from swarm_agent.core.objects.command_words import split_command

_SHELLS = ("sh", "ash", "bash", "dash", "ksh", "zsh")
_LOGINS = ("su", "runuser")  # their option -c starts a shell
_TOKEN = re.compile(
    r"""\#[^\n]*
    |(?P<operator>\|\||\|&?|;;|[;&()\n])
    |(?P<word>(?:'[^']*'|"(?:\\.|[^"\\])*"|\\.|\$\{[^}]*\}|[<>][|&]|[^\s'"\\|&;()])+)""",
    re.VERBOSE | re.DOTALL,
)
_MAX_DEPTH = 5  # of shells within shells


def has_unchecked_pipe(command: Sequence[str], depth: int = 0) -> bool:
    """Whether the command runs a shell whose script has a pipe while ``pipefail`` is off."""
    for index, word in enumerate(command if depth < _MAX_DEPTH else ()):
        program, rest = word.rpartition("/")[2], command[index + 1 :]
        if program in _SHELLS or program in _LOGINS:
            script = _find_script(rest, is_login=program in _LOGINS)
            return _scan(script, _read_pipefail(rest, before=False), depth)
    return False


def _find_script(arguments: Sequence[str], *, is_login: bool) -> str:
    has_script = False
    for previous, word in pairwise(("", *arguments)):
        if word.startswith(("-", "+")):
            has_script |= bool(re.fullmatch(r"-[a-zA-Z]*c[a-zA-Z]*|--command", word))
        elif not re.fullmatch(r"[-+][a-zA-Z]*[oO]", previous) and (has_script or not is_login):
            return word if has_script else ""
    return ""


def _read_pipefail(arguments: Sequence[str], *, before: bool) -> bool:
    """Return whether ``pipefail`` is on after these options of a shell, or of ``set``."""
    for option, value in pairwise(arguments):
        if value == "pipefail" and re.fullmatch(r"[-+][a-zA-Z]*o[a-zA-Z]*", option):
            before = option.startswith("-")
    return before


def _scan(script: str, pipefail: bool, depth: int) -> bool:
    in_pattern = False  # of ``case``, where a bar separates alternatives
    for words, operator in _split(script):
        if "set" in words[:2]:
            pipefail = _read_pipefail(words, before=pipefail)
        in_pattern = (in_pattern or "case" in words[:2]) and "esac" not in words[:1]
        if (operator in ("|", "|&") and not pipefail and not in_pattern) or has_unchecked_pipe(
            words, depth + 1
        ):
            return True
        in_pattern = operator == ";;" or (in_pattern and operator != ")")
    return False


def _split(script: str) -> Iterator[tuple[list[str], str]]:
    """Yield the words of each simple command without their quotes, and the operator that ends it."""
    words: list[str] = []
    for token in _TOKEN.finditer(script):
        if token["operator"]:
            yield words, token["operator"]
            words = []
        elif token["word"]:
            try:
                words += split_command(token["word"], as_shell=True)
            except ValueError:
                words.append(token["word"])
    yield words, ""
