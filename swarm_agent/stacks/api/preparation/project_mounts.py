"""Gathers what the swarm knows about the relative mounts of a project, for ``stacks.compose.relative``."""

from __future__ import annotations

import asyncio
import posixpath
from collections.abc import Iterable, Iterator, Mapping, Sequence

from msgspec.structs import replace

from swarm_agent.access.api.scoped_backend import ScopedBackend
from swarm_agent.core.api import readiness
from swarm_agent.core.api.backend import Reader
from swarm_agent.core.objects.data_surveys import DataQuery
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.constraints import node_matches
from swarm_agent.core.objects.spec.contents import content_ids
from swarm_agent.core.objects.spec.project_files import MAX_BYTES, MAX_ENTRIES
from swarm_agent.core.objects.stored.path_records import HostPath
from swarm_agent.core.objects.stored.records import Service
from swarm_agent.core.store import View
from swarm_agent.core.store.policies import get_policy
from swarm_agent.data.api import scoped_surveys
from swarm_agent.stacks.api.preparation.stack_backups import resolve_folders
from swarm_agent.stacks.api.stack_draft import list_of_stack
from swarm_agent.stacks.compose.lost_values import ENV_FILE
from swarm_agent.stacks.compose.relative.backed_up import CheckoutCoverage, note_sent
from swarm_agent.stacks.compose.relative.decisions import DeployedMounts, MountResolver, PathOnNodes
from swarm_agent.stacks.compose.relative.declared_data import check_declared
from swarm_agent.stacks.compose.relative.left_data import LeftData
from swarm_agent.stacks.compose.relative.paths import LocalPath, MountedPath, NeededMounts, list_paths
from swarm_agent.stacks.compose.relative.sent_files import MountConsent, SentFiles
from swarm_agent.stacks.compose.sources import Remark
from swarm_agent.stacks.compose.stack import BadProject, Project

MAX_PATHS = 500  # each has up to two candidates on the nodes


async def resolve_relative_mounts(
    backend: Reader,
    project: Project,
    folder: str,
    local: Mapping[str, LocalPath],
    consent: MountConsent,
    *,
    is_admin: bool,
) -> Project | NeededMounts:
    """Return the project with its final mounts and the notes about them, or what the client has to send."""
    paths = await asyncio.to_thread(list_paths, project, folder)
    project = check_declared(_check_consent(project, paths, consent), folder, paths, consent)
    if not paths:
        return project
    if not readiness.is_managing(backend):
        text = "must exist on the nodes, because only a manager can send it. Connect to one"
        return replace(project, notes=(*project.notes, *(path.remark(text) for path in paths)))
    if len(paths) > MAX_PATHS:
        text = (
            f"exceeds the limit of {MAX_PATHS} relative paths in a stack: mount whole folders, or split the "
            "stack"
        )
        raise BadProject((paths[MAX_PATHS].remark(text),))
    store = backend.store
    policy = get_policy(store, project.name)
    is_restricted = policy is not None or isinstance(backend, ScopedBackend)
    known = () if is_restricted else list(store.tables[HostPath].all())
    deployed = DeployedMounts(
        (service.spec for service in list_of_stack(store, Service, project.name)),
        (name for node in store.nodes.all() for name in node.description.volumes),
        policy.spec.bind_mounts if policy else (),
        [one.id for one in known if one.seen and not any(store.services.by("host-path", one.id))],
        [one.id for one in known if one.seen and project.name in one.writers],
    )
    paths = [deployed.recognize(path, is_requested=path.absolute in consent.send_files) for path in paths]
    files = _read_sent_files(store, project.name)
    candidates = {one: path for path in paths for one in deployed.list_candidates(path)}
    on_nodes = await _survey(backend, project.name, candidates) if candidates and not is_restricted else {}
    resolver = MountResolver(project, paths, deployed, on_nodes, files, consent)
    coverage = None
    if project.spec.backup is not None and is_admin and not is_restricted:
        coverage = CheckoutCoverage(
            project, paths, deployed, on_nodes, [s.spec for s in store.services.all()]
        )
    queries = (coverage.build_queries() if coverage else {}) | await asyncio.to_thread(resolver.build_queries)
    if not queries.keys() <= local.keys():
        return NeededMounts(queries, MAX_BYTES, MAX_ENTRIES)
    if sent := coverage.list_sent(local) if coverage else []:
        on_nodes = on_nodes | {path.absolute: PathOnNodes() for path in sent}
        resolver = MountResolver(note_sent(project, sent), paths, deployed, on_nodes, files, consent)
    left = await _find_left_data(backend, folder, list(filter(deployed.may_leave_data, paths)), deployed)
    project = await asyncio.to_thread(resolver.resolve, local, left)
    return resolve_folders(coverage.add_directories(project, local) if coverage else project, paths)


def _check_consent(project: Project, paths: Sequence[MountedPath], consent: MountConsent) -> Project:
    """Only warn of an unknown path, because its service may be in an inactive profile."""
    allowed = {one for one in consent.allow_empty if posixpath.basename(one) != ENV_FILE}
    unknown = sorted((allowed | consent.send_files) - {path.absolute for path in paths})
    place = next(iter(project.fields.values())).place
    cautions = (
        Remark(*place, "", f"an option names {one}, but the project has no such relative mount")
        for one in unknown
    )
    return replace(project, cautions=(*project.cautions, *cautions))


def _read_sent_files(view: View, stack: str) -> SentFiles:
    configs: dict[str, dict[str, bytes]] = {}
    for service in list_of_stack(view, Service, stack):
        own = configs[service.spec.name or ""] = {}
        revision = view.revisions.get(service.revision_id)
        for content in filter(None, map(view.contents.get, content_ids(revision) if revision else ())):
            if config := view.configs.get(content.owner):
                own[config.spec.name or ""] = content.data
    return SentFiles(configs)


async def _find_left_data(
    backend: Reader, folder: str, paths: Sequence[MountedPath], deployed: DeployedMounts
) -> list[LeftData]:
    """Search the nodes for Compose's data. Raises BadProject if one cannot search for a new path."""
    if not paths:
        return []
    new = [path for path in paths if not deployed.is_known(path)]
    projects = [paths[0].stack.lower(), *([posixpath.basename(folder).lower()] if new else [])]
    query = DataQuery(projects=tuple(projects), paths=tuple(path.relative for path in paths), folder=folder)
    reports, left = await scoped_surveys.survey_data(backend, query), []
    for node in filter(None, map(backend.store.nodes.get, reports)):
        report, host = reports[node.id], node.description.hostname
        if report.error and (unchecked := [one for one in new if _may_mount(backend.store, node.id, one)]):
            text = (
                f"may have data on {host}, but that node could not check the path ({report.error}). Try "
                "again when the node is ready, exclude the node with a constraint, or use a named volume"
            )
            raise BadProject(tuple(path.remark(text) for path in unchecked))
        left += [LeftData(host, one) for one in report.folders]
    return left


def _list_used(view: View, stack: str) -> Iterator[str]:
    """Yield the sources that have existed, because the engine creates no container without them."""
    for service in list_of_stack(view, Service, stack):
        tasks = view.tasks.by("service", service.id)
        ids = {one.revision_id for one in tasks if one.status.container and one.status.container.container_id}
        for revision in filter(None, map(view.revisions.get, ids)):
            yield from (mount.source or "" for mount in defaults.container(revision.template).mounts or ())


async def _survey(backend: Reader, stack: str, paths: Mapping[str, MountedPath]) -> dict[str, PathOnNodes]:
    found = await scoped_surveys.survey_paths(backend, sorted(paths))
    used = set(_list_used(backend.store, stack))
    names = {node.id: node.description.hostname for node in backend.store.nodes.all()}

    def name(ids: Iterable[str]) -> list[str]:
        return sorted(names.get(id_) or id_ for id_ in ids)

    on_nodes = {}
    for path, one in found.items():
        was_used = one.existed or path in used
        unknown = [id_ for id_ in one.unknown if was_used or _may_mount(backend.store, id_, paths[path])]
        on_nodes[path] = PathOnNodes(name(one.present), name(unknown), was_used)
    return on_nodes


def _may_mount(view: View, node_id: str, path: MountedPath) -> bool:
    node = view.nodes.get(node_id)
    constraints = (defaults.constraints(use.service.task_template) for use in path.uses)
    return node is None or any(node_matches(one, node) for one in constraints)
