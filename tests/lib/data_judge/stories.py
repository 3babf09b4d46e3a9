"""Turns a seed into a site and its events. A story depends on nothing else, so a seed keeps its story."""

from __future__ import annotations

import random
from typing import NamedTuple

PATH = "/srv/files"
# What a deployment can add or remove: a service, and one of its mounts. Every site has the first.
MOUNTS = {
    "data": ("db", "data"),
    "wal": ("db", "wal"),
    "uploads": ("web", "uploads"),
    "worker": ("worker", "uploads"),
    "path": ("files", PATH),
}
CHANGES = {"deploy": 4, "drain": 2, "remove": 3, "move": 1, "restore": 2, "prune": 1}
OUTAGES = {"power_cut": 4, "shutdown": 2, "partition": 1, "blackout": 2, "two_lost": 2, "dead_engine": 2}
POOL_FAULTS = {"missing_pool": 1, "full_pool": 1, "older_pool": 2}
# With the events "shutdown" and "dead_engine", these are all rows of the product's table of conditions.
BLOCKING = ("StateDiskPressure", "EngineDiskPressure", "EngineFailing", "NetworkUnavailable", "AddressLost")
HARMLESS = ("VolumePoolPressure", "ProxyFailing", "ManagerFailed", "ManagerUnreachable", "DuplicateIdentity")
# How a host comes to lack the image of an event's service. A standby notices only a "release".
IMAGE_FAULTS = {"": 5, "release": 2, "pruned": 2, "pruned on the owner": 1}


class Event(NamedTuple):
    """Any event may follow any other, so that a story can be shortened."""

    verb: str
    mount: str = "data"  # that a deployment adds or removes; otherwise, whose host is meant
    role: str = "owner"  # of that host: "owner", "standby", or "previous" for that of the last event
    # Of a fault: it is "brief", is "repaired" once the site has recovered, or its host is "lost".
    # An "unattended" one ends after the time for a failover, and before the user has followed any advice.
    ending: str = "repaired"
    is_idle: bool = False  # the services have no replicas during a removal, or write nothing around a fault
    is_hasty: bool = False  # the next event comes before any further transfer, and before warnings are read
    condition: str = ""  # of the verb "impair"
    ends_tasks: bool = True  # likewise: the host's containers crash once it has the condition
    image: str = ""  # one of IMAGE_FAULTS, which lasts as long as the event's fault

    def __repr__(self) -> str:
        return _format_call(self)


class DataStory(NamedTuple):
    events: tuple[Event, ...]
    seed: int = 0
    mounts: tuple[str, ...] = ()  # of the first deployment, besides "data"
    failover: str = ""  # "auto", "manual", or "" for no standbys
    is_stack: bool = True
    is_recommended: bool = True
    has_backups: bool = False
    has_workers: bool = False  # two, on which the site begins

    @property
    def waits_for_data(self) -> bool:
        """Otherwise a task starts on an empty volume when its node is away, as in Docker Swarm."""
        return bool(self.is_recommended or self.failover or self.has_backups)

    def __repr__(self) -> str:
        return _format_call(self)


def _format_call(value: Event | DataStory) -> str:
    """Return the Python expression for a value, without the fields that have their default."""
    named = (f"{k}={getattr(value, k)!r}" for k, v in value._field_defaults.items() if getattr(value, k) != v)
    return f"{type(value).__name__}({', '.join([repr(value[0]), *named])})"


def _draw(rng: random.Random, weights: dict[str, int]) -> str:
    return rng.choices(list(weights), list(weights.values()))[0]


def _draw_event(rng: random.Random, verbs: dict[str, int], last: Event | None) -> Event:
    if last and last.verb == "drain" and rng.random() < 0.5:  # the usual reason for a drain
        return Event("remove", role="previous", is_hasty=rng.random() < 0.5)
    verb = _draw(rng, verbs)
    if verb == "deploy":
        return Event(verb, rng.choice(list(MOUNTS)[1:]), is_hasty=rng.random() < 0.5)
    mount = _draw(rng, {"data": 4, "uploads": 1, "path": 1})
    event = Event(verb, mount, _draw(rng, {"owner": 5, "standby": 1, "previous": 2}))
    if verb == "remove":
        return event._replace(is_idle=rng.random() < 0.3)
    if verb not in CHANGES:
        ending = _draw(rng, {"brief": 2, "repaired": 3, "unattended": 2, "lost": 2})
        event = event._replace(ending=ending, is_idle=rng.random() < 0.25)
    if verb == "impair":
        condition = rng.choice(2 * BLOCKING + HARMLESS)
        event = event._replace(condition=condition, ends_tasks=rng.random() < 0.75)
    if verb in ("shutdown", "power_cut", "dead_engine", "impair") and "impair" in verbs:
        event = event._replace(image=_draw(rng, IMAGE_FAULTS))
    return event._replace(is_hasty=rng.random() < 0.5)


def write_story(seed: int) -> DataStory:
    rng = random.Random(seed)
    failover = _draw(rng, {"auto": 5, "manual": 2, "": 3})
    verbs = (
        CHANGES
        | OUTAGES
        | (POOL_FAULTS | {"impair": 8, "shutdown": 7} if failover else {"drain": 6, "remove": 4})
    )
    events: list[Event] = []
    for _ in range(rng.randint(2, 4)):
        events.append(_draw_event(rng, verbs, events[-1] if events else None))
    return DataStory(
        tuple(events),
        seed,
        tuple(name for name in list(MOUNTS)[1:] if rng.random() < 0.25),
        failover,
        is_stack=rng.random() < 0.6,
        is_recommended=rng.random() < 0.5,
        has_backups=rng.random() < 0.35,
        has_workers=rng.random() < 0.2,
    )
