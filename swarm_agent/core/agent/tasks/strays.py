"""Finds and removes strays: containers of this swarm that belong to no task assigned to this node.

The swarm's containers carry a label with the cluster's id. One that carries it without belonging to a task of this node is removed, whatever its
origin: a task removed while the daemon was down, a node that this host was before it lost its state, or a person who copied labels. Containers
without the label are never touched, unless Docker's node label names this very node. Containers of assigned tasks are handled by ``runner``.
Labels that a container has only inherited from its image do not count.

Nothing shows whether a stray was the last task of its slot, so its anonymous volumes are deleted only if all
of them are known to be ephemeral.
"""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable, Collection, Mapping
from typing import NamedTuple

from swarm_agent.core.agent.containers.adapter import ContainerAdapter
from swarm_agent.core.agent.containers.host_containers import HostContainers
from swarm_agent.core.agent.engine.inherited_labels import has_inherited_labels
from swarm_agent.core.agent.tasks.container import LABEL_CLUSTER, LABEL_EPHEMERAL, LABEL_NODE, LABEL_TASK
from swarm_agent.core.objects import kept_volumes
from swarm_agent.core.objects.errors import SwarmError
from swarm_agent.core.objects.json_types import Json

log = logging.getLogger(__name__)


class LabelledContainer(NamedTuple):
    """A container with the cluster's label."""

    id: str
    names: tuple[str, ...]  # more than one if other containers link to it
    task_id: str
    running: bool = False
    created: int = 0  # seconds since the epoch
    may_have_data: bool = False  # in an anonymous volume


def strays(
    found: Collection[LabelledContainer], names: Mapping[str, Collection[str]], leaving: Collection[str]
) -> list[LabelledContainer]:
    """The containers among ``found`` that are strays. ``names``: the container names of each assigned task; ``leaving``: tasks whose containers are
    already being removed.

    A renamed container of an assigned task is a stray too: the task does not find it any more and gets a new one.
    """
    return [
        c for c in found if set(c.names).isdisjoint(names.get(c.task_id, ())) and c.task_id not in leaving
    ]


def _may_have_data(container: Json) -> bool:
    return LABEL_EPHEMERAL not in container["Labels"] and any(
        kept_volumes.ANONYMOUS_NAME.fullmatch(mount.get("Name") or "")
        and kept_volumes.may_have_data(kept_volumes.normalize(mount.get("Destination")))
        for mount in container.get("Mounts") or ()
    )


class Strays:
    """``gone`` is called with the ids of each removed container and its task."""

    def __init__(
        self,
        containers: HostContainers,
        cluster_id: str,
        node_id: str,
        gone: Callable[[str, str], Awaitable[None]],
        *,
        own_only: bool = False,
    ) -> None:
        self._containers = containers
        of_node = [f"{LABEL_NODE}={node_id}"] if own_only else []
        self._filters = [f"{LABEL_CLUSTER}={cluster_id}", *of_node]
        # State format 1 had no cluster label. None: no container of that release is left.
        self._legacy_filters: list[str] | None = [f"{LABEL_NODE}={node_id}"]
        self._gone = gone

    async def look(self) -> list[LabelledContainer]:
        """All containers with the cluster's label. Raises the errors of the engine client."""
        legacy = []
        if self._legacy_filters is not None:
            legacy = [
                c
                for c in await self._containers.list_all(self._legacy_filters)
                if LABEL_CLUSTER not in c["Labels"]
            ]
            if not legacy:
                self._legacy_filters = None
        listed = legacy + await self._containers.list_all(self._filters)
        return [
            LabelledContainer(
                c["Id"],
                tuple(n.lstrip("/") for n in c.get("Names") or ()),
                c["Labels"].get(LABEL_TASK, ""),
                c.get("State") in ("running", "paused"),
                c.get("Created", 0),
                _may_have_data(c),
            )
            for c in listed
            if not await has_inherited_labels(self._containers.engine, c)
        ]

    async def remove(self, container: LabelledContainer) -> bool:
        """Kill and remove a container and its ephemeral volumes; returns False if that failed."""
        log.info(
            "removing container %s (%s): its task is not assigned to this node",
            container.id[:12],
            ", ".join(container.names),
            extra={"task": container.task_id},
        )
        try:
            adapter = ContainerAdapter.from_id(self._containers, container.id)
            await adapter.remove(keeps_volumes=container.may_have_data)
        except (SwarmError, OSError) as err:
            log.warning("cannot remove container %s: %s", container.id[:12], err)
            return False
        try:
            await self._gone(container.id, container.task_id)
        except (SwarmError, OSError) as err:
            log.warning("cannot release the network of removed container %s yet: %s", container.id[:12], err)
            return False
        return True
