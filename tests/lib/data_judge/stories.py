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

FIRST_WITH_CLIENTS = 200_000  # earlier seeds have only the first value of each of these three
STORAGES = ("named", "image", "anonymous", "undeclared", "directory")
SERVERS = ("", "postgres", "redis")
STACK_CLIENTS, SERVICE_CLIENTS = (
    ("swarmctl", "swarm_stack", "docker stack"),
    ("docker service", "swarm_service"),
)
ROUTINE = {"kill": 4, "update": 4, "redeploy": 3, "scale": 8, "duplicate": 2}


class Event(NamedTuple):
    """Any event may follow any other, so that a story can be shortened."""

    verb: str
    mount: str = "data"  # that a deployment adds or removes; otherwise, whose host is meant
    role: str = "owner"  # of that host: "owner", "standby", or "previous" for that of the last event
    # Of a fault: it is "brief", is "repaired" once the site has recovered, or its host is "lost".
    # An "unattended" one ends after the time for a failover, and before the user has followed any advice.
    # During an "advised" fault or drain, the user follows the advice even if it gives up the data.
    ending: str = "repaired"
    is_idle: bool = False  # the services have no replicas during a removal, or write nothing around a fault
    is_hasty: bool = False  # the next event comes before any further transfer, and before warnings are read
    condition: str = ""  # of the verb "impair"
    ends_tasks: bool = True  # likewise: the host's containers crash once it has the condition
    image: str = ""  # one of IMAGE_FAULTS, which lasts as long as the event's fault
    replicas: int = 0  # of the verb "scale", which then returns to one
    meanwhile: str = ""  # likewise: a "kill", or a "power_cut" or "drain" that lasts beyond the return

    def __repr__(self) -> str:
        return _format_call(self)


class DataStory(NamedTuple):
    events: tuple[Event, ...]
    seed: int = 0
    mounts: tuple[str, ...] = ()  # of the first deployment, besides "data"
    failover: str = ""  # "auto", "manual", or "" for no standbys
    client: str = "swarmctl"
    is_recommended: bool = True  # the Compose file of our own clients has ``x-swarm-defaults``
    has_backups: bool = False
    has_workers: bool = False  # two, on which the site begins
    # Where the service db keeps "data": in a "named" or "anonymous" volume, in its "image"'s VOLUME, in an
    # "undeclared" directory of its container, or in a "directory" that every host has.
    storage: str = "named"
    server: str = ""  # its image, if that is a database that the swarm recognizes
    order: str = ""  # of its updates

    @property
    def is_stack(self) -> bool:
        return self.client in STACK_CLIENTS

    @property
    def has_labels(self) -> bool:
        return bool(self.failover or self.has_backups)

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
    if verb == "scale":
        meanwhile = _draw(rng, {"": 3, "kill": 1, "power_cut": 2, "drain": 1})
        return Event(verb, replicas=rng.choice((0, 2)), meanwhile=meanwhile, is_hasty=rng.random() < 0.5)
    if verb in ROUTINE:
        return Event(verb, is_hasty=rng.random() < 0.5)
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


def _draw_events(rng: random.Random, failover: str, more: dict[str, int]) -> tuple[Event, ...]:
    own = POOL_FAULTS | {"impair": 8, "shutdown": 7} if failover else {"drain": 6, "remove": 4}
    events: list[Event] = []
    for _ in range(rng.randint(2, 4)):
        events.append(_draw_event(rng, CHANGES | OUTAGES | own | more, events[-1] if events else None))
    return tuple(events)


def _draw_site(rng: random.Random, seed: int, failover: str, more: dict[str, int]) -> DataStory:
    return DataStory(
        _draw_events(rng, failover, more),
        seed,
        tuple(name for name in list(MOUNTS)[1:] if rng.random() < 0.25),
        failover,
        client="swarmctl" if rng.random() < 0.6 else "docker service",
        is_recommended=rng.random() < 0.5,
        has_backups=rng.random() < 0.35,
        has_workers=rng.random() < 0.2,
    )


def _draw_impatience(rng: random.Random, event: Event) -> Event:
    can_wait = event.verb in ("drain", "power_cut", "shutdown")
    return event._replace(ending="advised") if can_wait and rng.random() < 0.35 else event


def write_story(seed: int) -> DataStory:
    rng = random.Random(seed)
    failover = _draw(rng, {"auto": 5, "manual": 2, "": 3})
    if seed < FIRST_WITH_CLIENTS:
        return _draw_site(rng, seed, failover, {})
    more = ROUTINE | {"stopped_agent": 3}
    if rng.random() < 0.7:
        story = _draw_site(rng, seed, "", more | {"restore": 0, "power_cut": 6})
        events = tuple(_draw_impatience(rng, event) for event in story.events)
        story = story._replace(events=events, is_recommended=False, has_backups=False)
    else:
        story = _draw_site(rng, seed, failover, more)
    storage = rng.choice(STORAGES[:-1] if story.has_labels else STORAGES)
    servers = {"undeclared": ("redis",), "image": ("", "postgres")}.get(storage, SERVERS)
    return story._replace(
        client=rng.choice(STACK_CLIENTS + SERVICE_CLIENTS),
        storage=storage,
        server=(server := rng.choice(servers)),
        order="start-first" if server and not story.has_labels and rng.random() < 0.3 else "",
    )
