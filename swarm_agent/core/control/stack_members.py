"""Finds a stack's services by their label. Pure."""

from __future__ import annotations

from swarm_agent.core.objects.spec.specs import STACK_LABEL
from swarm_agent.core.objects.stored.records import Service
from swarm_agent.core.store import View


def list_services(view: View, stack: str) -> list[Service]:
    found = view.services.by("stack", stack)  # the key "" also has the services without the label
    return [s for s in found if s.spec.labels.get(STACK_LABEL) == stack and s.one_off is None]
