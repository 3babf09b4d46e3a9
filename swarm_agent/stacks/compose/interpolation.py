"""Variables in the values of a Compose file: ``$NAME``, ``${NAME:-default}`` and their like."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from functools import partial
from typing import NamedTuple

from swarm_agent.stacks.compose.budget import ExpansionBudget, count_bytes
from swarm_agent.stacks.compose.nodes import ComposeError, Place, YamlNode

_NAME = re.compile(r"[_a-zA-Z][_a-zA-Z0-9]*")
_OPERATOR = re.compile(r":?[-?+]")
_BRACE = re.compile(r"[{}]")
_SECRET = re.compile(r"pass|pw|secret|token|auth|credential|key|://", re.IGNORECASE)
_BEFORE, _AFTER = " \t\n\"'=:/@,", " \t\n\"':/@,.-"  # the characters around a variable that stands apart
MAX_DEPTH = 16


class VariableScope(NamedTuple):
    """The variables of the value at ``place``. ``unset`` gets a name, and whether a message may quote it.

    ``absent`` gets the name of an unset variable that has an alternative, such as a default, and whether an
    empty value selects that too. ``given`` gets that of a set one, and whether the text would be another
    without it.
    """

    variables: Mapping[str, str]
    unset: Callable[[str, bool], None]
    budget: ExpansionBudget
    place: Place
    is_secret: bool = True
    absent: Callable[[str, bool], None] | None = None
    given: Callable[[str, bool], None] | None = None

    def expand(self, name: str, before: str = "${", after: str = "", default: str = "") -> str:
        if name not in self.variables:
            self.unset(name, _may_quote(name, before, after, is_secret=self.is_secret))
        value = self.variables.get(name, "")
        self.record(name, has_effect=value != default)
        self.budget.charge(self.place, 0, count_bytes(value))
        return value

    def record(self, name: str, *, has_effect: bool) -> None:
        if self.given is not None and name in self.variables:
            self.given(name, has_effect)


def interpolate(
    node: YamlNode,
    variables: Mapping[str, str],
    unset: Callable[[Place, str, str, bool], None],
    budget: ExpansionBudget,
    absent: Callable[[Place, str, bool], None] | None = None,
    given: Callable[[str, bool], None] | None = None,
) -> YamlNode:
    """Replace the variables in all values, not in keys.

    ``unset``: called for each that has no value and no default, which becomes "". It gets the value's place
    and key, the name, and whether a message may quote that. ``absent``: called for the other unset ones.
    ``given``: see ``VariableScope``.

    Raises:
        ComposeError: for a variable that is written wrongly, or is required and has no value.
    """
    # Aliases and merge keys share their nodes, so each text is expanded once. Its bytes count for every use.
    done: dict[int, tuple[YamlNode, int]] = {}

    def visit(node: YamlNode, key: str) -> YamlNode:
        value = node.value
        if isinstance(value, dict):
            return node._replace(value={name: visit(part, name) for name, part in value.items()})
        if isinstance(value, list):
            return node._replace(value=[visit(part, key) for part in value])
        if not isinstance(value, str) or "$" not in value:
            return node
        if id(node) in done:
            expanded, size = done[id(node)]
            budget.charge(node.place, 0, size)
            return expanded
        before = budget.bytes
        try:
            is_secret = bool(_SECRET.search(f"{key} {value}"))
            scope = VariableScope(variables, partial(unset, node.place, key), budget, node.place, is_secret)
            if absent is not None:
                scope = scope._replace(absent=partial(absent, node.place), given=given)
            expanded = node._replace(value=substitute(value, scope))
        except ValueError as err:
            raise ComposeError(node.place, str(err)) from err
        done[id(node)] = expanded, budget.bytes - before
        return expanded

    return visit(node, "")


def _may_quote(name: str, before: str, after: str, *, is_secret: bool) -> bool:
    """Return whether a name is clearly a variable, and not the part of a password after a ``$``.

    ``before`` is its ``$`` or ``${`` with the previous character, and ``after`` the next one. In braces, only a name with small letters that
    follows a letter or digit is doubtful. Without them, it needs capitals and must stand apart, and in a
    value that may be secret, it needs an underscore too.
    """
    if before.endswith("{"):
        return name.isupper() or not before[:-2].isalnum()
    is_apart = before[:-1] in _BEFORE and after in _AFTER
    return is_apart and name.isupper() and ("_" in name.strip("_") or not is_secret)


def substitute(text: str, scope: VariableScope, depth: int = 0) -> str:
    """Raises ValueError, without the text, which may be a password."""
    if depth > MAX_DEPTH:
        raise ValueError(f"variables are nested more than {MAX_DEPTH} deep")
    scope.budget.charge(scope.place, text.count("$") + (text.count("{") if "${" in text else 0))
    out = []
    at = 0
    while (dollar := text.find("$", at)) >= 0:
        out.append(text[at:dollar])
        at = dollar + 1
        if text.startswith("$", at):
            out.append("$")
            at += 1
        elif text.startswith("{", at):
            end = _closing(text, at)
            out.append(_expression(text[at + 1 : end], scope, depth, text[max(0, dollar - 1) : at + 1]))
            at = end + 1
        elif name := _NAME.match(text, at):
            out.append(
                scope.expand(name[0], text[max(0, dollar - 1) : at], text[name.end() : name.end() + 1])
            )
            at = name.end()
        else:
            out.append("$")
    return "".join(out) + text[at:]


def _closing(text: str, at: int) -> int:
    """The position of the brace that closes the one at ``at``."""
    open_ = 0
    last = 0
    for brace in _BRACE.finditer(text, at):
        open_ += 1 if brace[0] == "{" else -1
        if brace[0] == "}":
            last = brace.start()
        if not open_:
            break
    if not last:
        raise ValueError("a variable's closing brace is missing; write $$ for a dollar sign")
    return last


def _expression(text: str, scope: VariableScope, depth: int, before: str) -> str:
    name = _NAME.match(text)
    operator = _OPERATOR.match(text, name.end()) if name is not None else None
    if name is None or (operator is None and name.end() < len(text)):
        raise ValueError(
            "invalid variable: write ${NAME}, ${NAME:-default}, ${NAME:?message}, or $$ for a dollar sign"
        )
    if operator is None:
        return scope.expand(name[0], before)
    given = scope.variables.get(name[0])
    if given is None and scope.absent is not None:
        scope.absent(name[0], operator[0].startswith(":"))
    present = bool(given) if operator[0].startswith(":") else given is not None
    word = operator[0][-1]
    if word != "+" and present:
        return scope.expand(name[0], default=text[operator.end() :] if word == "-" else "")
    scope.record(name[0], has_effect=present)
    if word == "+" and not present:
        return ""
    rest = substitute(text[operator.end() :], scope, depth + 1)
    if word == "?" and not _may_quote(name[0], before, "", is_secret=scope.is_secret):
        raise ValueError("a required variable has no value; write $$ for a dollar sign")
    if word == "?":
        raise ValueError(f"variable {name[0]} needs a value{': ' if rest else ''}{rest}")
    return rest
