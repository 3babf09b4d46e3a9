"""Writes and reads the message of a paused update. Released managers stored it, so its words are fixed."""

from __future__ import annotations

from swarm_agent.objects.stored.records import UpdateStatus

NO_NODE = "no node takes task"  # begins the reason of an update that cannot be placed


def format_cause(reason: str) -> str:
    return f"because {reason}"


def format_pause(cause: str, *, is_rollback: bool) -> str:
    return f"{'rollback' if is_rollback else 'update'} paused {cause}"


def is_paused_without_node(status: UpdateStatus) -> bool:
    return status.message.startswith(format_pause(format_cause(NO_NODE), is_rollback=False))
