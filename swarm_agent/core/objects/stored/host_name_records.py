"""The host name under which a slot has written its data. ``data.host_names`` has the rules."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Final

from swarm_agent.core.objects.base import Record

HOST_NAME: Final = re.compile(r"[0-9a-f]{12}")
"""The form of every name that a slot keeps: that of a container's short id."""
_WRITER: Final = re.compile(r"([\w.-]{1,255}\.[0-9]{1,9})?", re.ASCII)
_MAX_WRITERS: Final = 256


class SlotHostName(Record, frozen=True, kw_only=True, tag="slothostname"):
    """``id`` is ``<service>/<slot or node>/<data>``, so it outlives its service."""

    data: str  # the name of a volume, or the source of a bind mount
    service: str
    slot: int = 0
    node: str = ""  # of a global service: the node's host name, which stays when it joins again
    name: str
    image: str = ""  # the repository of the service's image; "": unknown
    since: int = 0  # tasks created up to this time are accounted for
    former: tuple[tuple[int, str], ...] = ()  # earlier names with the time of their end, oldest first


def limit_host_names(names: Mapping[str, str]) -> dict[str, str]:
    """Return the valid entries of a backup's names. Their keys are ``SERVICE.SLOT``, or "" if unknown."""
    valid = (item for item in names.items() if _WRITER.fullmatch(item[0]) and HOST_NAME.fullmatch(item[1]))
    return dict(sorted(valid)[:_MAX_WRITERS])
