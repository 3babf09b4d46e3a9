"""Names the volumes that no service mounts any more, for a change and for the doctor. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from swarm_agent.core.control.changes import AcceptedRemoval, AcceptedService
from swarm_agent.core.control.left_data import judge
from swarm_agent.core.objects.labels.options import options
from swarm_agent.core.objects.stored.records import Node
from swarm_agent.core.objects.units import format_bytes
from swarm_agent.core.objects.wording import join_names
from swarm_agent.core.store import View
from swarm_agent.data.map import unmounted
from swarm_agent.status.findings import Finding, finding

MAX_IN_WARNING = 20
MAX_IN_FINDING = 5


def list_removal_warnings(view: View, removal: AcceptedRemoval) -> list[str]:
    """Return one warning about all volumes that a removal leaves. ``view``: the state after it."""
    services = [one for one in removal.services if one.one_off is None]
    return _list_warnings(unmounted.list_left(removal.before, view, services) if services else {})


def list_update_warnings(view: View, accepted: AcceptedService) -> list[str]:
    """Return one warning about the volumes whose mounts an update deletes, unless it is held or confirmed."""
    service = accepted.service
    wanted = options(service.spec.labels)
    if wanted.volume_affinity in ("prefer", "ignore"):  # its data is a cache
        return []
    confirmed = wanted.leave_data
    left = {name: on for name, on in unmounted.list_dropped(view, service).items() if name not in confirmed}
    return _list_warnings(left) if left and not judge.describe_hold(view, service) else []


def _list_warnings(left: unmounted.Unmounted) -> list[str]:
    if not left:
        return []
    named = join_names([_describe(name, nodes) for name, nodes in left.items()], MAX_IN_WARNING)
    subject, pronoun = (f"volumes {named} stay", "them") if len(left) > 1 else (f"volume {named} stays", "it")
    warning = (
        f"{subject}, although no service mounts {pronoun} any more. To use that data again, mount a volume "
        "by its name. To delete it, use swarmctl volume rm"
    )
    return [warning]


def find_unmounted(volumes: unmounted.Unmounted, sizes: Mapping[str, Mapping[str, int]]) -> Iterator[Finding]:
    """Yield one finding, which names the largest volumes. ``sizes``: bytes by node id and volume."""
    if not volumes:
        return
    measured = {name: [sizes.get(n.id, {}).get(name) for n in nodes] for name, nodes in volumes.items()}
    largest = sorted(volumes, key=lambda name: -sum(filter(None, measured[name])))
    texts = [f"{_describe(name, volumes[name])} ({_format_sum(measured[name])})" for name in largest]
    what = f"no service mounts volume {texts[0]} any more"
    if texts[1:]:
        total = _format_sum([size for own in measured.values() for size in own])
        what = (
            f"no service mounts {len(texts)} volumes any more ({total}): {join_names(texts, MAX_IN_FINDING)}"
        )
    yield finding("VOLUMES_UNMOUNTED", "", "volumes", what)


def _describe(name: str, nodes: Sequence[Node]) -> str:
    return f"{name} on {f'{len(nodes)} nodes' if nodes[1:] else nodes[0].description.hostname}"


def _format_sum(sizes: Sequence[int | None]) -> str:
    known = [size for size in sizes if size is not None]
    if not known:
        return "size unknown"
    return f"{'at least ' * (len(known) < len(sizes))}{format_bytes(sum(known))}"
