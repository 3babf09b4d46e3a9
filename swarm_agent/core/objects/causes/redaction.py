"""Removes the output of containers, and credentials, from error texts. Pure.

Findings leave the swarm in notifications. ``docker service ps`` and ``why`` include a task's output.
"""

from __future__ import annotations

import re

from swarm_agent.core.objects.causes.sentences import CHECK_FAILS
from swarm_agent.shared.hidden_values import hide_in_error

MAX_LENGTH = 1000
_BEFORE_OUTPUT = re.compile(
    rf"(?:{CHECK_FAILS}(?: \(exit code \d+\))?"
    r"|pre-start step: (?:non-zero exit \(-?\d+\)|not done within \S+ s)"
    r"|the dump command's error output"
    r"|command failed with exit code -?\d+)(?=: )"
)


def redact(text: str) -> str:
    """Everything after the start of a container's output is cut, so an error has to come last in ``text``."""
    if match := _BEFORE_OUTPUT.search(text):
        text = text[: match.end()]
    text = hide_in_error(text)
    return text if len(text) <= MAX_LENGTH else f"{text[:MAX_LENGTH]}..."
