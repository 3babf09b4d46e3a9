"""Connects the volumes that a node names to its tasks, its description and the leader's orders."""

from __future__ import annotations

import asyncio
import logging

from msgspec.structs import replace

from swarm_agent.core.agent.tasks.container import build_mount, container_name
from swarm_agent.core.agent.tasks.extensions import TaskContext, UnrecordedPaths
from swarm_agent.core.node.extensions import NodePart, PartOrder
from swarm_agent.core.node.member import LocalMember
from swarm_agent.core.objects import kept_volumes
from swarm_agent.core.objects.databases.undeclared import list_undeclared
from swarm_agent.core.objects.errors import SwarmError
from swarm_agent.core.objects.json_types import Json
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.specs import Mount
from swarm_agent.core.objects.stored.records import AnonymousVolume, NodeDescription, Task
from swarm_agent.core.objects.volumes import EMPTY_DIGEST, list_mounts
from swarm_agent.core.rpc.messages import VolumeExpiry
from swarm_agent.core.system.supervision import LoopFunction
from swarm_agent.core.system.waiting import wait_for_event
from swarm_agent.data.node.kept import expiry
from swarm_agent.data.node.kept.inheritance import inherit_from_task
from swarm_agent.data.node.kept.keeper import VolumeKeeper
from swarm_agent.data.node.kept.ledger import Ledger
from swarm_agent.data.node.project_files.mount_folders import MountFolders

log = logging.getLogger(__name__)

BUSY_S = 2.0
COUNT_S = 600.0
_DRIFT = 900 * defaults.SECOND  # a reported expiry changes only by more than this


class NodeKeptVolumes(NodePart):
    def __init__(self, member: LocalMember, folders: MountFolders) -> None:
        self._engine, self._folders = member.context.engine, folders
        self._member, self._now = member, member.context.environment.now
        self._ledger = Ledger(
            member.node_files.state_dir,
            member.context.environment.write_state,
            member.describer.report_change,
        )
        self._keeper = VolumeKeeper(self._engine, folders, self._ledger)
        self._due = asyncio.Event()
        self._unlisted: list[str] = []  # volumes in the ledger that the engine did not list
        self._expiries: dict[str, int] = {}  # as reported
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
        config = (await self._inspect_image(context)).get("Config") or {}
        found = {*(config.get("Volumes") or ()), *list_undeclared(template, config, recorded)}
        kept = kept_volumes.build_task_mounts(context.task, template, (*recorded, *found))
        if not kept:
            return mounts
        unrecorded = sorted(kept.keys() & set(map(kept_volumes.normalize, found)).difference(recorded))
        if unrecorded and context.keeping.awaits_record:
            raise UnrecordedPaths(tuple(unrecorded), config)
        await self._keeper.prepare(context.task, context.donor, kept)
        others = [one for one in mounts if kept_volumes.normalize(one["Target"]) not in kept]
        return others + [self._build_mount(mount) for mount in kept.values()]

    def _build_mount(self, mount: Mount) -> Json:
        built, entry = build_mount(mount), self._ledger.entries.get(mount.source or "")
        if entry and entry.files and entry.files.digest == EMPTY_DIGEST:
            built["VolumeOptions"]["NoCopy"] = True  # the engine's copy would count as a task's change
        return built

    async def _inspect_image(self, context: TaskContext) -> Json:
        image: Json = await self._engine.call("GET", f"/images/{context.image}/json")
        return image

    async def finish_create(self, context: TaskContext, mounts: list[Json]) -> None:
        if any(one.get("Source") in self._ledger.entries for one in mounts):
            stated = defaults.container(context.revision.template).mounts or ()
            if not any(kept_volumes.is_anonymous(one) and _is_left_empty(one) for one in stated):
                await self._keeper.record_files(context.task, (await self._inspect_image(context))["Id"])

    async def prepare_start(self, context: TaskContext) -> None:
        own = {n for n, one in self._ledger.entries.items() if one.service_id == context.task.service_id}
        if own:
            container = await self._engine.call("GET", f"/containers/{container_name(context.task)}/json")
            names = [one["Name"] for one in container["Mounts"] if one.get("Name") in own]
            await self._keeper.refresh_files(context.task, names, container.get("Image") or context.image)
            self._due.set()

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

    # --- the leader ----------------------------------------------------------------------------------------
    def handle_order(self, order: PartOrder) -> None:
        if isinstance(order, VolumeExpiry):
            self._keeper.order = order
            self._due.set()

    def drop_orders(self) -> None:
        self._keeper.order = VolumeExpiry()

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
                expires_at=self._expiries.get(name, 0),
            )
            for name, entry in sorted(self._ledger.entries.items())
            if not entry.replaced_from
        )
        return replace(description, anonymous_volumes=volumes) if volumes else description

    def list_loops(self) -> dict[str, LoopFunction]:
        return {"anonymous volumes": self._run}

    async def _run(self) -> None:
        loop, counted, since = asyncio.get_running_loop(), self._keeper.order.expiring, 0.0
        while True:
            self._due.clear()
            # The order of a leader that is out of reach may be outdated.
            elapsed_s = loop.time() - since if self._member.session.connected.is_set() and since else 0.0
            elapsed, since = dict.fromkeys(counted, min(elapsed_s, COUNT_S)), loop.time()
            counted = self._keeper.order.expiring
            try:
                await self._keeper.tidy(elapsed)
                await self._keeper.forget_deleted(self._unlisted)
            except (SwarmError, OSError) as err:
                log.warning("cannot update the list of this node's anonymous volumes: %s", err)
            self._report_expiries()
            await wait_for_event(self._due, BUSY_S if self._keeper.is_busy() else COUNT_S)

    def _report_expiries(self) -> None:
        known, self._expiries = self._expiries, {}
        for name in self._keeper.order.expiring:
            if entry := self._ledger.entries.get(name):
                at = self._now() + int((expiry.KEEP_S - entry.idle_s) * defaults.SECOND)
                self._expiries[name] = at if abs(at - known.get(name, 0)) > _DRIFT else known[name]
        if self._expiries != known:
            self._member.describer.report_change()

    async def leave(self) -> None:
        await self._ledger.clear()


def _is_anonymous(mount: Mount) -> bool:
    return kept_volumes.ANONYMOUS_LABEL in ((mount.volume_options and mount.volume_options.labels) or {})


def _is_left_empty(mount: Mount) -> bool:
    return bool(mount.volume_options and mount.volume_options.no_copy)
