"""The keys under which services are found by the name of a volume. Pure.

A name that is a template is indexed by its pattern, so that a lookup does not expand every such service.
"""

from __future__ import annotations

import re

from swarm_agent.core.objects.kept_volumes import complete_spec
from swarm_agent.core.objects.labels.volume_options import GROUP_LABEL, PREFIX, STANDBYS_LABEL
from swarm_agent.core.objects.spec.specs import STACK_LABEL
from swarm_agent.core.objects.stored.records import Service
from swarm_agent.core.objects.volumes import TEMPLATED, list_mounts, list_volume_keys

_SERVICE_NAME = re.compile(r"\{\{ *\.Service\.Name *\}\}")
_SLOT = re.compile(r"(?<![0-9])\{\{ *\.Task\.Slot *\}\}(?![0-9])")
_NUMBER = re.compile(r"[0-9]+")
_NEVER_RESOLVED = (".Node", ".Task.ID", ".Task.Name")
MOVING = "*"  # the group key of every service with labels for moves or standbys
_MOVING_LABELS = (GROUP_LABEL, STANDBYS_LABEL, f"{PREFIX}on-drain")


def make_group_key(service: Service) -> str:
    """Return the key of the services with the same stack and ``standby-group``; "" without that label."""
    labels = service.spec.labels
    return f"{labels.get(STACK_LABEL, '')}/{labels[GROUP_LABEL]}" if GROUP_LABEL in labels else ""


def list_group_keys(service: Service) -> set[str]:
    is_moving = any(label in service.spec.labels for label in _MOVING_LABELS)
    return {MOVING, make_group_key(service)} - {""} if is_moving else set()


def list_index_keys(service: Service) -> set[str]:
    """Return the names of a service's volumes, and the patterns of those that are templates."""
    sources = (mount.source or "" for mount in list_mounts(complete_spec(service).task_template))
    names = set(sources)
    templates = (s for s in names if TEMPLATED in s and not any(field in s for field in _NEVER_RESOLVED))
    patterns = {_derive_pattern(template, service.spec.name or "") for template in templates}
    return (
        list_volume_keys(service) - {TEMPLATED} | {name for name in names if TEMPLATED not in name} | patterns
    )


def _derive_pattern(template: str, service: str) -> str:
    """A template with other actions than the service's name and one slot may expand to any name."""
    name = _SLOT.sub("/", _SERVICE_NAME.sub(lambda _: service, template), count=1)
    return TEMPLATED if TEMPLATED in name else TEMPLATED + name


def list_lookup_keys(name: str) -> dict[str, int | None]:
    """Return the keys of the services that may mount a volume, each with the slot that does; None for all."""
    numbers = _NUMBER.finditer(name)
    slots = {f"{TEMPLATED}{name[: n.start()]}/{name[n.end() :]}": int(n[0][:20]) for n in numbers}
    return {name: None, TEMPLATED: None, TEMPLATED + name: None, **slots}
