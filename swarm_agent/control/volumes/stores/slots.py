"""Finds the slots of services that may mount a volume. Pure."""

from __future__ import annotations

from swarm_agent.control.tasks import live
from swarm_agent.objects.stored.records import Service
from swarm_agent.store import View, slot_index_key
from swarm_agent.store.volume_index import list_lookup_keys


def list_slot_numbers(view: View, service: Service) -> list[int]:
    slots = {task.slot for task in view.tasks.by("service", service.id) if live(task)}
    slots = slots or {c.slot for c in view.volume_claims.by("service", service.spec.name) if not c.retired}
    return sorted(slots) or [1]


def list_candidates(view: View, name: str) -> list[tuple[Service, int]]:
    """Return the slots whose mounts may resolve to this name, ordered by service name and slot."""
    found: dict[tuple[str, int], Service] = {}
    for key, wanted in list_lookup_keys(name).items():
        for service in view.services.by("volume", key):
            for slot in _list_matching(view, service, wanted):
                found[service.spec.name or "", slot] = service
    return [(found[key], key[1]) for key in sorted(found)]


def _list_matching(view: View, service: Service, wanted: int | None) -> list[int]:
    if wanted is not None and any(map(live, view.tasks.by("slot", slot_index_key(service.id, wanted)))):
        return [wanted]
    return [slot for slot in list_slot_numbers(view, service) if wanted in (None, slot)]
