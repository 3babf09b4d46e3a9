"""Lists the images that a node needs for volumes, apart from those of its tasks. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.store import View
from swarm_agent.data.map import data_map, operation_traits
from swarm_agent.data.placement import fit


def list_volume_images(view: View, node_id: str) -> Iterator[str]:
    """Yield the images of the services whose data the node receives, as a standby or in an operation."""
    for volume in view.volumes.all():
        operation = volume.operation
        may_receive = any(standby.node_id == node_id for standby in volume.standbys)
        if operation and operation.target == node_id and operation_traits.brings_volume(operation):
            writers = data_map.list_writers(view, volume.id) or data_map.list_writers(
                view, operation.backup_of
            )
            yield from (defaults.container(user.service.spec.task_template).image or "" for user in writers)
            may_receive = True
        if may_receive:  # the node pulls these in advance
            for user in data_map.list_users(view, volume.id):
                yield from fit.list_images(view, user.service)
