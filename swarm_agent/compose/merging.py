"""How a later Compose file changes an earlier one."""

from __future__ import annotations

import json

from swarm_agent.compose.budget import ExpansionBudget
from swarm_agent.compose.nodes import YamlNode, charge_tree

_encode = json.JSONEncoder(sort_keys=True).encode


def merge(base: YamlNode, over: YamlNode, budget: ExpansionBudget) -> YamlNode:
    """Mappings are merged key by key, lists are continued, everything else is replaced. The tags ``!reset`` and ``!override`` say otherwise."""
    if over.tag == "!reset":
        return over
    if over.tag == "!override":
        return over
    if isinstance(base.value, dict) and isinstance(over.value, dict):
        if _is_another_driver(base, over):
            return over
        budget.charge_copy(over.place, len(base.value))
        out = dict(base.value)
        for key, value in over.value.items():
            out[key] = merge(out[key], value, budget) if key in out else value
        return over._replace(value=out)
    if isinstance(base.value, list) and isinstance(over.value, list):
        charge_tree(budget, base, over.place)
        known = {_encode(plain(node)) for node in base.value}
        added = (node for node in over.value if _encode(plain(node)) not in known)
        return over._replace(value=[*base.value, *added])
    if over.value is None and isinstance(base.value, dict | list):
        return base  # "networks:" with nothing below it
    return over


def without_reset(node: YamlNode) -> YamlNode:
    """Drop what ``!reset`` removed."""
    if isinstance(node.value, dict):
        kept = {key: without_reset(part) for key, part in node.value.items() if part.tag != "!reset"}
        return node._replace(value=kept)
    if isinstance(node.value, list):
        return node._replace(value=[without_reset(part) for part in node.value if part.tag != "!reset"])
    return node


def plain(node: YamlNode) -> object:
    """The value without the places."""
    if isinstance(node.value, dict):
        return {key: plain(part) for key, part in node.value.items()}
    if isinstance(node.value, list):
        return [plain(part) for part in node.value]
    return node.value


def _is_another_driver(base: YamlNode, over: YamlNode) -> bool:
    """Options of one log driver mean nothing to another."""
    drivers = [node.mapping.get("driver") for node in (base, over)]
    if drivers[0] is None or drivers[1] is None or "options" not in base.mapping:
        return False
    return drivers[0].value != drivers[1].value
