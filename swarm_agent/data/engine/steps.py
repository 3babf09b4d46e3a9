"""The steps of operations on volumes: who runs each, whether tasks are stopped, and its timeout. Pure."""

from __future__ import annotations

from typing import Literal, NamedTuple

from swarm_agent.core.objects.spec.defaults import HOUR, MINUTE, SECOND
from swarm_agent.core.objects.stored.volume_records import VolumeOperation
from swarm_agent.core.system.backoff import compute_backoff

RETRY = 15 * SECOND  # after the first failure
MAX_DOUBLINGS = 3
TRANSFERS = ("copy", "sync")
SLOWEST_RATE = 5_000_000  # bytes per second


class StepRule(NamedTuple):
    executor: Literal["owner", "target", "leader"]
    hold: Literal["begins", "unchanged", "ends"]  # a hold keeps every task off the volume
    timeout: int
    installs: bool = False  # it replaces the executor's data, which cannot be undone if that is the owner
    renewable: bool = False  # progress postpones the deadline


RULES = {
    "check": StepRule("owner", "unchanged", 10 * MINUTE),
    "image": StepRule("target", "unchanged", HOUR),
    "snapshot": StepRule("owner", "unchanged", 3 * MINUTE),
    "copy": StepRule("target", "unchanged", 2 * HOUR, renewable=True),
    "fetch": StepRule("target", "unchanged", 72 * HOUR, renewable=True),
    "clone": StepRule("target", "unchanged", 2 * HOUR, renewable=True),
    "stop": StepRule("leader", "begins", 3 * MINUTE),
    "seal": StepRule("owner", "unchanged", 3 * MINUTE),
    "sync": StepRule("target", "unchanged", 3 * MINUTE),
    "activate": StepRule("target", "unchanged", 3 * MINUTE, installs=True),
    "adopt": StepRule("target", "unchanged", 3 * MINUTE, installs=True),
    "reattach": StepRule("target", "unchanged", 3 * MINUTE),
    "start": StepRule("leader", "ends", 10 * MINUTE),
    "return": StepRule("leader", "unchanged", 3 * MINUTE),
    "backup": StepRule("target", "unchanged", 3 * MINUTE),
    "repair": StepRule("target", "unchanged", HOUR, renewable=True),
    "verify": StepRule("target", "ends", HOUR, renewable=True),
    "forget": StepRule("target", "ends", 3 * MINUTE),
    "lookup": StepRule("owner", "unchanged", 30 * SECOND),
    "rekey": StepRule("owner", "unchanged", 3 * MINUTE),
    "prune": StepRule("target", "unchanged", HOUR),
}


_RETIRED = StepRule("leader", "unchanged", 0)  # no node gets it, and the controller ends its operation


def get_rule(operation: VolumeOperation) -> StepRule:
    return RULES.get(operation.steps[0], _RETIRED)


def find_retired(operation: VolumeOperation) -> str:
    """Return a remaining step that only an earlier release had, or ""."""
    return next((step for step in operation.steps if step not in RULES), "")


def compute_deadline(operation: VolumeOperation, now: int) -> int:
    """The deadline of a step that begins now. A node with a hung engine or disk still sends heartbeats.

    Comparing content shows no progress, so the final pass gets time by its size and by the first pass.
    """
    step, timeout = operation.steps[0], get_rule(operation).timeout
    if step == "sync":
        timeout += 3 * (now - operation.started_at) + operation.size * SECOND // SLOWEST_RATE
    elif step in ("check", "backup", "forget", "rekey") and operation.backup is not None:
        timeout += operation.backup.timeout
    return min(now + timeout, (1 << 63) - 1)


def compute_retry_delay(doublings: int, first: int) -> int:
    return compute_backoff(doublings, first, first << MAX_DOUBLINGS)
