"""Variables in the values of a Compose file: ``$NAME``, ``${NAME:-default}`` and their like."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from typing import NamedTuple

from swarm_agent.compose.budget import ExpansionBudget, count_bytes
from swarm_agent.compose.nodes import ComposeError, Place, YamlNode

_NAME = re.compile(r"[_a-zA-Z][_a-zA-Z0-9]*")
_OPERATOR = re.compile(r":?[-?+]")
_BRACE = re.compile(r"[{}]")
MAX_DEPTH = 16


class VariableScope(NamedTuple):
    """The variables of the value at ``place``."""

    variables: Mapping[str, str]
    unset: Callable[[str], None]
    budget: ExpansionBudget
    place: Place

    def expand(self, name: str) -> str:
        if name not in self.variables:
            self.unset(name)
        value = self.variables.get(name, "")
        self.budget.charge(self.place, 0, count_bytes(value))
        return value


def interpolate(
    node: YamlNode,
    variables: Mapping[str, str],
    unset: Callable[[YamlNode, str], None],
    budget: ExpansionBudget,
) -> YamlNode:
    """Replace the variables in all values, not in keys. ``unset``: called for each that has no value and no default; it becomes "".

    Raises:
        ComposeError: for a variable that is written wrongly, or is required and has no value.
    """
    # Aliases and merge keys share their nodes, so each text is expanded once. Its bytes count for every use.
    done: dict[int, tuple[YamlNode, int]] = {}

    def visit(node: YamlNode) -> YamlNode:
        value = node.value
        if isinstance(value, dict):
            return node._replace(value={key: visit(part) for key, part in value.items()})
        if isinstance(value, list):
            return node._replace(value=[visit(part) for part in value])
        if not isinstance(value, str) or "$" not in value:
            return node
        if id(node) in done:
            expanded, size = done[id(node)]
            budget.charge(node.place, 0, size)
            return expanded
        before = budget.bytes
        try:
            scope = VariableScope(variables, lambda name: unset(node, name), budget, node.place)
            expanded = node._replace(value=substitute(value, scope))
        except ValueError as err:
            raise ComposeError(node.place, str(err)) from err
        done[id(node)] = expanded, budget.bytes - before
        return expanded

    return visit(node)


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
            out.append(_expression(text[at + 1 : end], scope, depth))
            at = end + 1
        elif name := _NAME.match(text, at):
            out.append(scope.expand(name[0]))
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


def _expression(text: str, scope: VariableScope, depth: int) -> str:
    name = _NAME.match(text)
    operator = _OPERATOR.match(text, name.end()) if name is not None else None
    if name is None or (operator is None and name.end() < len(text)):
        raise ValueError(
            "invalid variable: write ${NAME}, ${NAME:-default}, ${NAME:?message}, or $$ for a dollar sign"
        )
    if operator is None:
        return scope.expand(name[0])
    given = scope.variables.get(name[0])
    present = bool(given) if operator[0].startswith(":") else given is not None
    word = operator[0][-1]
    if word != "+" and present:
        return scope.expand(name[0])
    if word == "+" and not present:
        return ""
    rest = substitute(text[operator.end() :], scope, depth + 1)
    if word == "?":
        raise ValueError(f"variable {name[0]} needs a value{': ' if rest else ''}{rest}")
    return rest
