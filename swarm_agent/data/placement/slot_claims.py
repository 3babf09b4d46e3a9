"""Applies volume claims and kept volumes to the scaling of a service, so that slots return to their data."""

from __future__ import annotations

from msgspec.structs import replace

from swarm_agent.core.control import slot_volumes
from swarm_agent.core.control.extensions import SlotRule
from swarm_agent.core.control.transaction import Transaction
from swarm_agent.core.objects import kept_volumes
from swarm_agent.core.objects.stored.records import Service
from swarm_agent.core.store import View


class VolumeSlotRule(SlotRule):
    def has_data(self, view: View, service_name: str, slot: int) -> bool:
        return any(view.volume_claims.by("slot", (service_name, slot)))

    def keeps_order(self, service: Service) -> bool:
        spec = service.spec
        is_kept = bool(service.kept_paths or kept_volumes.list_kept(spec.name, spec.task_template))
        return is_kept or slot_volumes.waits_for_data(service)

    def list_used(self, view: View, service: Service) -> list[int]:
        claims = view.volume_claims.by("service", service.spec.name)
        in_use = (claim for claim in claims if claim.slot and not claim.retired)
        return sorted({claim.slot for claim in in_use if slot_volumes.is_declared(view, claim)})

    def record_scaling(self, tx: Transaction, service: Service, slot: int, *, is_retired: bool) -> None:
        for claim in tx.view.volume_claims.by("slot", (service.spec.name, slot)):
            if claim.retired != is_retired:
                tx.put(replace(claim, retired=is_retired))
