"""Turns the host paths and devices of a Compose project into service labels, as far as the swarm allows.

A device is mapped if the service already has it. Otherwise the first rule that applies leaves it out:

1. The stack is restricted, or the client is no admin.
2. No node has it among those that the constraints, the service's data and its other devices allow.
3. A node lacks it on which a task has to run: any node of a global service, or one with a slot's volume.
"""

from __future__ import annotations

from collections.abc import Mapping

from msgspec.structs import replace

from swarm_agent.core.api.backend import Reader
from swarm_agent.core.objects.enums import NodeState
from swarm_agent.core.objects.errors import InvalidSpec
from swarm_agent.core.objects.labels import host_paths
from swarm_agent.core.objects.labels.options import options
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.constraints import node_matches
from swarm_agent.core.objects.spec.specs import ServiceSpec
from swarm_agent.core.objects.stored.path_records import PathSurvey
from swarm_agent.core.objects.volumes import list_mounts
from swarm_agent.core.store import Store
from swarm_agent.core.store.policies import get_policy
from swarm_agent.data.api import scoped_surveys
from swarm_agent.stacks.compose.fields import ComposeFields
from swarm_agent.stacks.compose.stack import Project

Surveys = Mapping[str, PathSurvey]


async def apply_host_paths(backend: Reader, project: Project, *, is_admin: bool) -> Project:
    """Return the project with the labels, and with warnings and notes about them. Needs a manager."""
    reading, store = next(iter(project.fields.values())).reading, backend.store
    paths = {path for own in reading.host_paths.values() for path in own}
    paths |= {device.source for own in reading.devices.values() for device in own}
    if not paths:
        return project
    refusal = ""
    if not is_admin or get_policy(store, project.name) is not None:
        refusal = "only admins may map them, in stacks without a policy"
    elif len(paths) > host_paths.MAX_PATHS:
        raise InvalidSpec(f"the stack has more than {host_paths.MAX_PATHS} host paths, so split the stack")
    reading.warnings.clear()  # the project has them, in their condensed form
    surveys = {} if refusal else await scoped_surveys.survey_paths(backend, sorted(paths))
    services = []
    described: set[str] = set()
    for spec in project.spec.services:
        fields = project.fields[f"service {spec.name}"]
        if refusal and fields.path in reading.devices:
            fields.warn("devices", f"the service runs without them: {refusal}")
        for path, create in () if refusal else reading.host_paths.get(fields.path, {}).items():
            if path not in described and (text := _describe(store, surveys[path], create=create)):
                described.add(path)
                fields.note("volumes", f"{path} {text}", (path,) if surveys[path].present else ())
        services.append(spec if refusal else _label_service(store, spec, fields, surveys))
    return replace(
        project,
        spec=replace(project.spec, services=tuple(services)),
        warnings=tuple(dict.fromkeys((*project.warnings, *reading.warnings))),
        notes=tuple(dict.fromkeys((*project.notes, *reading.notes))),
    )


def _label_service(store: Store, spec: ServiceSpec, fields: ComposeFields, surveys: Surveys) -> ServiceSpec:
    paths = fields.reading.host_paths.get(fields.path, {})
    labels = host_paths.add_paths(spec.labels, host_paths.CREATE, (p for p in paths if paths[p]))
    labels = host_paths.add_paths(labels, host_paths.REQUIRE, (p for p in paths if not paths[p]))
    if fields.path in fields.reading.devices and (devices := _select_devices(store, spec, fields, surveys)):
        labels[host_paths.DEVICES] = host_paths.format_devices(devices)
    return replace(spec, labels=labels)


def _describe(store: Store, survey: PathSurvey, *, create: bool) -> str:
    if survey.present:
        if len(survey.present) + len(survey.unknown) >= len(store.nodes):
            return ""
        return f"is only on {_name_nodes(store, survey.present)}, so the tasks run there"
    if survey.unknown:
        return f"was not found, but may be on {_name_nodes(store, survey.unknown)}, where the check failed"
    if survey.existed or not create:
        return "exists on no node and will not be created, so new tasks wait until it exists"
    return "exists on no node, so the first task creates it as a directory, and later tasks run on that node"


def _name_nodes(store: Store, ids: tuple[str, ...]) -> str:
    names = sorted(node.description.hostname for node in filter(None, map(store.nodes.get, ids)))
    return ", ".join(names) if len(names) <= 3 else f"{len(names)} nodes"


def _select_devices(
    store: Store, spec: ServiceSpec, fields: ComposeFields, surveys: Surveys
) -> list[host_paths.DeviceMapping]:
    stored = next(store.services.by("name", (spec.name or "").lower()), None)
    mapped = {one.source for one in options(stored.spec.labels).devices} if stored is not None else set()
    wanted = fields.reading.devices[fields.path]
    nodes, bound = _find_nodes(store, spec)
    paths = fields.reading.host_paths.get(fields.path, {})
    for path in (*paths, *(one.source for one in wanted if one.source in mapped)):
        if surveys[path].present or surveys[path].existed:
            nodes &= set(surveys[path].present)
    selected = list(options(spec.labels).devices)
    for device in wanted:
        present = surveys[device.source].present
        if device.source in mapped:
            why = ""
        elif nodes.isdisjoint(present):
            why = "no available node has it" + (" that the service can run on" if present else "")
        elif lacking := tuple(bound.difference(present)):
            why = f"it is missing on {_name_nodes(store, lacking)}, where the service has to run"
        else:
            why, nodes = "", nodes.intersection(present)
        if why:
            fields.warn("devices", f"the service runs without {device.source}: {why}")
        elif device not in selected:
            selected.append(device)
    return selected


def _find_nodes(store: Store, spec: ServiceSpec) -> tuple[set[str], set[str]]:
    """Return the ids of the nodes on which tasks may run, and of those on which one has to."""
    constraints = defaults.constraints(spec.task_template)
    nodes = {
        node.id
        for node in store.nodes.all()
        if node.status.state != NodeState.DOWN
        and node.spec.availability == "active"
        and node_matches(constraints, node)
    }
    if defaults.is_global(spec):
        return nodes, set(nodes)
    mounts = list_mounts(spec.task_template)
    claims = store.volume_claims.by("service", spec.name) if mounts else ()
    bound = {claim.current.node_id for claim in claims if not claim.retired}
    if any(
        not m.read_only and (m.source or "").startswith("/")
        for m in defaults.container(spec.task_template).mounts or ()
    ):
        # A directory of the same name on the device's node may have other data.
        for stored in store.services.by("name", (spec.name or "").lower()):
            bound |= {task.node_id for task in store.tasks.by("service", stored.id) if task.ready} & nodes
    return nodes, bound
