"""Recognizes services that are members of one cluster, such as etcd's, whose data belongs on different nodes.

Two services are peers if their images have the same repository, they write to different volumes or host
paths at the same path, and neither mounts a volume that the other writes to.
"""

from __future__ import annotations

import posixpath
from collections import defaultdict
from collections.abc import Iterable
from itertools import combinations

from swarm_agent.objects.images import complete_image, parse_image
from swarm_agent.objects.spec import defaults
from swarm_agent.objects.spec.specs import Mount, ServiceSpec


def find_peers(specs: Iterable[ServiceSpec]) -> dict[str, set[str]]:
    """Return the names of each service's peers, by its name. A service without any is left out."""
    alike: defaultdict[tuple[str, str], list[tuple[ServiceSpec, Mount]]] = defaultdict(list)
    for spec in (one for one in specs if not defaults.is_job(one)):
        for mount in _list_named(spec):
            if not mount.read_only:
                alike[_get_repository(spec), posixpath.normpath(mount.target or "/")].append((spec, mount))
    peers: defaultdict[str, set[str]] = defaultdict(set)
    for found in alike.values():
        for (first, mount), (second, other) in combinations(found, 2):
            if mount.source != other.source and not (_feeds(first, second) or _feeds(second, first)):
                peers[first.name or ""].add(second.name or "")
                peers[second.name or ""].add(first.name or "")
    return dict(peers)


def _get_repository(spec: ServiceSpec) -> str:
    image = defaults.container(spec.task_template).image or ""
    parsed = parse_image(complete_image(image))
    return parsed.name if parsed else image


def _list_named(spec: ServiceSpec) -> list[Mount]:
    return [mount for mount in defaults.container(spec.task_template).mounts or () if mount.source]


def _feeds(writer: ServiceSpec, user: ServiceSpec) -> bool:
    written = {one.source for one in _list_named(writer) if one.type == "volume" and not one.read_only}
    return any(mount.source in written for mount in _list_named(user))
