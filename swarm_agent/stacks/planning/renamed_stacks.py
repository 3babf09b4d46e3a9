"""Warns if a new stack looks like another one under a new name, because it starts with empty volumes. Pure.

Another stack matches if its services of the same names have used volumes of the same names, apart from the
prefix. One that still runs is taken for the original of a deliberate copy, without a warning, if:

1. It has other services or images, or other routes or ports.
2. The new name has a word such as ``staging``, or several running stacks match.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence

from swarm_agent.core.objects.labels.http_routes import list_claims
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.specs import STACK_LABEL, ServiceSpec, StackSpec
from swarm_agent.core.objects.volumes import list_mounts
from swarm_agent.core.objects.wording import join_names
from swarm_agent.core.store import View

_COPY = re.compile(r"(^|[-_])(stag(e|ing)|test(ing)?|dev|qa|uat|demo|preview|review|pr|copy)([-_0-9]|$)")
_DIGEST = re.compile(r"-[0-9a-f]{6,8}(?=$|[._])")  # it depends on the stack's name
_KEPT = re.compile(r"_[A-Za-z0-9-]*-[0-9a-f]{6}_[0-9]+")  # after the name of the service
_MAX_STACKS = 3


def list_warnings(view: View, name: str, stack: StackSpec) -> list[str]:
    """``view``: what the client may read, so that the warning reveals nothing else."""
    running: defaultdict[str, list[ServiceSpec]] = defaultdict(list)
    for service in view.services.all():
        if service.one_off is None:
            running[service.spec.labels.get(STACK_LABEL, "")].append(service.spec)
    if name in running:
        return []
    existing = {volume for node in view.nodes.all() for volume in node.description.volumes}
    found = _find_volumes(view, _strip_names(name, stack.services), existing)
    sources = (mount.source or "" for spec in stack.services for mount in list_mounts(spec.task_template))
    if name in found or any(one in existing and one.startswith(f"{name}_") for one in sources):
        return []  # it has data of its own
    alike = [old for old in found if old in running and _is_alike(name, stack.services, old, running[old])]
    is_copy = len(alike) > 1 or _COPY.search(name.lower())
    former = [*(() if is_copy else alike), *sorted(found.keys() - running.keys())]
    return [_describe(name, old, sorted(found[old])) for old in former[:_MAX_STACKS]]


def _strip_names(stack: str, services: Iterable[ServiceSpec]) -> dict[str, ServiceSpec]:
    return {(spec.name or "").removeprefix(f"{stack}_"): spec for spec in services}


def _find_volumes(view: View, services: Mapping[str, ServiceSpec], existing: set[str]) -> dict[str, set[str]]:
    """Return, by stack, the existing volumes that these services would use under its name."""
    found: defaultdict[str, set[str]] = defaultdict(set)
    for claim in view.volume_claims.all():
        for stack, key in _split_name(claim.service) if claim.volume in existing else ():
            spec = services.get(key)
            if (
                spec
                and claim.volume.startswith(f"{stack}_")
                and _has_counterpart(spec, key, stack, claim.volume)
            ):
                found[stack].add(claim.volume)
    return found


def _split_name(service: str) -> Iterator[tuple[str, str]]:
    """Yield each possible stack and service, because both names may have underscores."""
    return ((service[: match.start()], service[match.end() :]) for match in re.finditer("_", service))


def _has_counterpart(spec: ServiceSpec, key: str, stack: str, volume: str) -> bool:
    sources = [mount.source or "" for mount in list_mounts(spec.task_template)]
    prefix, wanted = (spec.name or "").removesuffix(key), _normalize(volume.removeprefix(f"{stack}_"))
    if any(one.startswith(prefix) and _normalize(one.removeprefix(prefix)) == wanted for one in sources):
        return True
    # The leader adds the volumes of an image later. The files can mount such a volume by its name.
    return volume not in sources and bool(_KEPT.fullmatch(volume.removeprefix(f"{stack}_{key}")))


def _normalize(volume: str) -> str:
    return re.sub(r"\{\{.*?\}\}|[0-9]+$", "", _DIGEST.sub("", volume))


def _is_alike(name: str, new: Sequence[ServiceSpec], old: str, running: Sequence[ServiceSpec]) -> bool:
    before, after = _list_endpoints(running), _list_endpoints(new)
    is_moved = not (before or after) or bool(before & after)
    return is_moved and _list_images(name, new) == _list_images(old, running)


def _list_endpoints(services: Iterable[ServiceSpec]) -> set[object]:
    found: set[object] = set()
    for spec in services:
        found.update(list_claims(spec.labels))
        found.update(port.published_port for port in (spec.endpoint_spec and spec.endpoint_spec.ports) or ())
    return found - {None, 0}


def _list_images(stack: str, services: Iterable[ServiceSpec]) -> dict[str, str]:
    """Return only the last word of each repository, because a built image is named after its stack."""
    return {
        key: re.split("[:@]", (defaults.container(spec.task_template).image or "").rpartition("/")[2])[0]
        for key, spec in _strip_names(stack, services).items()
    }


def _describe(name: str, old: str, volumes: Sequence[str]) -> str:
    return (
        f"stack {name} is new and starts with empty volumes. If it is stack {old} under a new name, its "
        f"data is still in {join_names(volumes)}. To use that data, deploy under the name {old}. First "
        f"remove stack {name} if it is deployed, which deletes no volume"
    )
