"""Turns the steps of ``pre_start`` into jobs that run in order, and that their service awaits.

A step has its service's ``INHERITED`` fields, and the labels whose declarations name steps as their heirs.
``services.py`` reads a step with ``per_replica: true``, and warns of all that remain.
The service's time limit applies to each step. The service keeps it only if it is a job, or is awaited.
"""

from __future__ import annotations

from functools import partial

from swarm_agent.core.objects.labels.inheritance import select_inherited
from swarm_agent.core.objects.labels.label_types import LabelHeirs
from swarm_agent.core.objects.labels.options import PREFIX
from swarm_agent.core.objects.spec.specs import STEP_LABEL
from swarm_agent.core.objects.volumes import TEMPLATED
from swarm_agent.stacks.compose.names import StackNames
from swarm_agent.stacks.compose.nodes import YamlNode, scalar_text
from swarm_agent.stacks.compose.short_forms import Folder, long_service
from swarm_agent.stacks.compose.sources import Reading

# A test requires each field of a service to be in INHERITED or in OWN.
_SETTINGS = (  # a step may replace these
    *("cap_add", "cap_drop", "group_add", "read_only", "security_opt", "sysctls", "ulimits", "user"),
    *("cpus", "mem_limit", "mem_swappiness", "memswap_limit", "oom_score_adj", "pids_limit", "shm_size"),
    *("dns", "dns_opt", "dns_search", "extra_hosts", "image", "isolation", "logging", "tmpfs"),
)
INHERITED = (
    *_SETTINGS,
    *("configs", "depends_on", "env_file", "network_mode", "platform", "secrets", "volumes"),
    *("build", "deploy", "environment", "networks"),  # in part: see ``_build_job``
)
OWN = (
    *("command", "entrypoint", "init", "stdin_open", "tty", "working_dir"),  # of another program
    *(
        "healthcheck",
        "pre_start",
        "profiles",
        "restart",
        "scale",
        "stop_grace_period",
        "stop_signal",
        "triggers",
    ),
    *("container_name", "hostname", "label_file", "labels", "links", "ports"),  # they attract traffic
    *("devices", "pid", "privileged"),  # access to the host
    *("mem_reservation", "volumes_from"),
)
_STEP_FIELDS = (*_SETTINGS, "command", "environment", "privileged", "working_dir")
_LIMIT_FIELDS = {"cpus": "cpus", "memory": "mem_limit", "pids": "pids_limit"}
_MAX_NAME = 63
_LIMIT, _STEP_LIMIT = f"{PREFIX}job.timeout", f"{PREFIX}pre-start.timeout"


def add_jobs(tree: YamlNode, reading: Reading, names: StackNames) -> YamlNode:
    """Return the tree with the jobs ``SERVICE-pre-start``, ``SERVICE-pre-start-2`` and so on."""
    is_restricted = names.stack in reading.sources.policies  # its quota or its images could refuse the jobs
    awaited = _list_awaited(tree)
    services: dict[str, YamlNode] = {}
    for key, service in tree.get("services").mapping.items():
        steps = {
            f"{key}-pre-start{f'-{number}' if number > 1 else ''}": step
            for number, step in enumerate(service.get("pre_start").sequence, 1)
        }
        are_free = all(one not in names.services and len(names.scoped(one)) <= _MAX_NAME for one in steps)
        can_wait = f"{PREFIX}depends-on" not in service.get("deploy").get("labels").mapping
        is_possible = steps and are_free and can_wait and not _has_templated_mount(service, names)
        if is_possible and not is_restricted and all(map(_runs_once, steps.values())):
            _warn_of_anonymous_volumes(key, service, reading)
            services |= _split_service(key, service, steps, reading, names)
        else:
            services[key] = _limit_init_container(service)
        if steps and key not in awaited:
            services[key] = _drop_limit(services[key])
    return tree.put(("services",), tree.get("services")._replace(value=services)) if services else tree


def _list_awaited(tree: YamlNode) -> set[str]:
    return {
        name
        for service in tree.get("services").mapping.values()
        for name, entry in service.get("depends_on").mapping.items()
        if entry.get("condition").value == "service_completed_successfully"
    }


def _limit_init_container(service: YamlNode) -> YamlNode:
    """Give the time limit to a step that runs before each task, unless it has its own."""
    labels = service.get("deploy").get("labels").mapping
    has_step = any(
        one.get("per_replica").value in (True, "true") for one in service.get("pre_start").sequence
    )
    if not has_step or _LIMIT not in labels or _STEP_LIMIT in labels or labels[_LIMIT].value in (0, "0"):
        return service
    return service.put(("deploy", "labels", _STEP_LIMIT), labels[_LIMIT])


def _drop_limit(service: YamlNode) -> YamlNode:
    labels = service.get("deploy").get("labels")
    if _LIMIT not in labels.mapping or str(service.get("deploy").get("mode").value).endswith("-job"):
        return service
    others = {name: node for name, node in labels.mapping.items() if name != _LIMIT}
    return service.put(("deploy", "labels"), labels._replace(value=others))


def _has_templated_mount(service: YamlNode, names: StackNames) -> bool:
    """A job has its own name and slot, so a template would give it another volume."""
    declared = names.declared["volumes"]
    sources = (mount.get("source").value for mount in service.get("volumes").mapping.values())
    texts = (one for one in sources if isinstance(one, str))
    return any(TEMPLATED in (declared[one].name if one in declared else one) for one in texts)


def _warn_of_anonymous_volumes(key: str, service: YamlNode, reading: Reading) -> None:
    for target, mount in service.get("volumes").mapping.items():
        if mount.get("type").value in (None, "volume") and not mount.get("source").value:
            text = f"the steps do not share the anonymous volume at {target} with their service"
            reading.warn(mount.place, f"services.{key}.pre_start", text)


def _runs_once(step: YamlNode) -> bool:
    fields = {key for key in step.mapping if key != "per_replica" and not key.startswith("x-")}
    is_once = step.get("per_replica").value in (None, False, "false")
    return is_once and bool(fields & {"command", "image"}) and fields <= {*_STEP_FIELDS}


def _split_service(
    key: str, service: YamlNode, steps: dict[str, YamlNode], reading: Reading, names: StackNames
) -> dict[str, YamlNode]:
    jobs = {}
    waiting = plain = service.put(("pre_start",), YamlNode(None, service.place))
    counts = (service.get("scale").value, service.get("deploy").get("replicas").value)
    for name, step in () if 0 in counts or "0" in counts else steps.items():
        reading.input.charge_copy(step.place, sum(len(one.mapping) + 1 for one in service.mapping.values()))
        job = _build_job(waiting, long_service(step, Folder("", "", reading.input)), (key, names.scoped(key)))
        jobs[name] = job.put(("deploy", "labels", STEP_LABEL), YamlNode(names.scoped(key), step.place))
        completed = YamlNode("service_completed_successfully", step.place)
        waiting = plain.put(("depends_on", name, "condition"), completed)
    return {key: waiting, **jobs}


def _build_job(service: YamlNode, step: YamlNode, names: tuple[str, str]) -> YamlNode:
    at, deploy = partial(YamlNode, place=step.place), service.get("deploy")
    fields = {key: node for key, node in service.mapping.items() if key in INHERITED}
    fields |= {key: node for key, node in step.mapping.items() if key in _STEP_FIELDS}
    if "image" in fields:  # services with the same image: share a build anyway
        fields.pop("build", None)
    fields["environment"] = at(service.get("environment").mapping | step.get("environment").mapping)
    fields["networks"] = at(dict.fromkeys(service.get("networks").mapping, at(None)))  # without the aliases
    # The step's own limits win. Nothing is reserved, because the data's node may have no room.
    limits = deploy.get("resources").get("limits").mapping
    kept = {key: node for key, node in limits.items() if _LIMIT_FIELDS.get(key) not in step.mapping}
    fields["deploy"] = at(
        {
            "mode": at("replicated-job"),
            "placement": deploy.get("placement"),
            "resources": at({"limits": at(kept)} if kept else None),
            "labels": at(_inherit_labels(deploy.get("labels"), step, names)),
        }
    )
    return at({**fields, "restart": at("no")})


def _inherit_labels(labels: YamlNode, step: YamlNode, names: tuple[str, str]) -> dict[str, YamlNode]:
    nodes = labels.mapping
    texts = {
        key: scalar_text(one.value) for key, one in nodes.items() if isinstance(one.value, str | int | float)
    }
    try:
        found = select_inherited(texts, LabelHeirs.STEP, names, step.get("environment").mapping)
    except ValueError:  # the service is refused for it
        return {}
    return {key: nodes[key]._replace(value=value) for key, value in found.items()}
