"""The service labels that begin with ``swarm-agent.autoscale.``."""

from __future__ import annotations

import re
from typing import Any, NamedTuple

from swarm_agent.core.objects.errors import InvalidSpec

PREFIX = "swarm-agent.autoscale."
MAX_LABEL = f"{PREFIX}max"
MAX_REPLICAS = 10_000


class Autoscaling(NamedTuple):
    """A target of 0 is not set."""

    maximum: int
    minimum: int = 1
    cpu: int = 0  # percent of a task's reservation
    requests: float = 0.0  # per second and task
    mode: str = "scale"

    @property
    def is_advisory(self) -> bool:
        return self.mode == "advise"


def parse_count(value: str) -> int:
    if not re.fullmatch(r"[0-9]{1,5}", value.strip()) or not 1 <= int(value) <= MAX_REPLICAS:
        raise ValueError(f"{value!r} is not a number from 1 to {MAX_REPLICAS}")
    return int(value)


def parse_percentage(value: str) -> int:
    """The sign is required, because 2 could mean two cores. A task can use more than it reserves."""
    match = re.fullmatch(r"([0-9]{1,4}) ?%", value.strip())
    if match is None or not int(match[1]):
        raise ValueError(f"{value!r} is not a percentage of the task's CPU reservation, such as 70%")
    return int(match[1])


def parse_rate(value: str) -> float:
    match = re.fullmatch(r"([0-9]{1,7}(?:\.[0-9]{1,3})?)(?:/s)?", value.strip())
    if match is None or not float(match[1]):
        raise ValueError(f"{value!r} is not a number of requests per second for each task, such as 50")
    return float(match[1])


def build_autoscaling(given: dict[str, Any]) -> Autoscaling:
    """Combine the parsed labels. Raises InvalidSpec if they are incomplete or contradict each other."""
    if "maximum" not in given:
        raise reject("max", f"is required by the other {PREFIX}* labels")
    settings = Autoscaling(**given)
    if not settings.cpu and not settings.requests:
        raise reject("cpu", f"or {PREFIX}requests is required as the target")
    if settings.minimum > settings.maximum:
        raise reject("min", f"is {settings.minimum}, which is more than the maximum, {settings.maximum}")
    return settings


def reject(key: str, text: str) -> InvalidSpec:
    return InvalidSpec(f"label {PREFIX}{key} {text}", f"Labels['{PREFIX}{key}']")
