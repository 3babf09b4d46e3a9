"""Connects the files of Compose projects to a node's tasks and its description."""

from __future__ import annotations

from msgspec.structs import replace

from swarm_agent.core.agent.tasks.extensions import TaskContext, TaskFiles
from swarm_agent.core.node.extensions import NodePart
from swarm_agent.core.node.member import LocalMember
from swarm_agent.core.objects.json_types import Json
from swarm_agent.core.objects.stored.records import NodeDescription, Revision, Task
from swarm_agent.core.system.supervision import LoopFunction
from swarm_agent.data.node.project_files.mount_folders import MountFolders
from swarm_agent.data.node.project_files.project_mounts import arrange_files, bind_files
from swarm_agent.data.node.project_files.seed_watcher import SeedWatcher


class NodeProjectFiles(NodePart):
    def __init__(self, member: LocalMember, folders: MountFolders) -> None:
        self._engine, self._folders = member.context.engine, folders
        self._seeds = SeedWatcher(self._engine, folders, member.describer.report_change)

    def list_loops(self) -> dict[str, LoopFunction]:
        return {"project files": self._seeds.run}

    def describe(self, description: NodeDescription) -> NodeDescription:
        self._seeds.set_volumes(description.volumes)
        return description

    def add_status(self, description: NodeDescription) -> NodeDescription:
        return replace(description, unchanged_files=self._seeds.unchanged)

    async def arrange_files(self, task: Task, expanded: Revision, files: TaskFiles) -> TaskFiles:
        return await arrange_files(self._engine, self._folders, task, expanded, files)

    async def prepare_mounts(self, context: TaskContext, mounts: list[Json]) -> list[Json]:
        return await bind_files(self._engine, mounts, context.revision.template, self._folders)
