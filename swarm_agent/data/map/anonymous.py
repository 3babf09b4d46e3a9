"""Decides which of the volumes that nodes have named are no longer wanted. Pure.

A volume expires if it was set aside with its removed service, or if its service no longer keeps its path.
It does not while a service names it, or once it has had backups, standbys or a move.
"""

from __future__ import annotations

from swarm_agent.core.objects import kept_volumes
from swarm_agent.core.objects.stored.records import AnonymousVolume, Node
from swarm_agent.core.store import View
from swarm_agent.data.map import data_map


def list_expiring(view: View, node: Node) -> tuple[str, ...]:
    unwanted = (one.name for one in node.description.anonymous_volumes if _is_unwanted(view, one))
    return tuple(name for name in unwanted if not (view.volumes.get(name) or data_map.list_users(view, name)))


def _is_unwanted(view: View, volume: AnonymousVolume) -> bool:
    service = view.services.get(volume.service_id)
    if service is None:
        return volume.is_set_aside
    spec = service.spec
    # Not ``kept_paths``, which are empty while a task of the service is on a node of the previous release.
    kept = kept_volumes.list_unkept(spec.labels, spec.task_template, service.image_paths)
    return volume.path not in (*kept, *kept_volumes.list_kept(spec.name, spec.task_template))
