"""Builds what a task wants of a service, and compares it with the stored spec. Pure.

``before`` is always the stored spec without the label of ``declared_options``, or the base of a new service.
"""

from __future__ import annotations

from dataclasses import dataclass, field

from msgspec.structs import replace

from swarm_agent.core.objects.json_types import Json
from swarm_agent.declarations import declared_options, exclusive, option_labels, service_fields
from swarm_agent.declarations.options import ServiceOptions, ServiceSettings
from swarm_agent.declarations.service_fields import CONTAINER, IMAGE, KEEP_COUNT, LABELS, TEMPLATE, ObjectIds
from swarm_agent.shared import hidden_values, version_labels
from swarm_agent.shared.assignments import FieldAssignment, apply, difference, get_field
from swarm_agent.shared.image_names import strip_digest
from swarm_agent.shared.option_values import Invalid
from swarm_agent.shared.version_labels import CurrentVersions

_FORCE_UPDATE = (*TEMPLATE, "ForceUpdate")


@dataclass(frozen=True)
class NamedObjects:
    """What the swarm has under the names that a task uses."""

    ids: ObjectIds
    versions: CurrentVersions
    image: str = ""  # with its digest, if the task resolves it


@dataclass(frozen=True)
class WantedSpec:
    assignments: list[FieldAssignment]
    reset: list[str] = field(default_factory=list)  # the paths that change only because they are omitted
    record: Json = field(default_factory=dict)  # of ``filled_values``


def check_options(options: ServiceOptions) -> None:
    """Refuse what is invalid whatever the swarm contains."""
    service_fields.check_name(options.name)
    if options.exclusive and options.state == "present" and options.image is None:
        raise Invalid(
            "image",
            "is required with exclusive, because the task's options are then the service's whole "
            "specification",
        )
    service_fields.list_assignments(options)
    if options.revision is not None and options.state != "rolled_back":
        raise Invalid("revision", "needs state: rolled_back")
    if options.state == "rolled_back":
        for name in (*ServiceSettings.__struct_fields__, "exclusive", "recreate", "force_update"):
            if getattr(options, name) is not None and getattr(options, name) is not False:
                raise Invalid(name, "cannot be combined with state: rolled_back")


def make_exclusive(options: ServiceOptions) -> ServiceOptions:
    """Return the options with those that ``exclusive`` implies."""
    return replace(
        options,
        exclusive=True,
        mode=options.mode or "replicated",
        labels=options.labels or {},
        publish=options.publish or [],
        secret_env=options.secret_env or {},
    )


def must_resolve(options: ServiceOptions, before: Json) -> bool:
    """Return whether the task needs its image's digest from the registry."""
    if options.image is None or "@" in options.image or options.resolve_image == "never":
        return False
    is_same = strip_digest(get_field(before, IMAGE)) == strip_digest(options.image)
    return not is_same or options.resolve_image == "always"


def list_stated(options: ServiceOptions, named: NamedObjects, before: Json) -> list[FieldAssignment]:
    """Return the assignments of the options that the task states."""
    found = option_labels.add_labels(service_fields.list_assignments(options, named.ids), options, before)
    return [
        FieldAssignment(IMAGE, named.image) if named.image and one.path == IMAGE else one for one in found
    ]


def list_named_kinds(options: ServiceOptions) -> list[str]:
    """Return the kinds of content whose versions the task decides."""
    given = {"secret": options.secrets, "config": options.configs}
    return [kind for kind, files in given.items() if options.exclusive or files is not None]


def complete(
    stated: list[FieldAssignment], options: ServiceOptions, named: NamedObjects, before: Json
) -> WantedSpec:
    """Add the current versions of secrets and configs and, with ``exclusive``, reset all that is omitted."""
    if options.exclusive:
        labels = version_labels.build_labels(apply({}, stated), before, named.versions)
        keeps_count = options.replicas == KEEP_COUNT
        return WantedSpec(*exclusive.complete(stated, before, labels, keeps_count=keeps_count))
    old = before.get("Labels") or {}
    spec = apply(before | {"Labels": version_labels.remove_own_labels(old)}, stated)
    own = version_labels.build_labels(spec, before, named.versions, list_named_kinds(options))
    if any(one.path == LABELS for one in stated):
        return WantedSpec(
            [FieldAssignment(LABELS, one.value | own) if one.path == LABELS else one for one in stated]
        )
    names = sorted({*version_labels.list_own_labels(old), *own})
    return WantedSpec([*stated, *(FieldAssignment((*LABELS, name), own.get(name)) for name in names)])


def compare(
    wanted: WantedSpec, options: ServiceOptions, named: NamedObjects, before: Json, unrecorded: set[str]
) -> list[FieldAssignment]:
    """Return the assignments that an update has to make.

    ``unrecorded``: the options that this task is the first to declare.
    """
    changed = service_fields.without_live_count(before, difference(before, wanted.assignments))
    if not changed:
        outdated = version_labels.list_outdated(before, named.versions) if list_named_kinds(options) else []
        changed = [FieldAssignment((*LABELS, label), before["Labels"][label]) for label in outdated]
        # The task now states what was set by hand. An update would run a job again.
        is_recorded = options.image and "job" not in service_fields.get_mode(before)
        if is_recorded and (unrecorded - {"replicas"}) & declared_options.list_effective(before, {}):
            changed.append(FieldAssignment(declared_options.RECORD, None))
    if options.force_update:
        changed.append(FieldAssignment(_FORCE_UPDATE, (get_field(before, _FORCE_UPDATE) or 0) + 1))
    return changed


def describe_change(before: Json, after: Json, *, show_values: bool) -> Json:
    """Return the result's keys for two specs, or for their changed parts."""
    variables = (get_field(one, (*CONTAINER, "Env")) for one in (before, after))
    names = [name for name, _old, _new in hidden_values.compare_variables(*variables)]
    if not show_values:
        before, after = hidden_values.hide_change("", before, after)
    return {"diff": {"before": before, "after": after}, "changed_variables": names}
