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
from swarm_agent.core.objects import features
from swarm_agent.core.objects.spec import stack_checks
from swarm_agent.core.objects.spec.specs import StackSpec
from swarm_agent.data.backups.control import stack_labels
from swarm_agent.data.failover import stack_standbys
from swarm_agent.data.map.homes import is_scattered
from swarm_agent.stacks.api.preparation import image_digests
from swarm_agent.stacks.api.preparation.build_platforms import assign_platforms
from swarm_agent.stacks.api.preparation.inputs import ComposeOptions, ComposeRequest
from swarm_agent.stacks.api.preparation.project_mounts import resolve_relative_mounts
from swarm_agent.stacks.api.preparation.stack_backups import check_backup, check_standbys
from swarm_agent.stacks.api.preparation.stack_paths import apply_host_paths
from swarm_agent.stacks.api.preparation.swarm_state import add_swarm_state
from swarm_agent.stacks.compose import blanked_variables, validation
from swarm_agent.stacks.compose.advice import list_volume_notes
from swarm_agent.stacks.compose.budget import MAX_ADMIN_VALUES, MAX_VALUES
from swarm_agent.stacks.compose.relative.paths import NeededMounts
from swarm_agent.stacks.compose.relative.sent_files import MountConsent
from swarm_agent.stacks.compose.sources import FilesNeeded, Remark, Sources
from swarm_agent.stacks.compose.stack import Project, read_defaults, read_stack
from swarm_agent.stacks.planning import databases, renamed_stacks, selection, stack_warnings, start_warnings


class PreparedStack(NamedTuple):
    """``warnings`` and ``notes`` are about the files. ``cautions`` are warnings that pass ``--strict``.

    ``note_services``: for each note, the services that it concerns. ``note_mounts``: see ``Remark``.
    ``falls_back``: a caution is about deployed values that the defaults of variables replace.
    """

    project: Project
    spec: StackSpec
    registry_auth: dict[str, str]
    warnings: list[str]
    notes: list[str]
    cautions: list[str]
    note_services: list[list[str]]
    note_mounts: list[tuple[str, ...]]
    falls_back: bool = False


class StackPreparation:
    """One request to prepare a stack. Its steps raise FilesNeeded if the client has to send more files."""

    def __init__(self, backend: Reader, given: ComposeRequest, options: ComposeOptions) -> None:
        self._backend = backend
        self._given = given
        self._options = options

    async def prepare(self) -> PreparedStack | NeededMounts:
        sources = await self._gather_sources()
        project = await self._read_project(sources)
        blanked = await self._check_variables(sources, project)
        await self._validate(project)
        mounted = await self._resolve_mounts(self._select(project))
        if isinstance(mounted, NeededMounts):
            return mounted
        fallbacks = await self._list_fallbacks(sources, mounted)
        project = self._assign_platforms(replace(mounted, cautions=(*mounted.cautions, *blanked, *fallbacks)))
        project = await self._apply_backup_and_host_paths(project)
        project, lookups = await self._pin_images(sources, project)
        return self._review(project, lookups)._replace(falls_back=bool(fallbacks))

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
            profiles=given.profiles,
            build=self._options.build,
            max_values=MAX_ADMIN_VALUES if self._options.is_admin else MAX_VALUES,
        )
        await readiness.wait_for_start(backend)
        if not self._is_managing:
            return sources
        await backend.staleness()  # waits for recent writes
        deployed = {service.spec.name or "": service.spec for service in backend.store.services.all()}
        return add_swarm_state(backend, replace(sources, deployed=deployed))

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

    async def _check_variables(self, sources: Sources, project: Project) -> list[Remark]:
        """Refuse to blank deployed values if the previous deployment read an env file, and otherwise warn."""
        reported = self._options.env_file
        if get_previous(self._backend, project.name) != "read":
            return await asyncio.to_thread(list_blanked, sources, project, self._given, reported)
        await asyncio.to_thread(refuse_blanked, sources, project, self._given, reported)
        return []

    async def _list_fallbacks(self, sources: Sources, project: Project) -> list[Remark]:
        """Follows the mounts, because the deployed services have volumes in place of relative paths."""
        if get_previous(self._backend, project.name) == "missing":
            return []
        reported = self._options.env_file
        return await asyncio.to_thread(list_fallbacks, sources, project, self._given, reported)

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
        if self._backend.store.feature_level < features.LEVEL_8:
            raise HttpError(501, "services with build: need feature level 8: upgrade all managers")
        return assign_platforms(project, list(self._backend.store.nodes.all()))

    async def _apply_backup_and_host_paths(self, project: Project) -> Project:
        if not self._is_managing:
            return project
        check_standbys(self._backend.store, project)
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
            cautions += renamed_stacks.list_warnings(store, project.name, spec)
            cautions += start_warnings.list_exited_workers(store, spec.services)
            cautions += databases.list_replaced_volumes(
                store, replace(spec, services=project.list_deployed())
            )
            spec = self._record_sources(project)
        labelled = stack_standbys.fill_labels(project.name, stack_labels.fill_labels(spec)).services
        scattered = {s.name for s in labelled if self._is_managing and is_scattered(self._backend.store, s)}
        advice = list_volume_notes(project.name, labelled, project.fields, scattered)
        notes = [*project.notes, *advice]
        logins = image_digests.collect_logins(spec, self._given.registries)
        concerned = _list_concerned(project, notes), [note.mounts for note in notes]
        return PreparedStack(project, spec, logins, warnings, list(map(str, notes)), cautions, *concerned)

    def _record_sources(self, project: Project) -> StackSpec:
        """Return the spec with where its parts came from, as far as the leader understands that."""
        spec, level = project.spec, self._backend.store.feature_level
        if level >= features.LEVEL_10:
            spec = replace(spec, origins=validation.list_origins(project))
        if level >= features.LEVEL_12:
            spec = replace(spec, env_file=classify_env_file(self._given, self._options.env_file))
        return spec


def _list_concerned(project: Project, notes: list[Remark]) -> list[list[str]]:
    """Return the services of each note; none if it concerns the whole stack."""
    names = {project.fields[f"service {one.name}"].path: one.name or "" for one in project.spec.services}

    def find(path: str) -> list[str]:
        while path and path not in names:
            path = path.rpartition(".")[0]
        return [names[path]] if path else []

    return [list(note.services) or find(note.path) for note in notes]


# Keeps a deployment without its .env from blanking or silently changing the values of a running stack.


def classify_env_file(given: ComposeRequest, reported: str) -> str | None:
    """Return ``StackSpec.env_file``. A .env that a service or an included project has read counts too."""
    found = (posixpath.basename(path) for path, content in given.contents.items() if content is not None)
    if given.env_files or reported == "read" or blanked_variables.ENV_FILE in found:
        return "read"
    return "missing" if reported else None


def get_previous(backend: Reader, name: str) -> str | None:
    """Return the ``StackSpec.env_file`` of a stack's previous deployment; None if it is unknown."""
    stack = backend.store.stacks.get(name) if readiness.is_managing(backend) else None
    return stack.spec.env_file if stack is not None else None


def refuse_blanked(sources: Sources, project: Project, given: ComposeRequest, env_file: str) -> None:
    """Raise BadProject if deployed values would be lost for lack of a .env. May raise FilesNeeded."""
    blanked = blanked_variables.list_blanked(sources, project) if _may_lack_file(given, env_file) else {}
    if blanked and _lacks_file(given, env_file):
        raise blanked_variables.build_refusal(project, blanked)


def list_blanked(sources: Sources, project: Project, given: ComposeRequest, env_file: str) -> list[Remark]:
    """Warn of deployed values that are lost, in a stack that may take its variables from the shell."""
    return blanked_variables.list_warnings(sources, project) if _is_reported_missing(given, env_file) else []


def list_fallbacks(sources: Sources, project: Project, given: ComposeRequest, env_file: str) -> list[Remark]:
    """Warn of deployed values that defaults replace for lack of a .env."""
    return blanked_variables.list_fallbacks(sources, project) if _is_reported_missing(given, env_file) else []


def _is_reported_missing(given: ComposeRequest, env_file: str) -> bool:
    """A client before 0.10.0 gets no warning, because it fails if asked for a file that it cannot read."""
    return env_file == "missing" and _may_lack_file(given, env_file)


def _may_lack_file(given: ComposeRequest, env_file: str) -> bool:
    is_allowed = blanked_variables.ENV_FILE in map(posixpath.basename, given.allow_empty)
    return not (is_allowed or given.env_files or env_file == "read")


def _lacks_file(given: ComposeRequest, env_file: str) -> bool:
    (path,) = given.locate([blanked_variables.ENV_FILE])
    if not env_file and path not in given.contents:  # a client before 0.10.0
        raise FilesNeeded((path,))
    return bool(env_file) or given.contents[path] is None
