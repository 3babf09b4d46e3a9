"""The API paths of a stack."""

from __future__ import annotations

from urllib.parse import quote


def to_stack_path(name: str, verb: str = "") -> str:
    return f"/swarm-agent/stacks/{quote(name, safe='')}{verb and '/'}{verb}"
