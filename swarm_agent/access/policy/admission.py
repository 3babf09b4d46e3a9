"""Admits or refuses a client's writes. Every change that a client asks for passes through ``admit``.

1. A deployer writes only rows of its own restricted stacks, and only kinds of rows that have an owner.
   A deployer of named services passes ``releases`` instead.
2. An object of a restricted stack passes ``field_rules`` as a whole, whoever writes it.
3. No other object uses a name that is reserved to a restricted stack (``list_trespasses``).
4. A restricted stack does not grow beyond its quota.
5. A wildcard in a policy's hosts does not give a service a host name that another stack serves.

The swarm's own changes do not pass ``admit``. They only return to a service's previous spec, which rule 2 has
admitted or ``audit`` has removed, and only within the quota. A task that moves keeps an earlier revision only
if ``may_start`` allows it.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from typing import Any

import msgspec
from msgspec.structs import replace

from swarm_agent.access.policy import field_rules, label_rules, quota, releases
from swarm_agent.access.policy.references import check_image, find_uploading_stack
from swarm_agent.access.policy.walk import Scope, walk
from swarm_agent.core.control.slot_volumes import find_service
from swarm_agent.core.control.transaction import Transaction
from swarm_agent.core.objects.base import Record
from swarm_agent.core.objects.errors import PermissionDenied
from swarm_agent.core.objects.labels import http_routes, volume_options
from swarm_agent.core.objects.labels.http_routes import is_wildcard, list_claims, to_wildcard
from swarm_agent.core.objects.labels.options import PREFIX, SOCKET_LABEL, wants_discovery
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.project_files import list_file_volumes
from swarm_agent.core.objects.spec.specs import STACK_LABEL, ServiceSpec, TaskTemplate
from swarm_agent.core.objects.stored.identity_records import Identity
from swarm_agent.core.objects.stored.image_records import StoredImage
from swarm_agent.core.objects.stored.policy_records import StackPolicy
from swarm_agent.core.objects.stored.records import (
    Attachment,
    Cluster,
    Config,
    Content,
    Network,
    Node,
    Revision,
    Secret,
    Service,
    Stack,
    Task,
    VolumeClaim,
)
from swarm_agent.core.objects.stored.volume_records import ManagedVolume
from swarm_agent.core.objects.volumes import list_mounts
from swarm_agent.core.store import Delete, Group, PendingView, Put, Store, View
from swarm_agent.core.store.policies import find_policy, find_reserving_policy, get_policy
from swarm_agent.core.store.tables import KINDS

MEMBERS = (Service, Network, Secret, Config)
MAX_SHOWN = 10
_REFUSED = "refused by a stack policy"

_SECRET_LABELS = tuple(f"{volume_options.PREFIX}backup.{key}" for key in ("secret", "env-secret"))


def admit(store: Store, groups: Sequence[Group], deployer: Identity | None = None) -> tuple[Group, ...]:
    """Return the groups to propose. ``deployer``: who writes; None for an admin.

    Raises:
        PermissionDenied: with the rules that the result would violate.
    """
    stacks = deployer.stacks if deployer is not None and not deployer.services else None
    if deployer is not None and deployer.services:
        for group in groups:
            _check_release(store, group, deployer)
    if stacks is None and not len(store.tables[StackPolicy]):
        return tuple(groups)
    return tuple(_admit_group(store, group, stacks) for group in groups)


def list_violations(view: View, row: Service | Network | Secret | Config | Cluster) -> list[str]:
    """Apply rules 2 and 3 to one object."""
    policy = None if isinstance(row, Cluster) else find_policy(view, row.spec.labels)
    if policy is None:
        reasons = list(list_trespasses(view, row))
    elif isinstance(row, Service):
        reasons = list_spec_violations(view, policy, row.spec)
        if not reasons and (revision := view.revisions.get(row.revision_id)):
            reasons = list_revision_violations(view, policy, row.spec, revision)
    else:
        reasons = list(walk(field_rules.RULES, Scope(view, policy.id, policy.spec), row.spec))
    subject = "the swarm" if isinstance(row, Cluster) else f"{type(row).__name__.lower()} {row.spec.name}"
    return [f"{subject}: {reason}" for reason in reasons]


def check_row(view: View, row: Service | Network) -> None:
    """Raise PermissionDenied with the row's violations, and without the error that is being handled."""
    if violations := list_violations(view, row):
        raise PermissionDenied(describe_violations(_REFUSED, violations)) from None


def list_spec_violations(view: View, policy: StackPolicy, spec: ServiceSpec) -> list[str]:
    scope = Scope(view, policy.id, policy.spec, wants_discovery(spec.labels))
    return [
        *walk(field_rules.RULES, scope, spec),
        *quota.list_missing_limits(policy.spec, spec.task_template),
        *_list_single_files(spec.task_template),
    ]


def list_revision_violations(
    view: View, policy: StackPolicy, spec: ServiceSpec, revision: Revision
) -> list[str]:
    """Check what the tasks of a revision run. It may have been made with other labels than ``spec`` has."""
    scope = Scope(view, policy.id, policy.spec, revision.discovery)
    reasons = [*walk(field_rules.RULES, scope, revision.template, "TaskTemplate.")]
    reasons += walk(field_rules.RULES, scope, revision.endpoint, "EndpointSpec.")
    reasons += quota.list_missing_limits(policy.spec, revision.template)
    reasons += _list_single_files(revision.template)
    if revision.pre_start is not None and revision.pre_start.image:
        reasons += check_image(scope, revision.pre_start.image)
    if revision.privileged or revision.host_pid or revision.devices:
        reasons.append("its tasks are privileged, share the host's process ids, or have devices")
    if revision.discovery and not wants_discovery(spec.labels):
        reasons += label_rules.check_service_labels(scope, {SOCKET_LABEL: "discovery"})
    return reasons


def _list_single_files(template: TaskTemplate) -> list[str]:
    """Another task could mount the whole volume, and put a link to a host path there just before a start."""
    return [
        f"volume {name} is mounted as a single file: mount a folder instead"
        for name in list_file_volumes(template)
    ]


def may_start(view: View, service: Service, revision_id: str) -> bool:
    """Return whether the service's policy, if it has one, allows a new task of an earlier revision."""
    policy, revision = find_policy(view, service.spec.labels), view.revisions.get(revision_id)
    return not (policy and revision and list_revision_violations(view, policy, service.spec, revision))


def replace_refused_revision(tx: Transaction, service: Service, task: Task) -> Task:
    """Give a new task the current revision if the stack's policy refuses its earlier one."""
    if task.revision_id == service.revision_id or may_start(tx.view, service, task.revision_id):
        return task
    return replace(task, revision_id=service.revision_id)


def check_ownership(view: View, stack: str, stacks: Collection[str]) -> None:
    """Raise PermissionDenied unless ``stack`` is restricted, and one of a deployer's ``stacks``."""
    if stack not in stacks:
        own = " or ".join(sorted(stacks))
        raise PermissionDenied(
            f"this deployer can change only the stack {own}, whose objects have the label {STACK_LABEL}"
        )
    if get_policy(view, stack) is None:
        raise PermissionDenied(f"stack {stack} has no policy, so only an admin can change it")


def describe_violations(heading: str, violations: Sequence[str]) -> str:
    """Return the heading with one violation on its line, or with several on a line each."""
    if len(violations) == 1:
        return f"{heading}: {violations[0]}"
    more = [f"and {len(violations) - MAX_SHOWN} more"] if len(violations) > MAX_SHOWN else []
    return "\n  ".join([f"{heading}:", *violations[:MAX_SHOWN], *more])


def _check_release(store: Store, group: Group, deployer: Identity) -> None:
    after = PendingView(store)
    rows = [row for pair in _apply(after, group) for row in pair if row is not None]
    if violations := releases.list_violations(store, after, deployer, rows):
        raise PermissionDenied(describe_violations(releases.describe_refusal(deployer), violations))


def _admit_group(store: Store, group: Group, stacks: Collection[str] | None) -> Group:
    after = PendingView(store)
    changes = list(_apply(after, group))
    own = [(old, new) for old, new in changes if not _only_sets_volumes_aside(old, new)]
    owners = {_find_stack(view, row) for old, new in own for view, row in ((store, old), (after, new)) if row}
    for owner in owners:
        if stacks is not None and owner is not None:
            check_ownership(store, owner, stacks)
    violations = [
        violation
        for old, new in changes
        if isinstance(new, (*MEMBERS, Cluster)) and (stacks is not None or _differs(old, new))
        for violation in list_violations(after, new)
    ]
    for old, new in changes:
        if isinstance(new, Service):
            violations += _list_foreign_hosts(after, old, new)
    has_objects = any(isinstance(new or old, MEMBERS) for old, new in changes)  # not just tasks or images
    policies = [p for name in sorted(filter(None, owners)) if has_objects and (p := get_policy(store, name))]
    for policy in policies:
        usage, before = quota.measure_usage(after, policy.id), quota.measure_usage(store, policy.id)
        violations += quota.list_excesses(policy, usage, before)
    if violations:
        raise PermissionDenied(describe_violations(_REFUSED, violations))
    written = {new.id for _, new in changes if isinstance(new, StackPolicy)}
    guards = tuple(Put(policy, policy.version) for policy in policies if policy.id not in written)
    return msgspec.structs.replace(group, writes=(*group.writes, *guards))


def _only_sets_volumes_aside(old: Record | None, new: Record | None) -> bool:
    """Return whether a node's change is a mere side effect of a service's removal."""
    if not (isinstance(old, Node) and isinstance(new, Node)) or old.removed_services == new.removed_services:
        return False
    return msgspec.structs.replace(new, removed_services=old.removed_services) == old


def _list_foreign_hosts(view: View, old: Service | None, new: Service) -> Iterator[str]:
    """A longer path, or a name below a wildcard, would take another's requests. Existing routes stay."""
    policy = find_policy(view, new.spec.labels)
    if policy is None:
        return
    known = list_claims(old.spec.labels) if old is not None else ()
    for host, path in list_claims(new.spec.labels):
        others = [*view.services.by("http-host", host)]
        if host not in dict(known):
            others += view.services.by("http-host", to_wildcard(host))
        if (host, path) in known or all(one.spec.labels.get(STACK_LABEL) == policy.id for one in others):
            continue
        if is_wildcard(host):
            yield f"service {new.spec.name}: another stack serves {host}, and a wildcard cannot be shared"
        elif host not in policy.spec.hosts:
            yield (
                f"service {new.spec.name} cannot use {host}, because another stack serves that name. To "
                "share it, list the full name in the policy"
            )


def _apply(view: PendingView, group: Group) -> Iterator[tuple[Any, Any]]:
    """Apply the writes to the view, and yield each row before and after."""
    for write in group.writes:
        if isinstance(write, Put):
            yield view.base.tables[type(write.record)].get(write.record.id), write.record
            view.put(write.record)
        elif isinstance(write, Delete):
            yield view.base.tables[KINDS[write.kind]].get(write.id), None
            view.remove(KINDS[write.kind], write.id)
        else:
            yield (view.base.tasks.get(write.task_id),) * 2


def _differs(old: Any, new: Any) -> bool:
    """Whether an admin's write needs a check. One that only pauses an update, for instance, does not."""
    return (
        old is None or old.spec != new.spec or (type(new) is Service and old.revision_id != new.revision_id)
    )


def _find_stack(view: View, row: Record) -> str | None:
    """Return the stack that owns a row, "" if none does, and None for a mere side effect."""
    owner: Record | None = row
    if isinstance(row, Stack):
        return row.id
    if isinstance(row, Attachment):
        return None  # a stopped container loses its address when the network is removed
    if isinstance(row, ManagedVolume):
        return row.id.partition("_")[0] if "_" in row.id else ""
    if isinstance(row, StoredImage):
        return find_uploading_stack(row.repository)
    if isinstance(row, Revision | Task):
        owner = view.services.get(row.service_id)
    elif isinstance(row, VolumeClaim):
        owner = find_service(view, row)
    elif isinstance(row, Content):
        owner = view.secrets.get(row.owner) or view.configs.get(row.owner)
    return (owner.spec.labels or {}).get(STACK_LABEL, "") if isinstance(owner, MEMBERS) else ""


def list_trespasses(view: View, row: Service | Network | Secret | Config | Cluster) -> Iterator[str]:
    """Yield each use of a name that is reserved to a restricted stack, by an object that is in none.

    A deployer could otherwise replace the image, config, secret or volume contents of a privileged service.
    """
    for noun, name in _list_names(row):
        if policy := find_reserving_policy(view, name.strip()):
            yield f"{noun} {name} is reserved to the restricted stack {policy.id}"
    if not isinstance(row, Service):
        return
    # Its image may declare volumes, which become known only after this check.
    if policy := get_policy(view, (row.spec.name or "").lower()):
        yield f"the name is reserved to the restricted stack {policy.id}, whose prefix its volumes would get"
    for image in _list_images(row.spec):
        if "@" not in image and (policy := get_policy(view, find_uploading_stack(image))):
            yield f"the tag of image {image} is reserved to the restricted stack {policy.id}: add its digest"


def _list_images(spec: ServiceSpec) -> Iterator[str]:
    yield defaults.container(spec.task_template).image or ""
    yield spec.labels.get(f"{PREFIX}pre-start.image", "").strip()


def _list_names(row: Service | Network | Secret | Config | Cluster) -> Iterator[tuple[str, str]]:
    if isinstance(row, Cluster):
        for settings in volume_options.list_targets(row.spec.labels).values():
            yield from (("secret", name) for key, name in settings.items() if key.endswith("secret"))
        return
    yield "the name", row.spec.name or ""
    if isinstance(row, Service):
        yield from _list_references(row.spec)


def _list_references(spec: ServiceSpec) -> Iterator[tuple[str, str]]:
    container = defaults.container(spec.task_template)
    yield from (("volume", mount.source or "") for mount in list_mounts(spec.task_template))
    yield from (("secret", reference.secret_name or "") for reference in container.secrets or ())
    yield from (("config", reference.config_name or "") for reference in container.configs or ())
    yield from (("secret", spec.labels[label]) for label in _SECRET_LABELS if label in spec.labels)
    for name in http_routes.list_secrets(spec.labels, "certificate", "auth").values():
        yield "secret", name
    yield from (("config", name) for name in http_routes.list_pages(spec.labels).values())
