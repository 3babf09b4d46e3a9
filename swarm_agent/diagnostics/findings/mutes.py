"""Findings of the doctor that people have muted: they know about them, and want to hear of them again only later, or if they get worse. Pure.

A mute covers all findings of one code about one service, node or other thing. It keeps the sum of their degrees, and holds while there is no more than that.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping
from typing import NamedTuple

from swarm_agent.core.objects.stored.mute_records import Mute
from swarm_agent.core.objects.stored.records import Cluster
from swarm_agent.status.findings import Finding

_OF_SWARM = frozenset(
    ("RELEASES_DIFFER",)
)  # names the odd node out, which is another one later in an upgrade


class Chosen(NamedTuple):
    """Findings or mutes of a code. ``node``, ``service``: by name; "" for all."""

    code: str
    node: str = ""
    service: str = ""

    def has(self, one: Finding | Mute) -> bool:
        return one.code == self.code and self.node in ("", one.node) and self.service in ("", one.service)

    def __str__(self) -> str:
        where = f" on node {self.node}" if self.node else ""
        return f"{self.code}{where}{f' of service {self.service}' if self.service else ''}"


def apart(
    found: Iterable[Finding], cluster: Cluster | None, now: int
) -> tuple[list[Finding], list[tuple[Finding, Mute]]]:
    """Those that count, and the muted ones. ``found``: all that there are, because they are added up. ``now``: nanoseconds since the epoch."""
    found = list(found)
    mutes, degrees = valid(cluster, now), _degrees(found)
    shown, muted = [], []
    for one in found:
        mute = mutes.get(_subject(one))
        if mute is not None and degrees[_subject(one)] <= mute.degree:
            muted.append((one, mute))
        else:
            shown.append(one)
    return shown, muted


def valid(cluster: Cluster | None, now: int) -> dict[str, Mute]:
    """The mutes whose time is not over, as in ``Cluster.mutes``."""
    mutes: Mapping[str, Mute] = cluster.mutes if cluster is not None else {}
    return {key: mute for key, mute in mutes.items() if now < mute.until}


def mutes_for(found: Iterable[Finding], chosen: Chosen, until: int, because: str) -> dict[str, Mute]:
    """New mutes for the chosen ones of all findings, as in ``Cluster.mutes``; {} if there are none."""
    found = list(found)
    degrees = _degrees(found)
    return {
        _subject(one): Mute(
            code=one.code,
            node=one.node,
            service=one.service,
            entry=one.entry,
            degree=degrees[_subject(one)],
            until=until,
            because=because,
        )
        for one in found
        if chosen.has(one)
    }


def _subject(one: Finding) -> str:
    """Without the entry if there is a service or node: entries name containers and rules, which are others the next time. Ports stay what they are."""
    node = one.node if one.code not in _OF_SWARM else ""
    entry = f" {one.entry}" if one.code in ("PORT_HELD", "PORT_CLOSED") else ""
    return f"{one.code} {f'service {one.service}{entry}' if one.service else node or one.entry}"


def _degrees(found: Iterable[Finding]) -> Counter[str]:
    degrees: Counter[str] = Counter()
    for one in found:
        degrees[_subject(one)] += one.degree
    return degrees
