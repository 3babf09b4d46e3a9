"""What the autoscaler stores in a service."""

from __future__ import annotations

import msgspec


class ScalingDecision(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False):
    at: int
    before: int
    after: int
    reason: str  # with the figures
    advisory: bool = False  # the count was not changed

    @property
    def text(self) -> str:
        if self.advisory:
            return f"advised {self.after} replicas while there were {self.before}: {self.reason}"
        return f"scaled from {self.before} to {self.after}: {self.reason}"


class ScalingStatus(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False):
    """A write that changes this keeps ``spec_version``, so it puts no client's update out of sequence."""

    decisions: tuple[ScalingDecision, ...] = ()  # the latest, oldest first
    limited: str = ""  # why the service has had fewer tasks than its load needs for a while
