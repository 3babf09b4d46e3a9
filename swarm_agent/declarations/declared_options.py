"""Which options tasks have declared for a service, and which of them a task omits. Pure.

1. A label of the service lists them. It starts with a task that creates the service or is its whole
   specification, and later tasks add the options that they state.
2. Without the label, nobody knows who has set an option, so all count as declared, except the count.
3. An omitted option matters only if resetting it would change the service.
4. A stack's service gets no label, because its file declares options too.
"""

from __future__ import annotations

from typing import Any

from swarm_agent.core.objects.json_types import Json
from swarm_agent.core.objects.spec.specs import STACK_LABEL
from swarm_agent.declarations.exclusive import is_default
from swarm_agent.declarations.option_labels import OPTION_LABELS, SECRET_ENV
from swarm_agent.declarations.options import ServiceOptions
from swarm_agent.declarations.service_fields import KEEP_COUNT, get_mode
from swarm_agent.shared.assignments import FieldAssignment, FieldPath, apply, get_field
from swarm_agent.shared.option_values import Invalid
from swarm_agent.shared.version_labels import remove_own_labels

DECLARED_LABEL = "swarm-agent-declared"
RECORD = ("Labels", DECLARED_LABEL)
_CONTAINER = "TaskTemplate.ContainerSpec"
_UPDATE = "parallelism delay failure_action monitor max_failure_ratio order"
_RESOURCES = "cpus=NanoCPUs memory=MemoryBytes"
# The option that has suboptions, the section of the spec, and the options with their fields if these differ.
_SECTIONS = (
    ("", "", "labels"),
    ("", "Labels", f"secret_env={SECRET_ENV}"),
    ("", "Mode.Replicated", "replicas"),
    ("", "Mode.ReplicatedJob", "replicas=TotalCompletions max_concurrent"),
    ("", "EndpointSpec", "publish=Ports endpoint_mode=Mode"),
    ("", "TaskTemplate", "networks logging=LogDriver"),
    ("", _CONTAINER, "command args env container_labels=Labels secrets configs mounts stop_grace_period"),
    ("", _CONTAINER, "stop_signal user working_dir=Dir hostname hosts groups init read_only tty=TTY"),
    ("", _CONTAINER, "cap_add=CapabilityAdd cap_drop=CapabilityDrop sysctls ulimits"),
    ("", f"{_CONTAINER}.DNSConfig", "dns=Nameservers dns_search=Search dns_options=Options"),
    ("healthcheck.", f"{_CONTAINER}.Healthcheck", "test interval timeout start_period retries"),
    ("placement.", "TaskTemplate.Placement", "constraints preferences replicas_max_per_node=MaxReplicas"),
    ("limits.", "TaskTemplate.Resources.Limits", f"{_RESOURCES} pids"),
    ("reservations.", "TaskTemplate.Resources.Reservations", _RESOURCES),
    ("restart_config.", "TaskTemplate.RestartPolicy", "condition delay max_attempts window"),
    ("update_config.", "UpdateConfig", _UPDATE),
    ("rollback_config.", "RollbackConfig", _UPDATE),
)
OPTIONS: dict[FieldPath, str] = {
    (*filter(None, section.split(".")), field or option.title().replace("_", "")): parent + option
    for parent, section, words in _SECTIONS
    for option, _equals, field in (word.partition("=") for word in words.split())
}


def read(spec: Json) -> set[str] | None:
    """Return the declared options, or None if the service has no record."""
    text = get_field(spec, RECORD)
    return None if text is None else set(text.split(","))


def write(spec: Json, declared: set[str] | None) -> Json:
    """Return the spec with this record, or without one."""
    if STACK_LABEL in (spec.get("Labels") or {}):
        declared = None
    if declared is None and read(spec) is None:
        return spec
    text = None if declared is None else ",".join(sorted(declared))
    return apply(spec, [FieldAssignment(RECORD, text)])


def list_stated(options: ServiceOptions) -> set[str]:
    """Return the options that a task states. ``env`` stands for ``env_files`` too."""

    def is_stated(option: str) -> bool:
        parent, _dot, name = option.rpartition(".")
        return getattr(getattr(options, parent) if parent else options, name, None) is not None

    stated = set(filter(is_stated, ("image", "mode", *OPTIONS.values())))
    return stated if options.env_files is None else {*stated, "env"}


def list_effective(spec: Json, bare: Json) -> set[str]:
    """Return the options that ``spec`` has, and that differ in the spec ``bare``."""
    found = set()
    for path, option in OPTIONS.items():
        old, new = (_read_field(one, path) for one in (spec, bare))
        if old != new and not is_default(path, old):
            found.add(option)
    return found if get_mode(spec) == "replicated" else {*found, "mode"}


def _read_field(spec: Json, path: FieldPath) -> Any:
    value = get_field(spec, path)
    if path != ("Labels",):
        return value
    labels = remove_own_labels(value or {})  # these and the next belong to other options
    return {name: text for name, text in labels.items() if name not in OPTION_LABELS} or None


def select_declared(options: set[str], declared: set[str] | None) -> set[str]:
    """Return those of the options that a task has declared, or may have."""
    return options - {"replicas"} if declared is None else options & declared


def renew(declared: set[str] | None, stated: set[str], options: ServiceOptions) -> set[str] | None:
    """Return the record after a task that updates the service."""
    if options.image is not None and options.exclusive is not False:
        return stated - {"replicas"} if options.replicas == KEEP_COUNT else stated
    return None if declared is None else declared | stated


def build_refusal(omitted: set[str], declared: set[str] | None) -> Invalid:
    names = ", ".join(sorted(omitted))
    origin = (
        "the service has, from the docker command, a stack or a module before 0.13"
        if declared is None
        else "an earlier task has declared"
    )
    return Invalid(
        "exclusive",
        f"must be set, because this task omits {names}, which {origin}. Nothing was changed. "
        "Set exclusive: true to reset what the task omits, or exclusive: false to keep it",
    )
