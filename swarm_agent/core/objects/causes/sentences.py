"""The sentences that are written beside cause codes.

Users' scripts have only these words, so they must not change.
Code only writes them: decisions read the codes.
"""

from __future__ import annotations

from swarm_agent.core.objects.causes.codes import Cause, UpdateCause

# a task's status message, or a part of it
ENFORCED = "task rejected by constraint enforcer"
NODE_FAULT = "the node cannot run tasks"
UNFIT = "the node lacks what the task needs"
NOT_LISTENING = "waiting for port"
PULL_STALLED = "the pull makes no progress"
BLAME_MESSAGES: dict[str, str] = {Cause.NODE_FAULT: NODE_FAULT, Cause.NODE_UNFIT: UNFIT}

CHECK_FAILS = "the health check fails"  # begins a task's error
VOLUME_HELD = "is held for an operation"  # in the reason of a waiting task
HEARTBEAT_FAILURE = "heartbeat failure"  # a node's status message

PAUSED_ON_REQUEST = "paused on request"  # an update's message
NO_NODE = "no node takes task"  # begins the detail of an update's cause


def format_update_stop(action: str, cause: UpdateCause, note: str = "") -> str:
    """Return an update's message. ``action``: update paused, rollback paused or update rolled back."""
    if cause.code == Cause.TASK_ENDED:  # Docker's words
        return f"{action} due to failure or early termination of task {cause.task_id}{note}"
    return f"{action} because {cause.detail}{note}"
