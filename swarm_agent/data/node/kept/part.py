"""Gives names to the anonymous volumes of a node's tasks."""

from __future__ import annotations

from swarm_agent.core.agent.tasks.container import build_mount
from swarm_agent.core.agent.tasks.extensions import TaskContext
from swarm_agent.core.node.extensions import NodePart
from swarm_agent.core.node.member import LocalMember
from swarm_agent.core.objects import kept_volumes
from swarm_agent.core.objects.databases.undeclared import list_undeclared
from swarm_agent.core.objects.json_types import Json
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.specs import Mount
from swarm_agent.data.node.kept.inheritance import inherit_volumes
from swarm_agent.data.node.project_files.mount_folders import MountFolders


class NodeKeptVolumes(NodePart):
    def __init__(self, member: LocalMember, folders: MountFolders) -> None:
        self._engine, self._folders = member.context.engine, folders

    async def prepare_task(self, context: TaskContext) -> None:
        task = context.task
        if context.donor and (kept := kept_volumes.list_kept(task.service_name, context.revision.template)):
            mounts = {one.target: one for one in defaults.container(context.expand().template).mounts or ()}
            named = {path: mounts[one.target] for path, one in kept.items()}
            await inherit_volumes(self._engine, self._folders, task, context.donor, named)

    async def prepare_mounts(self, context: TaskContext, mounts: list[Json]) -> list[Json]:
        kept = await self._list_kept(context)
        if not kept:
            return mounts
        if context.donor:
            await inherit_volumes(self._engine, self._folders, context.task, context.donor, kept)
        others = [one for one in mounts if kept_volumes.normalize(one["Target"]) not in kept]
        return others + [build_mount(mount) for mount in kept.values()]

    async def _list_kept(self, context: TaskContext) -> dict[str, Mount]:
        """Return the mounts that the spec does not name, by path."""
        if context.image_paths is None:
            return {}
        template = context.expand().template
        image = (await self._engine.call("GET", f"/images/{context.image}/json")).get("Config") or {}
        declared = (*context.image_paths, *(image.get("Volumes") or ()))
        paths = (*declared, *list_undeclared(template, image, context.image_paths))
        return kept_volumes.build_task_mounts(context.task, template, paths)
