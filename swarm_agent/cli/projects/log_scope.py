"""Finds what ``swarmctl logs`` shows without a name, or with several: a stack's log, or a part of it."""

from __future__ import annotations

import argparse
from typing import NamedTuple

from swarm_agent.cli.client import Failed
from swarm_agent.cli.lookup import fetch_object
from swarm_agent.cli.projects.short_names import find_stack

_STACK_LABEL = "com.docker.stack.namespace"  # the module of the specs is slow to import


class LogScope(NamedTuple):
    """``stack`` is empty for a single service or task. Without ``service_ids``, every line is shown."""

    stack: str = ""
    service_ids: tuple[bytes, ...] = ()

    def includes(self, details: bytes) -> bool:
        return not self.service_ids or any(id_ in details for id_ in self.service_ids)


def choose_scope(path: str, arguments: argparse.Namespace) -> LogScope:
    """Raises Failed."""
    if "stack" in arguments:
        return LogScope(arguments.stack)
    if len(arguments.task) == 1:
        return LogScope()
    if not arguments.task:
        if stack := find_stack():
            return LogScope(stack)
        raise Failed("there is no project here: name a service, or run swarmctl stack logs STACK")
    services = [fetch_object(path, "service", name) for name in arguments.task]
    stack, *others = {(one["Spec"].get("Labels") or {}).get(_STACK_LABEL, "") for one in services}
    if others or not stack:
        raise Failed("several services must belong to one stack: run swarmctl logs for each of them")
    return LogScope(stack, tuple(one["ID"].encode() for one in services))
