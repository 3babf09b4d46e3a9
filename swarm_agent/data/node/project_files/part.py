"""Connects the files of Compose projects to a node's tasks and its description.

Engines before 26 have no ``subpath``, so the node binds a single file out of its volume after checking that
it is no link. Another service could replace it between the check and the start, so stack policies refuse
these mounts.
"""

from __future__ import annotations

from swarm_agent.core.agent.tasks.extensions import TaskContext, TaskFiles
from swarm_agent.core.node.extensions import NodePart
from swarm_agent.core.node.member import LocalMember
from swarm_agent.core.objects.json_types import Json
from swarm_agent.core.objects.stored.records import Revision, Task
from swarm_agent.data.node.project_files.mount_folders import MountFolders
from swarm_agent.data.node.project_files.project_mounts import arrange_files, bind_files


class NodeProjectFiles(NodePart):
    def __init__(self, member: LocalMember, folders: MountFolders) -> None:
        self._engine, self._folders = member.context.engine, folders

    async def arrange_files(self, task: Task, expanded: Revision, files: TaskFiles) -> TaskFiles:
        return await arrange_files(self._engine, self._folders, task, expanded, files)

    async def prepare_mounts(self, context: TaskContext, mounts: list[Json]) -> list[Json]:
        return await bind_files(self._engine, mounts, context.revision.template, self._folders)
