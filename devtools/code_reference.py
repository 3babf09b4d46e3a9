"""Renders ``docs/reference/codes.md``: findings, node conditions, reasons and a migration's blockers."""

from __future__ import annotations

import posixpath

from devtools.daemon_reference import GENERATED
from swarm_agent.core.control.slot_states import StateReason
from swarm_agent.core.objects.causes.manual_sections import SECTIONS
from swarm_agent.core.objects.stored.conditions import TYPES
from swarm_agent.diagnostics.manual import describe_remedy
from swarm_agent.status.findings import CODES
from swarm_agent.takeover.blockers import REMEDIES

_FINDINGS = """\
## Findings

`swarmctl doctor`, `why`, `top` and the dashboard show findings with their cause and fix. Those of severity
critical and warning are also sent as notifications. Codes that end in `_CHANGED` report outside changes that
the agent has repaired within the last hour. A link leads to further steps. `swarmctl help CODE` prints both.

| Code | Usual severity | Meaning | Consequence | To do |
|---|---|---|---|---|"""
_CONDITIONS = """
## Node conditions

Each [condition](../monitoring.md#node-conditions) causes a finding, whose row above has the remedy.

| Type | Finding | Meaning | The node takes no new tasks | Its volumes fail over |
|---|---|---|---|---|"""
_REASONS = """
## Reasons

In JSON, these explain the state of a task, a service or a change.

| Reason | Meaning |
|---|---|"""
_MEANINGS = {
    StateReason.RUNNING: "The tasks work",
    StateReason.COMPLETED: "The tasks have finished",
    StateReason.IDLE: "It has 0 replicas, or waits out a long restart delay after a success",
    StateReason.STOPPED: "It was stopped on request",
    StateReason.STARTING: "A task is pulled or started",
    StateReason.STOPPING: "A task waits for its predecessor to stop",
    StateReason.NOT_LISTENING: "A task waits until its route's port is open and responds",
    StateReason.DEPENDENCY: "It waits for another service",
    StateReason.DEPENDENCY_FAILED: "It waits for a job that has failed",
    StateReason.VOLUME_HELD: "It waits for an operation on its volume",
    StateReason.VOLUME_DECISION: "It waits for your decision about its volume",
    StateReason.NO_TASK: "No task exists yet",
    StateReason.NO_NODE: "No node accepts the task",
    StateReason.NODE_LOST: "Its node is down",
    StateReason.NODE_IMPAIRED: "Its node has a condition",
    StateReason.PULL_STALLED: "Its pull makes no progress",
    StateReason.TASK_FAILED: "A task has failed once",
    StateReason.CRASH_LOOP: "Its tasks have failed repeatedly",
    StateReason.GIVEN_UP: "The restart policy allows no further attempt",
    StateReason.UPDATING: "An update is in progress",
    StateReason.PAUSED: "An update was paused on request",
    StateReason.UPDATE_FAILED: "An update was stopped by failures",
    StateReason.ROLLING_BACK: "A rollback is in progress",
    StateReason.ROLLED_BACK: "A rollback has completed",
    StateReason.NOT_APPLIED: "No task has the change yet",
    StateReason.SUPERSEDED: "Another change has replaced it",
}
_BLOCKERS = """
## Blockers of a migration

[The guide](../migrating.md#blockers) explains how to accept a blocker.

| Code | Remedy |
|---|---|"""


def _render_finding(name: str) -> str:
    code = CODES[name]
    meaning = code.summary
    if name in SECTIONS:
        meaning = f"[{meaning}]({posixpath.relpath(SECTIONS[name], 'docs/reference')})"
    remedy = describe_remedy(name) or "follow the link"
    return f"| `{name}` | {code.severity} | {meaning} | {code.means} | {remedy} |"


def _render_condition(name: str) -> str:
    effect = TYPES[name]
    effects = " | ".join("yes" if one else "no" for one in (effect.blocks_tasks, effect.breaks_owner))
    return f"| `{name}` | `{effect.code}` | {CODES[effect.code].summary} | {effects} |"


def render_codes() -> str:
    findings = map(_render_finding, CODES)
    blockers = (f"| `{name}` | {remedy[0].upper()}{remedy[1:]} |" for name, remedy in REMEDIES.items())
    conditions = map(_render_condition, TYPES)
    reasons = (f"| `{reason}` | {_MEANINGS[reason]} |" for reason in StateReason)
    tables = (_FINDINGS, *findings, _CONDITIONS, *conditions, _REASONS, *reasons, _BLOCKERS, *blockers)
    return "\n".join(("# Codes\n", GENERATED, *tables, ""))
