"""Renders ``docs/reference/codes.md``: findings, node conditions and a migration's blockers."""

from __future__ import annotations

import posixpath

from devtools.daemon_reference import GENERATED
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
    tables = (_FINDINGS, *findings, _CONDITIONS, *map(_render_condition, TYPES), _BLOCKERS, *blockers)
    return "\n".join(("# Codes\n", GENERATED, *tables, ""))
