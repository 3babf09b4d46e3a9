"""The steps from a client's Compose files to the spec that it sends to the leader.

``StackPreparation.prepare`` has their order. A step that needs the swarm's state is skipped on a worker and
outside a swarm, so that files can be checked anywhere.
"""

from __future__ import annotations

import asyncio
import posixpath
from typing import NamedTuple

from msgspec.structs import replace

from swarm_agent.access.identities.request_limits import check_spec
from swarm_agent.core.api import readiness
from swarm_agent.core.api.backend import Reader
from swarm_agent.core.http.server import HttpError
from swarm_agent.core.objects.spec import stack_checks
from swarm_agent.core.objects.spec.specs import STACK_LABEL, StackSpec
from swarm_agent.data.backups.control import stack_labels
from swarm_agent.data.failover import stack_standbys
from swarm_agent.data.map.homes import is_scattered
from swarm_agent.stacks.api.preparation import image_digests
from swarm_agent.stacks.api.preparation.build_platforms import assign_platforms
from swarm_agent.stacks.api.preparation.inputs import ComposeOptions, ComposeRequest
from swarm_agent.stacks.api.preparation.project_mounts import resolve_relative_mounts
from swarm_agent.stacks.api.preparation.stack_backups import check_backup
from swarm_agent.stacks.api.preparation.stack_paths import apply_host_paths
from swarm_agent.stacks.api.preparation.swarm_state import add_swarm_state
from swarm_agent.stacks.compose import lost_values, validation
from swarm_agent.stacks.compose.advice import list_volume_notes
from swarm_agent.stacks.compose.budget import MAX_ADMIN_VALUES, MAX_VALUES
from swarm_agent.stacks.compose.relative.paths import NeededMounts
from swarm_agent.stacks.compose.relative.sent_files import MountConsent
from swarm_agent.stacks.compose.sources import Remark, Sources
from swarm_agent.stacks.compose.stack import Project, read_defaults, read_stack
from swarm_agent.stacks.planning import selection, stack_warnings, start_warnings


class PreparedStack(NamedTuple):
    """``warnings`` and ``notes`` are about the files. ``cautions`` are warnings that pass ``--strict``.

    ``note_services``: for each note, the services that it concerns. ``note_mounts``: see ``Remark``.
    """

    project: Project
    spec: StackSpec
    registry_auth: dict[str, str]
    warnings: list[str]
    notes: list[str]
    cautions: list[str]
    note_services: list[list[str]]
    note_mounts: list[tuple[str, ...]]


class StackPreparation:
    """One request to prepare a stack. Its steps raise FilesNeeded if the client has to send more files."""

    def __init__(self, backend: Reader, given: ComposeRequest, options: ComposeOptions) -> None:
        self._backend = backend
        self._given = given
        self._options = options

    async def prepare(self) -> PreparedStack | NeededMounts:
        sources = await self._gather_sources()
        read = self._select(await self._read_project(sources))
        mounted = await self._resolve_safely(sources, read)
        if isinstance(mounted, NeededMounts):
            return mounted
        project = await self._apply_backup_and_host_paths(self._assign_platforms(mounted))
        project, lookups = await self._pin_images(sources, project)
        if self._is_managing:
            inputs = await asyncio.to_thread(lost_values.record_inputs, read, sources.inputs.get(read.name))
            project = replace(project, spec=replace(project.spec, inputs=inputs))
        return self._review(project, lookups)

    async def read_defaults(self) -> str:
        """Return only the choice of defaults, which decides how the client reads its other options."""
        return await asyncio.to_thread(read_defaults, await self._gather_sources(), self._given.name)

    @property
    def _is_managing(self) -> bool:
        return readiness.is_managing(self._backend)

    async def _gather_sources(self) -> Sources:
        backend, given = self._backend, self._given
        sources = Sources(
            files=given.files,
            contents=given.contents,
            environment=given.environment,
            env_files=given.env_files,
            env_set=self._options.env_set,
            env_unset=self._options.env_unset,
            profiles=given.profiles,
            build=self._options.build,
            max_values=MAX_ADMIN_VALUES if self._options.is_admin else MAX_VALUES,
        )
        await readiness.wait_for_start(backend)
        if not self._is_managing:
            return sources
        await backend.staleness()  # waits for recent writes
        deployed = {service.spec.name or "": service.spec for service in backend.store.services.all()}
        running = {spec.labels.get(STACK_LABEL) for spec in deployed.values()}
        inputs = {one.id: one.spec.inputs for one in backend.store.stacks.all() if one.id in running}
        return add_swarm_state(backend, replace(sources, deployed=deployed, inputs=inputs))

    async def _read_project(self, sources: Sources) -> Project:
        """Read the project, and read it again if a service has to build an image that no registry offers."""
        given = self._given
        project = await asyncio.to_thread(read_stack, sources, given.name)
        if not (given.digests and project.buildable):
            return project
        absent: set[str] = set()
        await image_digests.look_up(self._backend, set(project.buildable), given.registries, absent)
        sources = replace(sources, absent_images=frozenset(absent))
        return await asyncio.to_thread(read_stack, sources, given.name) if absent else project

    async def _resolve_safely(self, sources: Sources, project: Project) -> Project | NeededMounts:
        """Validate the project and resolve its mounts, unless that loses deployed values or data."""
        is_allowed = lost_values.ENV_FILE in map(posixpath.basename, self._given.allow_empty)
        check = lost_values.LostValueCheck(sources, project, sources.inputs.get(project.name))
        if not is_allowed:  # first, because a missing value often makes the project invalid too
            await asyncio.to_thread(check.check_values)
        await self._validate(project)
        mounted = await self._resolve_mounts(project)
        if isinstance(mounted, NeededMounts):
            return mounted
        if not is_allowed:
            await asyncio.to_thread(check.check_mounts, mounted)
        await asyncio.to_thread(lost_values.check_directories, sources, mounted)
        return mounted

    async def _validate(self, project: Project) -> None:
        if not self._options.is_admin:  # anchors can multiply a small file
            await asyncio.to_thread(check_spec, project.spec)
        await asyncio.to_thread(stack_checks.check_size, project.name, project.spec, {})
        await asyncio.to_thread(validation.check_project, project)
        if self._is_managing:
            nodes = list(self._backend.store.nodes.all())
            await asyncio.to_thread(validation.check_startable, project, nodes)

    def _select(self, project: Project) -> Project:
        """Leave out the builds of held services. Their specs stay, because others may depend on them."""
        if not self._given.only:
            return project
        only = selection.select_services(project.name, project.spec, self._given.only)
        return replace(project, only=only, builds=tuple(one for one in project.builds if one.service in only))

    async def _resolve_mounts(self, project: Project) -> Project | NeededMounts:
        if not self._options.describes_mounts:
            return project
        given = self._given
        consent = MountConsent(given.locate(given.allow_empty), given.locate(given.send_files))
        return await resolve_relative_mounts(
            self._backend, project, given.folder, given.mounts, consent, is_admin=self._options.is_admin
        )

    def _assign_platforms(self, project: Project) -> Project:
        if not project.builds:
            return project
        if not self._backend.is_manager:
            raise HttpError(
                503, "this node is not a manager, and only managers accept images: connect to one"
            )
        return assign_platforms(project, list(self._backend.store.nodes.all()))

    async def _apply_backup_and_host_paths(self, project: Project) -> Project:
        if not self._is_managing:
            return project
        project = check_backup(self._backend.store, project, is_admin=self._options.is_admin)
        return await apply_host_paths(self._backend, project, is_admin=self._options.is_admin)

    async def _pin_images(self, sources: Sources, project: Project) -> tuple[Project, list[str]]:
        if not self._given.digests:
            return project, []
        return await image_digests.pin_images(
            self._backend, project, sources.deployed, self._options.resolve, self._given.registries
        )

    def _review(self, project: Project, lookups: list[str]) -> PreparedStack:
        """Collect the remarks about the finished project. ``lookups``: the warnings about its images."""
        spec = project.spec
        warnings = [*map(str, project.warnings), *lookups]
        cautions = list(map(str, project.cautions))
        if self._is_managing:
            store = self._backend.store
            warnings += stack_warnings.list_unmet(store, spec)
            cautions += start_warnings.list_exited_workers(store, spec.services)
            spec = replace(spec, origins=validation.list_origins(project))
        labelled = stack_standbys.fill_labels(project.name, stack_labels.fill_labels(spec)).services
        scattered = {s.name for s in labelled if self._is_managing and is_scattered(self._backend.store, s)}
        advice = list_volume_notes(project.name, labelled, project.fields, scattered)
        notes = [*project.notes, *advice]
        logins = image_digests.collect_logins(spec, self._given.registries)
        concerned = _list_concerned(project, notes), [note.mounts for note in notes]
        return PreparedStack(project, spec, logins, warnings, list(map(str, notes)), cautions, *concerned)


def _list_concerned(project: Project, notes: list[Remark]) -> list[list[str]]:
    """Return the services of each note; none if it concerns the whole stack."""
    names = {project.fields[f"service {one.name}"].path: one.name or "" for one in project.spec.services}

    def find(path: str) -> list[str]:
        while path and path not in names:
            path = path.rpartition(".")[0]
        return [names[path]] if path else []

    return [list(note.services) or find(note.path) for note in notes]
