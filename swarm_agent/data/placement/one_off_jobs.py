"""Derives the job of a one-off task from a service. Pure.

The job has the service's task template, without whatever would attract traffic or restart the command.
The first rule that applies chooses its node:

1. A managed volume is used on its owner. If it allows one writer, it is read-only while that may run.
2. The slot has a claim: the task runs where that copy is.
3. The service has local volumes or host paths: the task runs where the slot runs, or ran last.
4. The scheduler chooses among the nodes that have its volumes, and prefers those that run the service.
"""

from __future__ import annotations

from typing import NamedTuple

from msgspec.structs import replace

from swarm_agent.core.control import slot_volumes
from swarm_agent.core.control.impairment import is_impaired
from swarm_agent.core.control.scheduler.feasibility import options_of, state_of
from swarm_agent.core.control.tasks import get_mounts, invalid_node, live
from swarm_agent.core.objects.commands import CreateOneOff
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.errors import FailedPrecondition, InvalidSpec, NotFound
from swarm_agent.core.objects.gotemplate import TemplateBudget, TemplateError, expand
from swarm_agent.core.objects.kept_volumes import complete_spec
from swarm_agent.core.objects.labels import host_paths
from swarm_agent.core.objects.labels.inheritance import AFFINITY, select_inherited
from swarm_agent.core.objects.labels.label_types import LabelHeirs
from swarm_agent.core.objects.labels.options import PREFIX
from swarm_agent.core.objects.spec import defaults, specs, templates
from swarm_agent.core.objects.stored.records import Node, Service, Task
from swarm_agent.core.objects.stored.volume_records import ManagedVolume
from swarm_agent.core.objects.volumes import classify_mount
from swarm_agent.core.store import View
from swarm_agent.data.map import claims, data_map, managed, task_data

_ON_NODE = "node.id=="
_DOCKER_LABELS = (specs.STACK_LABEL, specs.IMAGE_LABEL)


class OneOffDraft(NamedTuple):
    spec: specs.ServiceSpec
    writes_managed: bool
    warnings: list[str]


def derive_job(view: View, source: Service, command: CreateOneOff, id_: str) -> OneOffDraft:
    """Return the job for a command. Raises UserError if the service's data is not available."""
    slot = _choose_slot(view, source, command.slot)
    mounts = get_mounts(view, slot)
    volumes = _list_managed(view, slot)
    node_id = volumes[0].owner if volumes else _find_node(view, source, slot)
    written = {v.id for v in volumes if not mounts[v.id].read_only and managed.is_exclusive(view, v.id)}
    busy = {name for name in written if _has_writer(view, name)}
    template = _complete_template(view, source, slot)
    container = _expand(view, defaults.container(template), replace(slot, node_id=node_id))
    protected = (replace(m, read_only=True) if m.source in busy else m for m in container.mounts or ())
    container = _set_command(replace(container, mounts=tuple(protected) or None), command)
    labels = _inherit_labels(source.spec, command)
    if (node_id or defaults.is_global(source.spec)) and labels.pop(host_paths.CREATE, ""):
        # The job would decide on a new directory from other nodes than the service does.
        labels = host_paths.add_paths(labels, host_paths.REQUIRE, options_of(source).created_paths)
    if not node_id:
        labels[f"{PREFIX}volume-affinity"] = "require"
        rules = (labels.get(AFFINITY), f"service==~{source.spec.name}")
        labels[AFFINITY] = ", ".join(filter(None, rules))
    spec = specs.ServiceSpec(
        name=f"{(source.spec.name or '')[:51]}-run-{id_[-7:]}",
        labels=labels,
        task_template=_derive_template(replace(template, container_spec=container), node_id),
        mode=specs.ServiceMode(replicated_job=specs.ReplicatedJob(max_concurrent=1, total_completions=1)),
        endpoint_spec=specs.EndpointSpec(mode="dnsrr"),
    )
    warnings = [
        f"volume {name} allows one writer, so it is mounted read-only; to write, first scale its service to 0"
        for name in sorted(busy)
    ]
    return OneOffDraft(spec, bool(written - busy), warnings)


def _inherit_labels(source: specs.ServiceSpec, command: CreateOneOff) -> dict[str, str]:
    name, stack = source.name or "", source.labels.get(specs.STACK_LABEL, "")
    variables = {line.partition("=")[0] for line in command.env}
    labels = select_inherited(
        source.labels, LabelHeirs.RUN, (name, name.removeprefix(f"{stack}_")), variables
    )
    return labels | {key: source.labels[key] for key in _DOCKER_LABELS if key in source.labels}


def _complete_template(view: View, source: Service, slot: Task) -> specs.TaskTemplate:
    """Return the template with the kept volumes. Raises UserError if one does not have its data yet."""
    tasks = (task for task in view.tasks.by("service", source.id) if task.slot == slot.slot)
    if paths := slot_volumes.list_uninherited(source, tasks):
        name = source.spec.name
        raise FailedPrecondition(
            f"the data of {min(paths)} is in an anonymous volume, which only its own task can mount. "
            f"Replace that task once, with docker service update --force {name}"
        )
    return complete_spec(source).task_template


def describe_wait(view: View, task: Task) -> str:
    """Name the unavailable node that a task is tied to, if any. The scheduler only blames a constraint."""
    job = None if task.node_id else view.services.get(task.service_id)
    for constraint in defaults.constraints(job.spec.task_template) if job else ():
        node = view.nodes.get(constraint.removeprefix(_ON_NODE))
        if node is not None and (state := state_of(node)):
            return f"the task must run on node {node.description.hostname}, which is {state}"
    return ""


def describe_end(view: View, task: Task) -> str:
    """Return why a task has ended without the command's result, and name its node."""
    node, error = view.nodes.get(task.node_id), task.status.err
    if node is None:
        return (
            "its node was removed"
            if task.node_id
            else error or "it was stopped before it was assigned to a node"
        )
    name = node.description.hostname
    if invalid_node(node) or (is_impaired(node) and not error):
        return f"its node {name} is {state_of(node)}"
    if error:
        return f"on {name}: {error}"
    return f"its node {name} or one of its volumes is no longer available to it"


def _choose_slot(view: View, source: Service, wanted: int) -> Task:
    """Return a sketch of the service's task whose data the command gets."""
    slots = [user.slot for user in data_map.list_slots(view, source)]
    if defaults.mode(source.spec) != "replicated":
        slots = [0]
    if wanted and wanted not in slots:
        raise NotFound(f"service {source.spec.name} has no replica {wanted}")
    return slot_volumes.sketch_task(source, wanted or slots[0])


def _list_managed(view: View, slot: Task) -> list[ManagedVolume]:
    """Only its service may create a managed volume, because that first looks for backups and a pool."""
    found = [one for one in managed.list_mounted(view, slot) if one.epoch and data_map.is_pinned(view, one)]
    for name in sorted(get_mounts(view, slot).keys() - {volume.id for volume in found}):
        if data_map.find_policy(view, name) is not None:
            raise FailedPrecondition(f"volume {name} does not exist yet: start its service once to create it")
    return found


def _has_writer(view: View, name: str) -> bool:
    """A writer that is merely stopping does not count, because the scheduler waits for it."""
    return any(map(live, data_map.list_slot_tasks(view, data_map.list_writers(view, name))))


def _find_node(view: View, source: Service, slot: Task) -> str:
    own = claims.derive_claims(view, slot) if slot_volumes.is_tracked(source) else []
    if not own and options_of(source).volume_affinity != "ignore":
        own = task_data.list_agreed(view, slot)
    for claim in own:
        if claim.current.deleted:
            raise FailedPrecondition(
                f"volume {claim.volume} was deleted from {claim.current.hostname}: see swarmctl volume ls"
            )
    if own:
        return max(own, key=lambda claim: (claim.pending, claim.used_at)).current.node_id
    mounts = defaults.container(complete_spec(source).task_template).mounts or ()
    local = [m for m in mounts if m.source and (m.type != "volume" or not classify_mount(m).shared)]
    ran = [t for t in view.tasks.by("service", source.id) if t.slot == slot.slot and _has_run(t)]
    if all(mount.read_only for mount in local):
        ran = [task for task in ran if local and not invalid_node(view.nodes.get(task.node_id))]
    return max(ran, key=lambda task: (task.ready, task.created_at)).node_id if ran else ""


def _has_run(task: Task) -> bool:
    return bool(task.status.started_at) or task.status.state in (TaskState.COMPLETE, TaskState.FAILED)


def _expand(view: View, container: specs.ContainerSpec, slot: Task) -> specs.ContainerSpec:
    """Expand templates as for the service's task. The job's name and slot would select other data."""
    node = view.nodes.get(slot.node_id)
    unknown = [".Task.ID", ".Task.Name"]
    if node is None:
        unknown += [".Node"] if slot.slot else [".Node", ".Task"]
    context, budget = templates.context(slot, node or Node(id="", spec=specs.NodeSpec())), TemplateBudget()

    def fill(text: str) -> str:
        if "{{" not in text or any(field in text for field in unknown):
            return text
        try:
            return _escape(expand(text, context, templates.FUNCTIONS, budget=budget))
        except TemplateError as error:
            raise InvalidSpec(f"a template of service {slot.service_name} cannot be expanded") from error

    return templates.map_texts(container, fill)


def _escape(text: str) -> str:
    return text.replace("{{", '{{"{{"}}')


def _set_command(container: specs.ContainerSpec, command: CreateOneOff) -> specs.ContainerSpec:
    overridden = {line.partition("=")[0] for line in command.env}
    env = [line for line in container.env or () if line.partition("=")[0] not in overridden]
    entrypoint, args = container.command, command.args
    if command.entrypoint is not None:
        entrypoint, args = (command.entrypoint, args) if command.entrypoint else (args, ())
    return replace(
        container,
        command=entrypoint,
        args=args or None,
        env=(*env, *map(_escape, command.env)) or None,
        user=command.user or container.user,
        dir=command.workdir or container.dir,
        tty=command.tty,
        open_stdin=True,
        labels={key: value for key, value in (container.labels or {}).items() if key == specs.STACK_LABEL},
        hostname=None,  # it resolves on the service's networks
        healthcheck=specs.Healthcheck(test=("NONE",)),
    )


def _derive_template(template: specs.TaskTemplate, node_id: str) -> specs.TaskTemplate:
    placement, resources = template.placement or specs.Placement(), template.resources
    if node_id:
        placement = replace(placement, constraints=(*(placement.constraints or ()), _ON_NODE + node_id))
    if resources is not None and resources.reservations is not None:  # the data's node may have no room
        reserved = replace(resources.reservations, nano_cpus=None, memory_bytes=None)
        resources = replace(resources, reservations=reserved)
    return replace(
        template,
        placement=placement,
        resources=resources,
        networks=template.networks and tuple(replace(one, aliases=None) for one in template.networks),
        restart_policy=specs.RestartPolicy(condition="none"),
        log_driver=specs.DriverSpec(name="none"),  # the output may be a dump, and viewers can read logs
    )
