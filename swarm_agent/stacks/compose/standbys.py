"""Reads ``x-swarm-standbys``. The leader turns it into labels, once it knows the volumes of the images."""

from __future__ import annotations

from collections.abc import Mapping

from msgspec.structs import replace

from swarm_agent.core.objects.labels.volume_options import FAILOVER_LABEL, GROUP_LABEL, MAX_STANDBYS, PREFIX
from swarm_agent.core.objects.spec.specs import ServiceSpec, StackStandbys
from swarm_agent.stacks.compose.backups import resolve_entry
from swarm_agent.stacks.compose.fields import ComposeFields
from swarm_agent.stacks.compose.names import StackNames

KEY = "x-swarm-standbys"
_SETTINGS = (f"{PREFIX}replication-interval", FAILOVER_LABEL)


def read_standbys(project: ComposeFields, names: StackNames) -> StackStandbys | None:
    """Return the stack's settings; None without standbys. Relative paths stay until mounts are decided."""
    given = project.fields(KEY) if project.is_mapping(KEY) else None
    if given is None:
        count = _read_count(project, KEY, 0)
        return StackStandbys(count=count) if count else None
    count, excluded = _read_count(given, "count", 1), []
    section = given.fields("volumes") or given.nothing("volumes")
    for key in section.others():
        name = resolve_entry(section, key, names)
        if section.truth(key) is False:
            excluded.append(name)
        elif name.startswith("/"):
            section.error(key, "a host path cannot have a standby: use a named volume")
    given.finish()
    return StackStandbys(count=count, excluded=tuple(excluded)) if count else None


def _read_count(given: ComposeFields, key: str, default: int) -> int:
    text = given.text(key)
    if text is None:
        return default
    if text not in map(str, range(MAX_STANDBYS + 1)):
        given.error(key, f"{text!r} is not a number of standbys: write 1 to {MAX_STANDBYS}, or 0 for none")
        return 0
    return int(text)


def complete_labels(
    specs: Mapping[str, ServiceSpec], stack: str, standbys: StackStandbys | None
) -> dict[str, ServiceSpec]:
    """Give the group to services with labels that would be invalid without standbys."""

    def complete(spec: ServiceSpec) -> ServiceSpec:
        has_settings = any(label.startswith(_SETTINGS) for label in spec.labels)
        needs_pool = spec.labels.get(f"{PREFIX}backup.consistency") == "snapshot"
        if standbys is None or not (has_settings or needs_pool):
            return spec
        return replace(spec, labels={GROUP_LABEL: stack, **spec.labels})

    return {key: complete(spec) for key, spec in specs.items()}
