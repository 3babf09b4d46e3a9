"""Connects the volumes that a node names to its tasks, its description and the leader's orders."""

from __future__ import annotations

import asyncio
import logging

from msgspec.structs import replace

from swarm_agent.core.agent.engine.engine_client import EngineError
from swarm_agent.core.agent.tasks.container import build_mount, container_name
from swarm_agent.core.agent.tasks.extensions import TaskContext, UnrecordedPaths
from swarm_agent.core.node.extensions import NodePart, PartOrder
from swarm_agent.core.node.member import LocalMember
from swarm_agent.core.objects import kept_volumes
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.databases.undeclared import list_undeclared
from swarm_agent.core.objects.errors import SwarmError
from swarm_agent.core.objects.json_types import Json
from swarm_agent.core.objects.labels.options import PREFIX
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.specs import Mount
from swarm_agent.core.objects.stored.records import AnonymousVolume, NodeDescription, Task
from swarm_agent.core.objects.volumes import list_mounts
from swarm_agent.core.objects.wording import join_names
from swarm_agent.core.rpc.messages import RemovedServices
from swarm_agent.core.system.supervision import LoopFunction
from swarm_agent.core.system.waiting import wait_for_event
from swarm_agent.data.node.kept.image_files import StartingMount
from swarm_agent.data.node.kept.inheritance import inherit_from_task
from swarm_agent.data.node.kept.keeper import VolumeKeeper
from swarm_agent.data.node.kept.ledger import Ledger
from swarm_agent.data.node.kept.local_volumes import find_volume
from swarm_agent.data.node.project_files.mount_folders import MountFolders

log = logging.getLogger(__name__)

BUSY_S = 2.0
RETRY_S = 600.0
_MAX_NAMED = 3
_MAX_PATH = 80  # characters of a file's path in a task's message


class NodeKeptVolumes(NodePart):
    def __init__(self, member: LocalMember, folders: MountFolders) -> None:
        self._engine, self._folders = member.context.engine, folders
        self._ledger = Ledger(
            member.node_files.state_dir,
            member.context.environment.write_state,
            member.describer.report_change,
        )
        self._keeper = VolumeKeeper(self._engine, folders, self._ledger)
        self._due = asyncio.Event()
        self._unlisted: list[str] = []  # volumes in the ledger that the engine did not list
        member.workload.containers.before_removal = self._keeper.rescue

    # --- tasks -------------------------------------------------------------------------------------------
    async def prepare_task(self, context: TaskContext) -> None:
        task, template = context.task, context.revision.template
        if context.donor and (kept := kept_volumes.list_kept(task.service_name, template)):
            mounts = {one.target: one for one in defaults.container(context.expand().template).mounts or ()}
            named = {path: mounts[one.target] for path, one in kept.items()}
            await inherit_from_task(self._engine, self._folders, task, context.donor, named)
        if self._ledger.entries and list_mounts(template):
            # A one-off task has the mounts of its service, with their labels.
            stated = (one for one in list_mounts(context.expand().template) if not _is_anonymous(one))
            await self._keeper.release(one.source or "" for one in stated)

    async def prepare_mounts(self, context: TaskContext, mounts: list[Json]) -> list[Json]:
        if context.keeping is None:
            return mounts
        template, recorded = context.expand().template, context.keeping.image_paths
        image = context.pinned_image or await self._engine.call("GET", f"/images/{context.image}/json")
        config = image.get("Config") or {}
        found = {*(config.get("Volumes") or ()), *list_undeclared(template, config, recorded)}
        kept = kept_volumes.build_task_mounts(context.task, template, (*recorded, *found))
        if not kept:
            return mounts
        unrecorded = sorted(kept.keys() & set(map(kept_volumes.normalize, found)).difference(recorded))
        if unrecorded and context.keeping.awaits_record:
            raise UnrecordedPaths(tuple(unrecorded), config)
        await self._keeper.prepare(context.task, context.donor, kept, image["Id"])
        others = [one for one in mounts if kept_volumes.normalize(one["Target"]) not in kept]
        return others + [self._build_mount(mount, image["Id"]) for mount in kept.values()]

    def _build_mount(self, mount: Mount, image: str) -> Json:
        built, entry = build_mount(mount), self._ledger.entries.get(mount.source or "")
        files = entry.files if entry else None
        if files and files.image != image and files.content and not files.content.entries:
            built["VolumeOptions"]["NoCopy"] = True  # the engine would fill it while the old task writes
        return built

    async def prepare_start(self, context: TaskContext) -> None:
        own = {n for n, one in self._ledger.entries.items() if one.service_id == context.task.service_id}
        if not own:
            return
        container = await self._engine.call("GET", f"/containers/{container_name(context.task)}/json")
        mounted = {kept_volumes.normalize(one["Destination"]): one.get("Name") for one in container["Mounts"]}
        stated = defaults.container(context.revision.template).mounts or ()
        unfilled = {kept_volumes.normalize(one.target) for one in stated if _is_left_empty(one)}
        warnings = []
        try:
            for path, name in ((path, name) for path, name in mounted.items() if name in own):
                await self._keeper.complete(name)
                inside = tuple(one.removeprefix(f"{path}/") for one in mounted if one.startswith(f"{path}/"))
                mount = StartingMount(context.task, name, container["Image"], inside)
                warnings += [] if path in unfilled else await self._follow_image(path, mount)
        finally:
            self._due.set()
        context.report("image files", "; ".join(warnings), Cause.FILES_HIDDEN if warnings else "")

    async def _follow_image(self, path: str, mount: StartingMount) -> list[str]:
        """Return a warning unless the task gets its image's files. A full disk must not keep it down."""
        try:
            hidden = await self._keeper.follow_image(mount)
        except EngineError as err:
            return [f"volume {mount.name} may hide files of the image in {path}, which cannot be read: {err}"]
        return [_describe_hidden(mount.name, path, hidden)] if hidden else []

    def observe_anonymous(self, context: TaskContext, inspection: Json, paths: tuple[str, ...]) -> None:
        task, template = context.task, context.revision.template
        names, mounts = (
            kept_volumes.list_anonymous(task, template, inspection),
            kept_volumes.build_task_mounts(task, template, paths),
        )
        for path in paths:
            if self._keeper.note_donor(task, mounts[path], inspection["Id"], names.get(path, "")):
                self._due.set()

    def note_stopped(self, task: Task) -> None:
        """Have the data of a donor taken over as soon as it has stopped."""
        if any(one.donor and one.donor.name == task.name for one in self._ledger.entries.values()):
            self._due.set()

    async def prepare_removal(self, context: TaskContext, inspection: Json, paths: tuple[str, ...]) -> None:
        """Rescue the data of a slot's last task, even if it had ended before nodes kept volumes."""
        if context.donor:  # a later task has the slot's data
            return
        mounts = kept_volumes.build_task_mounts(context.task, context.revision.template, paths)
        unnamed = [path for path in paths if not await find_volume(self._engine, mounts[path].source or "")]
        self.observe_anonymous(context, inspection, tuple(unnamed))

    # --- the leader ----------------------------------------------------------------------------------------
    def handle_order(self, order: PartOrder) -> None:
        if isinstance(order, RemovedServices):
            self._keeper.order = order
            self._due.set()

    def drop_orders(self) -> None:
        self._keeper.order = RemovedServices()

    def describe(self, description: NodeDescription) -> NodeDescription:
        self._unlisted = sorted(self._ledger.entries.keys() - description.volumes)
        if self._unlisted:
            self._due.set()
        return description

    def add_status(self, description: NodeDescription) -> NodeDescription:
        volumes = tuple(
            AnonymousVolume(
                name=name,
                service_id=entry.service_id,
                service=entry.service,
                path=entry.path,
                is_set_aside=entry.is_set_aside,
            )
            for name, entry in sorted(self._ledger.entries.items())
            if not entry.replaced_from
        )
        return replace(description, anonymous_volumes=volumes) if volumes else description

    def list_loops(self) -> dict[str, LoopFunction]:
        return {"anonymous volumes": self._run}

    async def _run(self) -> None:
        while True:
            self._due.clear()
            try:
                await self._keeper.tidy()
                await self._keeper.forget_deleted(self._unlisted)
            except (SwarmError, OSError) as err:
                log.warning("cannot update the list of this node's anonymous volumes: %s", err)
            await wait_for_event(self._due, BUSY_S if self._keeper.is_busy() else RETRY_S)

    async def leave(self) -> None:
        await self._ledger.clear()


def _describe_hidden(volume: str, path: str, hidden: list[str]) -> str:
    named = join_names((f"{path}/{one[:_MAX_PATH]}" for one in hidden), _MAX_NAMED)
    named = named.encode(errors="replace").decode()  # a file's name need not be UTF-8
    return (
        f"volume {volume} keeps its own content, so it hides the image's {named}. "
        f"If {path} has no data, list it in the label {PREFIX}ephemeral-volumes"
    )


def _is_anonymous(mount: Mount) -> bool:
    return kept_volumes.ANONYMOUS_LABEL in ((mount.volume_options and mount.volume_options.labels) or {})


def _is_left_empty(mount: Mount) -> bool:
    return bool(mount.volume_options and mount.volume_options.no_copy)
