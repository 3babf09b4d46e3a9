"""Checks this host for other users of services' data: for the leader, before a start, and for the doctor.

Before the leader writes a service with writable mounts, it asks the nodes that are up which containers
outside the swarm use that data. Nothing is stored, because a report would be stale right after ``docker
compose up``. A node delays a start only for a second server of a database, because a service that shares
other files with Compose must survive a restart.
"""

from __future__ import annotations

import asyncio
import itertools
import posixpath
from collections import deque
from collections.abc import Iterable, Sequence

from msgspec.structs import replace

from swarm_agent.core.agent.containers.host_containers import HostContainers
from swarm_agent.core.agent.engine.engine_client import EngineError
from swarm_agent.core.agent.engine.images import read_local_facts
from swarm_agent.core.agent.tasks.container import LABEL_TASK, container_name
from swarm_agent.core.agent.tasks.runner import Runner
from swarm_agent.core.objects.data_mounts import complete_revision
from swarm_agent.core.objects.data_surveys import (
    MAX_REPORTED,
    DataQuery,
    DataReport,
    OtherWriter,
    ProjectFolder,
    WritableMount,
    get_bound_path,
    is_system_path,
    list_writable,
)
from swarm_agent.core.objects.databases.directories import OWN_VOLUME
from swarm_agent.core.objects.errors import SwarmError, Unavailable
from swarm_agent.core.objects.examination import Trouble
from swarm_agent.core.objects.json_types import Json
from swarm_agent.core.objects.stored.records import Revision, Task
from swarm_agent.core.system import slowness
from swarm_agent.data.node.foreign_data.host_files import HostFolders
from swarm_agent.data.node.foreign_data.postgres_servers import find_data_directory, find_server_command
from swarm_agent.data.node.foreign_data.relations import (
    PROJECT_LABEL,
    OutsideContainer,
    PathFacts,
    parse_container,
    relate,
)
from swarm_agent.data.node.project_files.mount_folders import MountFolders
from swarm_agent.data.node.project_files.project_mounts import preview_seeds

EXAMINE_S = 2.0  # less than the doctor waits for a node
DATABASE_S = 20.0  # for a second attempt, so that a database also starts on an overloaded host


class DataChecker:
    """Asks the engine each time, because a user deploys right after ``docker compose stop``."""

    def __init__(self, containers: HostContainers, folders: HostFolders, files: MountFolders) -> None:
        self._files = files
        self._containers, self._engine, self._folders = containers, containers.engine, folders
        self._seen: deque[tuple[str, str]] = deque(maxlen=1000)  # projects and their folders
        self._troubles: list[Trouble] = []
        self._pairs: set[tuple[str, str]] = set()  # tasks and containers that were running on one database

    async def check(
        self, query: DataQuery, timeout_s: float = 0.0, starting: Task | None = None
    ) -> DataReport:
        """Return the report, which has an error if the engine or a disk fails or hangs."""
        mounts = [one for one in query.mounts if not is_system_path(one.source)]
        if not (mounts or query.paths or query.images or query.seeds):
            return DataReport()
        try:
            async with slowness.timeout(timeout_s or query.timeout_s):
                if query.images:
                    return DataReport(images=await read_local_facts(self._engine, query.images))
                if query.seeds:
                    return DataReport(seeds=await preview_seeds(self._engine, query.seeds, self._files))
                listed = await self._list_all()
                containers = self._parse_outside(listed, starting)
                writers = await self._find_writers(mounts, containers) if mounts and containers else []
                if starting:
                    writers += [one for _, one in await self._find_running_servers(listed, [starting])]
                    writers += await self._find_other_tasks(listed, starting)
                folders = await self._find_folders(query, containers) if query.paths else []
        except TimeoutError:
            return DataReport(error="the Docker Engine or a file system does not respond")
        except (SwarmError, OSError) as err:
            return DataReport(error=str(err))
        writers.sort(key=lambda one: (one.relation == "unrelated", not one.is_running))
        return DataReport(writers=tuple(writers[:MAX_REPORTED]), folders=tuple(folders[:MAX_REPORTED]))

    async def check_start(self, task: Task, revision: Revision) -> None:
        """Raise Unavailable, so that the task waits, while another server has its database open."""
        query = _build_query([(task, revision)])
        report = await self.check(query, starting=task)
        if report.error:
            if not await self._may_have_database(query):
                return
            report = await self.check(query, DATABASE_S, task)
        if report.error:
            raise Unavailable(f"cannot check whether another container uses the task's data: {report.error}")
        for writer in report.writers:
            if writer.relation == "database":
                other = f"another task runs PostgreSQL on the same files of {writer.source}: {OWN_VOLUME}"
                raise Unavailable(
                    f"the task waits, because {writer.describe('its node') if writer.container else other}"
                )

    async def examine(self, runners: Iterable[Runner]) -> Sequence[Trouble]:
        """Return the related containers of these tasks. A check that fails keeps the last results."""
        runners = list(runners)
        tasks = [(one.task, one.controller.revision) for one in runners if not one.status.state.terminal]
        report, pairs = await asyncio.gather(
            self.check(_build_query(tasks), EXAMINE_S), self._find_pairs(_list_writing(runners))
        )
        if not report.error and pairs is not None:
            self._pairs = {(task.id, one.container) for task, one in pairs}
            servers = {one.container: _describe_pair(task, one) for task, one in pairs}
            related = {one.container: one for one in report.writers if one.relation != "unrelated"}
            related |= {one.container: one for _, one in pairs}
            self._troubles = [
                servers.get(name)
                or Trouble(
                    code="DATA_SHARED",
                    entry=f"container {name}",
                    what=f"service {one.service} shares its data: {one.describe()}",
                )
                for name, one in sorted(related.items())
            ]
        return self._troubles

    async def find_endangered(
        self, container: str, runners: Sequence[Runner]
    ) -> list[tuple[Task, OtherWriter]]:
        """Return the running tasks for which this container is a new second PostgreSQL server.

        A task that has already run beside it is left out, because its files may no longer survive a crash.
        """
        found = await self._match_server(container, _list_writing(runners))
        return [(task, one) for task, one in found if (task.id, one.container) not in self._pairs]

    async def _find_pairs(self, tasks: Sequence[Task]) -> list[tuple[Task, OtherWriter]] | None:
        try:
            async with slowness.timeout(EXAMINE_S):
                return await self._find_running_servers(await self._list_all(), tasks) if tasks else []
        except (SwarmError, OSError):  # includes the timeout
            return None

    async def _find_running_servers(
        self, listed: Sequence[Json], tasks: Sequence[Task]
    ) -> list[tuple[Task, OtherWriter]]:
        servers = [one for one in listed if find_server_command(one.get("Command", ""))]
        ids = {_get_task_id(one) for one in servers}
        own = [task for task in tasks if task.id in ids]
        outside = [parse_container(one) for one in servers if _get_task_id(one) is None]
        return [pair for one in outside if one.is_running for pair in await self._match_server(one.name, own)]

    async def _find_other_tasks(self, listed: Sequence[Json], task: Task) -> list[OtherWriter]:
        """Return the tasks that run PostgreSQL on this task's directory, where only their images show that.

        They get no name, because they may belong to a stack that this task's viewers cannot see.
        """
        servers = {_get_task_id(one): one for one in listed if find_server_command(one.get("Command", ""))}
        others = [parse_container(one) for id_, one in servers.items() if id_ not in (None, task.id)]
        running = [one.name for one in others if one.is_running and task.id in servers]
        found = [writer for name in running for _, writer in await self._match_server(name, [task])]
        return [replace(one, container="") for one in found]

    async def _match_server(self, container: str, tasks: Sequence[Task]) -> list[tuple[Task, OtherWriter]]:
        """Return the tasks that are PostgreSQL servers with the same data directory as this container."""
        other = await self._inspect_container(container) if tasks else None
        directory = find_data_directory(other) if other else None
        if other is None or directory is None or other["State"]["Status"] == "exited":
            return []
        inspected = await asyncio.gather(*(self._inspect_container(container_name(one)) for one in tasks))
        own = [
            (task, found)
            for task, one in zip(tasks, inspected, strict=True)
            if one and (found := find_data_directory(one))
        ]
        sources = {directory.source, *(one.source for _, one in own)}
        facts = await self._inspect_paths({one: one for one in sources}) if len(sources) > 1 else {}

        def resolve(source: str, relative: str) -> str:
            return posixpath.normpath(posixpath.join(facts[source].real if facts else source, relative))

        return [
            (task, _build_writer(task, one.source, other))
            for task, one in own
            if resolve(*one) == resolve(*directory)
        ]

    async def _may_have_database(self, query: DataQuery) -> bool:
        try:
            async with slowness.timeout(query.timeout_s):
                facts = await self._inspect_sources(query.mounts, ())
        except (SwarmError, OSError):  # includes the timeout
            return True
        return any(one.may_be_database for one in facts.values())

    async def _list_all(self) -> Sequence[Json]:
        return await self._engine.call("GET", "/containers/json", query={"all": "1"}) or ()

    def _parse_outside(self, listed: Sequence[Json], starting: Task | None) -> list[OutsideContainer]:
        """For a starting task, list only possible second servers: others may have a hung disk."""
        by_task = [(_get_task_id(one), one) for one in listed]
        commands = [one.get("Command", "") for id_, one in by_task if starting and id_ == starting.id]
        found = [parse_container(one, commands) for id_, one in by_task if id_ is None]
        self._seen.extend({(one.project, one.folder) for one in found if one.folder}.difference(self._seen))
        return [one for one in found if one.sources and (starting is None or _may_block(one, starting))]

    async def _find_writers(
        self, mounts: Sequence[WritableMount], containers: Sequence[OutsideContainer]
    ) -> list[OtherWriter]:
        facts = await self._inspect_sources(mounts, containers)
        writers = []
        for mount, container in itertools.product(mounts, containers):
            relation = relate(mount, container, facts)
            if not relation:
                continue
            is_running, will_return = container.is_running, False
            if container.state == "exited" and relation != "unrelated":
                state = await self._containers.read(container.name)
                is_running, will_return = state.is_alive, _starts_with_engine(state.inspection)
            if is_running or will_return:
                writers.append(
                    OtherWriter(
                        service=mount.service,
                        source=mount.source,
                        container=container.name,
                        project=container.project,
                        relation=relation,
                        is_running=is_running,
                    )
                )
        return writers

    async def _inspect_sources(
        self, mounts: Sequence[WritableMount], containers: Sequence[OutsideContainer]
    ) -> dict[str, PathFacts]:
        """Return the facts by source. A volume without a local folder has its name in place of a path."""
        paths = {source: source for one in containers for source in one.sources}
        return await self._inspect_paths(paths | {one.source: one.device or one.source for one in mounts})

    async def _inspect_paths(self, paths: dict[str, str]) -> dict[str, PathFacts]:
        listed = await self._engine.call("GET", "/volumes", query={"filters": '{"driver":["local"]}'})
        for volume in listed.get("Volumes") or ():
            if volume["Name"] in paths:
                paths[volume["Name"]] = get_bound_path(volume.get("Options") or {}) or volume["Mountpoint"]
        facts = await self._folders.inspect({path for path in paths.values() if path.startswith("/")})
        return {source: facts.get(path, PathFacts(path)) for source, path in paths.items()}

    async def _inspect_container(self, name: str) -> Json | None:
        try:
            found: Json = await self._engine.call("GET", f"/containers/{name}/json")
        except EngineError as err:
            if err.status == 404:
                return None
            raise
        return found

    async def _find_folders(
        self, query: DataQuery, containers: Sequence[OutsideContainer]
    ) -> list[ProjectFolder]:
        known = {*self._seen, *await self._folders.find_projects(query.projects)}
        known.add((query.projects[0], query.folder))
        # The first project comes last, so that it wins if two have the same folder.
        candidates = {
            (relative, posixpath.normpath(posixpath.join(folder, relative))): project
            for project in reversed(query.projects)
            for name, folder in sorted(known)
            for relative in query.paths
            if name == project and folder.startswith("/")
        }
        facts = await self._folders.inspect({path for _, path in candidates})
        if any(one.is_hung for one in facts.values()):
            raise TimeoutError
        users = {
            (one.project, path): one.name for one in containers if one.is_running for path in one.sources
        }
        return [
            ProjectFolder(
                project=project,
                relative=relative,
                path=path,
                is_database=facts[path].is_database,
                container=users.get((project, path), ""),
            )
            for (relative, path), project in candidates.items()
            if facts[path].has_data
        ]


def _get_task_id(listed: Json) -> str | None:
    labels: dict[str, str] = listed.get("Labels") or {}
    return labels.get(LABEL_TASK)


def _list_writing(runners: Iterable[Runner]) -> list[Task]:
    """Return the tasks that have a process and a writable mount."""
    running = (one for one in runners if one.controller.container.pid)
    return [one.task for one in running if _build_query([(one.task, one.controller.revision)]).mounts]


def _build_writer(task: Task, source: str, inspected: Json) -> OtherWriter:
    return OtherWriter(
        service=task.service_name,
        source=source,
        container=inspected["Name"].lstrip("/"),
        project=(inspected["Config"].get("Labels") or {}).get(PROJECT_LABEL, ""),
        relation="database",
        is_running=True,
    )


def _describe_pair(task: Task, writer: OtherWriter) -> Trouble:
    return Trouble(
        code="DATABASE_SHARED",
        entry=f"container {writer.container}",
        what=f"container {writer.container} and task {container_name(task)} of service {writer.service} "
        f"both run PostgreSQL on {writer.source}",
    )


def _may_block(container: OutsideContainer, task: Task) -> bool:
    has_same_name = bool(container.service) and task.service_name.endswith(container.service)
    return container.is_running and (has_same_name or container.runs_same_server)


def _build_query(tasks: Iterable[tuple[Task, Revision]]) -> DataQuery:
    mounts = (
        list_writable(task.service_name, task.service_labels, complete_revision(None, one), task.slot)
        for task, one in tasks
    )
    return DataQuery(mounts=tuple(dict.fromkeys(itertools.chain.from_iterable(mounts))))


def _starts_with_engine(inspection: Json) -> bool:
    """Return whether the engine starts this stopped container when it starts itself."""
    return bool(((inspection.get("HostConfig") or {}).get("RestartPolicy") or {}).get("Name") == "always")
