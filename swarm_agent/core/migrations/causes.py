"""Gives rows from below feature level 11 the codes for their sentences. Pure.

The words are repeated here instead of imported, because what a release has written never changes.
"""

from __future__ import annotations

import re

from msgspec.structs import replace

from swarm_agent.core.objects.causes.codes import Cause, UpdateCause
from swarm_agent.core.objects.stored.records import Attachment, Node, Reason, Service, Task
from swarm_agent.core.store import View

_TASK_MESSAGES = {
    "task rejected by constraint enforcer": Cause.CONSTRAINT,
    "the node cannot run tasks": Cause.NODE_FAULT,
    "the node lacks what the task needs": Cause.NODE_UNFIT,
}
_TASK_ERRORS = (
    (re.compile(r"the health check fails"), Cause.CHECK_FAILED),
    (re.compile(r"(?:task: non-zero exit \(\d+\): )?dockerexec: unhealthy container"), Cause.UNHEALTHY),
    (re.compile(r"task: non-zero exit \(\d+\): out of memory"), Cause.OUT_OF_MEMORY),
)
_UPDATE_STOP = re.compile(
    r"(?:rollback completed; )?(?:update paused|rollback paused|update rolled back) "
    r"(?:due to failure or early termination of task (?P<task>[^\s,]+).*"
    r"|because (?P<detail>.*?)(?:, and cannot be rolled back: .*)?)",
    re.DOTALL,
)
_UPDATE_DETAILS = (
    (re.compile(r"no node takes task ([^\s:]+)"), Cause.NO_NODE),
    (re.compile(r"task (\S+) is still waiting for port"), Cause.NOT_LISTENING),
    (re.compile(r"task (\S+) made no progress within"), Cause.NO_PROGRESS),
)


def convert_task(_view: View, task: Task, _now: int) -> Task:
    status = task.status
    message_code = status.message_code or _decode_message(status.message)
    err_code = status.err_code or (status.err and _decode_error(status.err))
    if (message_code, err_code) != (status.message_code, status.err_code):
        task = replace(task, status=replace(status, message_code=message_code, err_code=err_code))
    return replace(task, reasons=tuple(map(_convert_reason, task.reasons))) if task.reasons else task


def _decode_message(message: str) -> str:
    if message.startswith("waiting for port"):
        return Cause.NOT_LISTENING
    if "the pull makes no progress" in message:
        return Cause.PULL_STALLED
    return _TASK_MESSAGES.get(message, "")


def _decode_error(error: str) -> str:
    return next((code for pattern, code in _TASK_ERRORS if pattern.match(error)), "")


def _convert_reason(reason: Reason) -> Reason:
    if not reason.cause_code and "is held for an operation" in reason.text:
        reason = replace(reason, cause_code=Cause.VOLUME_HELD)
    if reason.code == "volume-moved" and not reason.volumes:
        reason = replace(reason, volumes=tuple(dict.fromkeys(re.findall(r'"([^"]+)"', reason.text))))
    return reason


def convert_update(_view: View, service: Service, _now: int) -> Service:
    status = service.update_status
    if status is None or status.stored_cause is not None:
        return service
    return replace(service, update_status=replace(status, stored_cause=decode_update(status.message)))


def decode_update(message: str) -> UpdateCause | None:
    if message == "paused on request":
        return UpdateCause(code=Cause.REQUESTED)
    if (stop := _UPDATE_STOP.fullmatch(message)) is None:
        return None
    if stop["task"]:
        return UpdateCause(code=Cause.TASK_ENDED, task_id=stop["task"])
    for pattern, code in _UPDATE_DETAILS:
        if found := pattern.match(stop["detail"]):
            return UpdateCause(code=code, task_id=found[1], detail=stop["detail"])
    return UpdateCause(code=Cause.DEPENDENCY, detail=stop["detail"])


def convert_node(_view: View, node: Node, _now: int) -> Node:
    if node.status.message_code or node.status.message != "heartbeat failure":
        return node
    return replace(node, status=replace(node.status, message_code=Cause.HEARTBEAT_FAILURE))


def convert_attachment(_view: View, attachment: Attachment, _now: int) -> Attachment:
    if attachment.refused_code:
        return attachment
    if attachment.refused.startswith("no free address"):
        return replace(attachment, refused_code=Cause.NO_FREE_ADDRESS)
    is_taken = attachment.refused.endswith("is already in use")
    return replace(attachment, refused_code=Cause.ADDRESS_IN_USE) if is_taken else attachment
