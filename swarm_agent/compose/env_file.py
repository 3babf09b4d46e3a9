"""Files with lines like ``NAME=value``: ``env_file``, ``label_file`` and ``.env``."""

from __future__ import annotations

import re
from collections import ChainMap
from collections.abc import Callable, Mapping

from swarm_agent.compose.budget import ExpansionBudget
from swarm_agent.compose.interpolation import VariableScope, substitute
from swarm_agent.compose.nodes import ComposeError, Place

_LINE = re.compile(r"[ \t]*(?:export[ \t]+)?([^\s=:#'\"]+)[ \t]*(?:([=:])[ \t]*)?")
_ESCAPES = {"n": "\n", "r": "\r", "t": "\t", '"': '"', "\\": "\\", "$": "$$"}
_QUOTED = {"'": re.compile(r"'([^']*+)'"), '"': re.compile(r'"((?:[^"\\]++|\\.)*+)"', re.DOTALL)}


def parse_env_file(
    text: str,
    file: str,
    variables: Mapping[str, str],
    warn: Callable[[Place, str], None],
    budget: ExpansionBudget,
) -> dict[str, str | None]:
    """The values by name. A name alone takes its value from ``variables``, or else is None.

    Quotes are removed and ``'...'`` is taken literally. In other values, variables are replaced by those of
    ``variables`` and of earlier lines. ``warn``: called for a value with a variable that is not set.

    Raises:
        ComposeError: with the line, and never with a part of a value.
    """
    budget.charge(Place(file, 1), text.count("\n"))
    found: dict[str, str | None] = {}
    earlier: dict[str, str] = {}
    budget.charge_copy(Place(file, 1), len(variables))
    known = ChainMap(dict(variables), earlier)
    at, start, line = 0, 0, 1
    while at < len(text):
        line += text.count("\n", start, at)
        start, end = at, _end_of_line(text, at)
        at = end + 1
        if text[start:end].strip()[:1] in ("", "#"):
            continue
        place = Place(file, line)
        name = _LINE.match(text, start, end)
        if name is None or (not name[2] and text[name.end() : end].strip()):
            raise ComposeError(place, "write NAME=value")
        if not name[2]:
            found[name[1]] = variables.get(name[1], found.get(name[1]))
            budget.charge(place, 0, len(found[name[1]] or ""))
            continue
        unset: list[str] = []
        try:
            value, at = _value(text, name.end(), VariableScope(known, unset.append, budget, place))
        except ValueError as err:
            raise ComposeError(place, f"{name[1]}: {err}") from err
        found[name[1]] = earlier[name[1]] = value
        if unset:  # not named: it may be the rest of a password
            warn(
                place,
                f"{name[1]}: a variable in the value is not set and counts as empty; "
                "to keep the dollar sign, put the value in single quotes",
            )
    return found


def parse_raw_env_file(
    text: str, file: str, variables: Mapping[str, str], budget: ExpansionBudget
) -> dict[str, str | None]:
    """As ``docker run --env-file`` does: whatever follows the first equals sign is the value, quotes included."""
    budget.charge(Place(file, 1), text.count("\n"))
    found: dict[str, str | None] = {}
    for number, line in enumerate(text.split("\n"), 1):
        if not line.strip() or line.lstrip().startswith("#"):
            continue
        name, equals, value = line.lstrip().partition("=")
        if not name or re.search(r"\s", name):
            raise ComposeError(Place(file, number), "write NAME=value")
        found[name] = value if equals else variables.get(name, found.get(name))
        budget.charge(Place(file, number), 0, len(found[name] or ""))
    return found


def _end_of_line(text: str, at: int) -> int:
    end = text.find("\n", at)
    return len(text) if end < 0 else end


def _value(text: str, at: int, scope: VariableScope) -> tuple[str, int]:
    """The value that begins at ``at``, and where the next line begins."""
    quote = text[at : at + 1]
    if quote not in _QUOTED:
        end = _end_of_line(text, at)
        plain = text[at - 1 : end].partition(" #")[0][1:].rstrip()  # only a space begins a comment
        return substitute(plain, scope), end + 1
    quoted = _QUOTED[quote].match(text, at)
    if quoted is None:
        raise ValueError(f"the closing {quote} is missing")
    end = _end_of_line(text, quoted.end())
    if text[quoted.end() : end].strip()[:1] not in ("", "#"):
        raise ValueError(f"text follows the closing {quote}")
    if quote == "'":
        return quoted[1], end + 1
    scope.budget.charge(scope.place, quoted[1].count("\\"))
    inner = re.sub(r"\\(.)", lambda m: _ESCAPES.get(m[1], m[0]), quoted[1], flags=re.DOTALL)
    return substitute(inner, scope), end + 1
