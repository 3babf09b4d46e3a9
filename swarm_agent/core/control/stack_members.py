"""Finds a stack's services by their label. Pure."""

from __future__ import annotations

from swarm_agent.core.objects.spec.specs import STACK_LABEL
from swarm_agent.core.objects.stored.records import Service
from swarm_agent.core.store import View


def list_services(view: View, stack: str) -> list[Service]:
    found = view.services.by("stack", stack)  # the key "" also has the services without the label
    return [s for s in found if s.spec.labels.get(STACK_LABEL) == stack and s.one_off is None]


def find_service(view: View, stack: str, name: str) -> Service | None:
    """Return the stack's service with this short name, or else the one with this full name or id."""
    own = _find(view, f"{stack}_{name}")
    return own if own and own.spec.labels.get(STACK_LABEL) == stack else _find(view, name)


def _find(view: View, name: str) -> Service | None:
    named = (one for one in view.services.by("name", name.lower()) if one.spec.name == name)
    return next(named, None) or view.services.get(name)
