"""What the declaration of a service label consists of."""

from __future__ import annotations

import enum
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, NamedTuple


class LabelValue(NamedTuple):
    parse: Callable[[str], Any]  # raises ValueError
    text: str  # the allowed values or an example, in Markdown


class LabelRule(enum.Enum):
    """When a restricted stack may use a label. ``access.policy.label_rules`` applies it."""

    FREE = enum.auto()
    LISTED = enum.auto()  # it affects hosts or other stacks, so the policy must list it
    # The stack must own what the value names, or its policy must allow that.
    SERVICES = enum.auto()
    IMAGE = enum.auto()
    HOST_PATHS = enum.auto()
    BACKUP_TARGET = enum.auto()
    HOSTS = enum.auto()
    CONFIG = enum.auto()
    SECRET = enum.auto()


class LabelRefusal(NamedTuple):
    """The rule of a label that no restricted stack may use."""

    reason: str


class LabelSecrecy(enum.Enum):
    """Whether a label's value may contain a password, as a command can."""

    PUBLIC = enum.auto()
    SECRET = enum.auto()  # viewers, plans and diffs get ``***``, which its parser must accept


class LabelHeirs(enum.Flag):
    """The jobs that get a label from their service. ``inheritance`` applies it."""

    NOBODY = 0  # it describes the service's own tasks, traffic or volumes
    RUN = enum.auto()  # a one-off command
    STEP = enum.auto()  # a step of a Compose file's ``pre_start``


class LabelRollback(enum.Enum):
    """What a rollback does with a label. ``core.control.rollback_protections`` applies it."""

    RETURNS = enum.auto()
    WARNS = enum.auto()  # it returns with a warning, because it limits the containers
    STAYS_CLOSED = enum.auto()  # it returns only if that admits no further client
    STAYS_WITH_VOLUMES = enum.auto()  # it stays while the service writes to the same volumes


@dataclass(frozen=True)
class ServiceLabel:
    """Declares a service label. ``rule``, ``secrecy`` and ``heirs`` have no default on purpose."""

    field: str  # of ``Options``, or PART.FIELD for a record that several labels fill
    value: LabelValue
    rule: LabelRule | LabelRefusal
    secrecy: LabelSecrecy
    heirs: LabelHeirs
    effect: str  # for docs/reference/labels.md
    is_new: bool = False  # the previous release lacks it, so it is refused until the upgrade is complete
    rollback: LabelRollback = LabelRollback.RETURNS

    def __post_init__(self) -> None:
        if not (self.rule and self.secrecy and self.effect and self.value.text):
            raise ValueError(f"the label for {self.field} needs a rule, its secrecy and a description")


def one_of(*allowed: str) -> LabelValue:
    def parse(value: str) -> str:
        if value not in allowed:
            raise ValueError(f"{value!r} is not one of {', '.join(allowed)}")
        return value

    return LabelValue(parse, ", ".join(f"`{word}`" for word in allowed))
