"""Renders ``docs/reference/codes.md``: the codes of findings, and of a migration's blockers."""

from __future__ import annotations

import posixpath

from devtools.daemon_reference import GENERATED
from swarm_agent.core.objects.causes.manual_sections import get_section
from swarm_agent.status.findings import CODES
from swarm_agent.takeover.blockers import REMEDIES

_FINDINGS = """\
## Findings

`swarmctl doctor`, `why`, `top` and the dashboard show findings with their cause and fix. Those of severity
critical and warning are also sent as notifications. Codes that end in `_CHANGED` report outside changes that
the agent has repaired within the last hour. Each meaning links to its section of the manual.

| Code | Usual severity | Meaning |
|---|---|---|"""
_BLOCKERS = """
## Blockers of a migration

[The guide](../migrating.md#blockers) explains how to accept a blocker.

| Code | Remedy |
|---|---|"""


def _link_section(code: str) -> str:
    return posixpath.relpath(get_section(code), "docs/reference")


def render_codes() -> str:
    findings = (
        f"| `{name}` | {code.severity} | [{code.summary}]({_link_section(name)}) |"
        for name, code in CODES.items()
    )
    blockers = (f"| `{name}` | {remedy[0].upper()}{remedy[1:]} |" for name, remedy in REMEDIES.items())
    return "\n".join(("# Codes\n", GENERATED, _FINDINGS, *findings, _BLOCKERS, *blockers, ""))
