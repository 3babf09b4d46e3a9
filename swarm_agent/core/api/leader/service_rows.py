"""A service as it would be stored after it is created, updated or rolled back. ``view``: the store, or a draft of changes to it."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Mapping, Sequence

import msgspec

from swarm_agent.core.api.backend import Leader
from swarm_agent.core.api.leader.extensions import Admission
from swarm_agent.core.api.resolve import resolve, resolve_as_docker
from swarm_agent.core.control import kept_paths, private_ports
from swarm_agent.core.control.admission import held, must_be_free, must_not_be_the_swarms
from swarm_agent.core.control.changes import AcceptedService, DeclaredService, ServiceTransition
from swarm_agent.core.control.equivalent_specs import get_deployed_image
from swarm_agent.core.control.left_data import bookkeeping, judge
from swarm_agent.core.control.orchestrator import data_hold, jobs
from swarm_agent.core.control.orchestrator.dependencies import cycle, record_return
from swarm_agent.core.control.orchestrator.update import going, is_unfinished
from swarm_agent.core.control.references import check_variables, dealt_with, must_be_kept, resolve_contents
from swarm_agent.core.control.replica_count import check_scalable, keep_live_count
from swarm_agent.core.control.revisions import carry_volumes, next_number, revise, revision_of
from swarm_agent.core.control.rollback_protections import check_kept, keep_protections
from swarm_agent.core.control.service_logins import assign_logins
from swarm_agent.core.http.server import HttpError
from swarm_agent.core.objects import features, kept_volumes, ports
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.errors import Conflict, FailedPrecondition, InvalidSpec, Unimplemented
from swarm_agent.core.objects.labels import host_paths, http_routes, recommended, secret_env
from swarm_agent.core.objects.labels.options import (
    INTERRUPTIBLE,
    PREFIX,
    SOCKET_LABEL,
    find_new_label,
    has_early_checks,
    options,
    wants_discovery,
)
from swarm_agent.core.objects.notices import Notice, with_code, with_prefix
from swarm_agent.core.objects.remedies import ClientSyntax, add_advice, use_syntax
from swarm_agent.core.objects.spec import (
    defaults,
    driver_options,
    engine_needs,
    go_types,
    implied,
    name_servers,
    validate,
    without_effect,
)
from swarm_agent.core.objects.spec.diff import service_diff
from swarm_agent.core.objects.spec.specs import NetworkAttachmentConfig, Placement, ServiceSpec
from swarm_agent.core.objects.spec.validate import PREDEFINED_NETWORKS
from swarm_agent.core.objects.stored.records import (
    JobStatus,
    Network,
    Revision,
    Service,
    ServiceEndpoint,
    UpdateStatus,
)
from swarm_agent.core.objects.stored.replica_records import ImageLayout
from swarm_agent.core.store import Delete, Put, View
from swarm_agent.core.store.uniqueness import ingress_network


def size(view: View, spec: ServiceSpec) -> int:
    """How many tasks a service with this spec has at once."""
    if defaults.is_global(spec):
        return len(view.nodes)
    return defaults.job(spec).max_concurrent if defaults.is_job(spec) else defaults.replicas(spec)


def created(
    backend: Leader,
    view: View,
    id_: str,
    spec: ServiceSpec,
    auth: str,
    *,
    versions: Mapping[str, int] | None = None,
    image_paths: tuple[str, ...] = (),
) -> tuple[Service, Revision]:
    """A new service with an ``acceptable`` spec, as it would be stored, and its revision. Raises if it conflicts with other objects."""
    spec = keep_live_count(spec, None)
    contents = resolve_contents(view, spec, chosen=versions)
    number = next_number(view, id_)
    revision = revision_of(id_, spec, network_ids(view, spec), contents.contents, number)
    service = Service(
        id=id_,
        spec=spec,
        revision_id=revision.id,
        endpoint=None
        if revision.networks or revision.endpoint.ports
        else ServiceEndpoint(),  # nothing to allocate
        job=JobStatus(last_execution=backend.now()) if defaults.is_job(spec) else None,
        registry_auth=auth,
        tracked=contents.tracked,
    )
    service = kept_paths.record(view, service, image_paths)
    with _admit(backend.admission, view, service):
        must_be_free(view, service)
        _no_circle(view, service)
        check_variables(view, revision)
    return service, kept_paths.classify(view, service, revision)


def updated(
    backend: Leader,
    view: View,
    now: Service,
    spec: ServiceSpec,
    auth: str,
    *,
    versions: Mapping[str, int] | None = None,
    image_paths: tuple[str, ...] = (),
    layout: ImageLayout | None = None,
) -> tuple[Service, Revision]:
    """A service after an update with an ``acceptable`` spec, as it would be stored, and its revision.

    ``auth``: the registry credentials that came with the update, or "". ``layout``: of its image, if known.
    """
    check_changeable(now)
    if spec.name != now.spec.name:
        raise Unimplemented("renaming services is not supported")
    if defaults.mode(spec) != defaults.mode(now.spec):
        raise Unimplemented("service mode change is not allowed")
    template = implied.keep_stored(spec.task_template, now.spec.task_template)
    spec = msgspec.structs.replace(spec, task_template=template)
    spec = keep_live_count(spec, now.spec)
    contents = resolve_contents(view, spec, now, versions)
    revision = revise(view, now, spec, network_ids(view, spec), contents.contents)
    goes_on = revision.id == now.revision_id and is_unfinished(now)  # what it replaces stays the way back
    # A held revision has never run, so it is no way back.
    earlier = _before(now, spec) if goes_on else now.previous_spec if data_hold.is_held(now) else None
    changed = msgspec.structs.replace(
        now,
        spec=spec,
        previous_spec=earlier or now.spec,
        revision_id=revision.id,
        previous_revision_id=now.previous_revision_id if goes_on or earlier else now.revision_id,
        update_status=now.update_status if goes_on and going(now) else None,
        retried_at=backend.now() if goes_on and not going(now) else now.retried_at,  # it ends the pause
        tracked=contents.tracked,
        endpoint=ports.still_published(now.endpoint, spec.endpoint_spec),
        # Another restart policy can make it a server. A deployment sets this again from its files.
        awaited=now.awaited and defaults.restart(template) == defaults.restart(now.spec.task_template),
    )
    changed = private_ports.remember_addresses(now, changed)
    changed = record_return(view, now, changed, revision, backend.now())
    changed = kept_paths.record_change(view, now, assign_logins(now, changed, auth), image_paths)
    changed = bookkeeping.record_change(view, now, changed, revision, layout)
    if _runs_again(now, spec) and not _changes_only_protection(now, changed):
        changed = jobs.again(changed, backend.now())
    changed = _timed(backend, changed, now.spec)
    backend.admission.check(view, ServiceTransition(now, changed))
    with _admit(backend.admission, view, changed):
        must_be_free(view, changed)
        _no_circle(view, changed)
        check_variables(view, revision)
    return changed, kept_paths.classify(view, changed, revision)


def back_to(
    backend: Leader,
    view: View,
    now: Service,
    spec: ServiceSpec,
    revision: Revision,
    message: str,
    *,
    refuses_hold: bool,
) -> tuple[list[Put | Delete], list[str]]:
    """Return the writes of a rollback to ``spec`` and its ``revision``, and its warnings.

    ``refuses_hold``: see ``check_data_kept``.
    """
    check_changeable(now)
    must_be_kept(view, revision)
    spec, notices = keep_protections(spec, now.spec)
    check_kept(spec, notices)
    spec, revision = carry_volumes(view, now, bookkeeping.copy_confirmation(spec, now.spec), revision)
    spec = keep_live_count(spec, now.spec, rollback=True)
    check_scalable(view, spec)
    known = view.revisions.get(revision.id) is not None
    status = UpdateStatus(state="rollback_started", message=message, started_at=backend.now())
    changed = msgspec.structs.replace(
        now,
        spec=spec,
        previous_spec=now.spec,
        revision_id=revision.id,
        previous_revision_id=now.revision_id,
        tracked=dealt_with(view, spec),
        update_status=None if defaults.is_job(spec) else status,
    )
    changed = kept_paths.record_change(view, now, assign_logins(now, changed))
    changed = bookkeeping.record_change(view, now, changed, revision)
    if refuses_hold:
        check_rollback_keeps_data(view, changed, revision)
    if _runs_again(now, spec):
        changed = jobs.again(changed, backend.now())
    changed = _timed(backend, changed, now.spec)
    backend.admission.check(view, ServiceTransition(now, changed))
    with _admit(backend.admission, view, changed):
        must_be_free(view, changed)
    return [*(() if known else (Put(revision, 0),)), Put(changed, now.version)], notices


def check_again(backend: Leader, view: View, stored: Service | None, service: Service) -> None:
    """Raise if the row that a draft has built from ``stored`` is no longer admissible in ``view``."""
    if (revision := view.revisions.get(service.revision_id)) is None:
        raise FailedPrecondition("the revision to which it returns no longer exists")
    must_be_kept(view, revision)
    if stored is not None:
        backend.admission.check(view, ServiceTransition(stored, service))
    with _admit(backend.admission, view, service):
        must_be_free(view, service)
        _no_circle(view, service)
        check_variables(view, revision)
    check_data_kept(view, service, revision)
    backend.admission.check(view, DeclaredService(stored, service))


def amend(backend: Leader, view: View, service: Service, replaced: Sequence[Service]) -> Service:
    """Return the service as it is stored by a write that also removes the ``replaced`` ones."""
    for amendment in backend.admission.amendments:
        service = amendment(view, service, replaced)
    return service


@contextlib.contextmanager
def _admit(admission: Admission, view: View, service: Service) -> Iterator[None]:
    """Run the features' checks of a service around the core's own, which are in the block."""
    with admission.prefer_violations(view, service), admission.check_around(view, service):
        yield


def check_data_kept(view: View, service: Service, revision: Revision) -> None:
    """Refuse a change that the leader would hold. Docker's clients get a warning and a paused update."""
    if reason := judge.describe_hold(view, service, revision):
        refusal = FailedPrecondition(f"service {service.spec.name} stays as it is, because {reason}")
        raise refusal.with_cause(reason.code, *reason.remedies)


def check_rollback_keeps_data(view: View, service: Service, revision: Revision) -> None:
    """A rollback has no declaration that could take the confirming label, so its remedy is a command."""
    try:
        with use_syntax(ClientSyntax.DOCKER):
            check_data_kept(view, service, revision)
    except FailedPrecondition as refusal:
        refusal.args = (f"{refusal}, and then roll back",)
        raise


def list_hold_warnings(view: View, service: Service) -> list[str]:
    reason = judge.describe_hold(view, service)
    return [with_prefix("the update pauses, because ", reason)] if reason else []


def check_changeable(service: Service) -> None:
    if service.one_off is not None:
        raise FailedPrecondition(f"{service.spec.name} is a one-off task, which can only be removed")


def _before(now: Service, spec: ServiceSpec) -> ServiceSpec | None:
    """The spec that a running update would roll back to, after a change that makes no new revision, such as scaling."""
    before = now.previous_spec
    if before is None:
        return None
    labels = spec.labels
    if wants_discovery(labels) != wants_discovery(before.labels):  # the label must match the revision
        labels = {key: value for key, value in labels.items() if key != SOCKET_LABEL}
        labels |= {key: value for key, value in before.labels.items() if key == SOCKET_LABEL}
    labels = {key: value for key, value in labels.items() if key != secret_env.LABEL}  # of the revision, too
    labels |= {key: value for key, value in before.labels.items() if key == secret_env.LABEL}
    listeners, earlier = (http_routes.list_listeners(options(one).routes) for one in (labels, before.labels))
    if listeners != earlier:  # of the revision
        labels = {key: value for key, value in labels.items() if not key.startswith(http_routes.PREFIX)}
        labels |= {key: value for key, value in before.labels.items() if key.startswith(http_routes.PREFIX)}
    restored = msgspec.structs.replace(spec, labels=labels, task_template=before.task_template)
    return private_ports.restore_ports(restored, before)


def _timed(backend: Leader, changed: Service, before: ServiceSpec) -> Service:
    """A new schedule counts from now, not from the creation of the service."""
    wanted = options(changed.spec.labels).schedule
    if wanted is None or changed.job is None or wanted == options(before.labels).schedule:
        return changed
    return msgspec.structs.replace(changed, job=msgspec.structs.replace(changed.job, due=backend.now()))


def _runs_again(now: Service, spec: ServiceSpec) -> bool:
    """Whether an update runs a job again. As with Docker, any update does, but a job with a schedule needs a forced one."""
    if not defaults.is_job(spec):
        return False
    if options(spec.labels).schedule is None:
        return not _changes_only_implied_labels(now.spec, spec)
    return spec.task_template.force_update != now.spec.task_template.force_update


def _changes_only_implied_labels(old: ServiceSpec, new: ServiceSpec) -> bool:
    """An unchanged Compose file gains these after an upgrade or with other defaults, and its jobs stay done."""
    changed = {label for label, _ in (old.labels.items() ^ new.labels.items()) - recommended.UNCHANGED}
    implied_labels = {host_paths.CREATE, host_paths.REQUIRE, *recommended.LABELS, kept_volumes.AFFINITY}
    if old.labels == new.labels or changed - implied_labels:
        return False
    return not service_diff(old, msgspec.structs.replace(new, labels=old.labels))


def _changes_only_protection(before: Service, after: Service) -> bool:
    """The label that permits an interruption starts no run, because the next command would interrupt that."""
    changed = {label for label, _ in before.spec.labels.items() ^ after.spec.labels.items()}
    is_same = before.revision_id == after.revision_id and defaults.job(before.spec) == defaults.job(
        after.spec
    )
    return is_same and changed == {INTERRUPTIBLE}


def _no_circle(view: View, service: Service) -> None:
    circle = cycle(view, service)
    if circle:
        label = f"{PREFIX}depends-on"
        raise InvalidSpec(
            f"label {label}: these services would wait for each other forever: {' -> '.join(circle)}",
            f"Labels['{label}']",
        )


def acceptable(backend: Leader, view: View, spec: ServiceSpec, before: ServiceSpec | None = None) -> None:
    """Raise if the spec is invalid, or needs what this cluster does not support yet. ``before``: the spec that an update replaces."""
    validate.service(spec)
    check_scalable(view, spec)
    name_servers.check(spec, before)
    go_types.check(spec, before)
    must_not_be_the_swarms(spec, backend.own_ports, before)
    if defaults.publishes_on_ingress(spec.endpoint_spec) and ingress_network(view.networks) is None:
        raise FailedPrecondition(
            "service needs ingress network, but no ingress network is present: docker network create -d overlay --ingress ingress"
        )
    level = backend.store.feature_level
    if not features.is_upgraded(level) and (label := find_new_label(spec.labels)):
        raise Unimplemented(
            f"the label {label} needs feature level {features.CURRENT}, and this swarm is at level {level}: "
            f"{features.ADVICE}"
        )
    with backend.admission.check_around(backend.store, spec):
        private_ports.check_spec(spec)


def warnings(backend: Leader, view: View, accepted: AcceptedService) -> list[str]:
    """What the author of a service should know, though it is accepted."""
    service = accepted.service
    nodes = () if has_early_checks(service.spec.labels) else view.nodes.all()
    engines = (node.description.engine_version for node in nodes)
    ignored = (
        without_effect.in_service(service.spec)
        + name_servers.list_warnings(service.spec)
        + driver_options.list_attachment_warnings(service.spec.task_template, view.nodes.all())
        + engine_needs.list_warnings(service.spec.task_template, engines)
    )
    return (
        list_hold_warnings(view, service)
        + with_code(Cause.NO_EFFECT, ignored)
        + with_code(Cause.NOTE, held(view, service.spec))
        + backend.admission.list_warnings(view, accepted)
    )


def with_known_digest(spec: ServiceSpec, before: ServiceSpec) -> tuple[ServiceSpec, list[str]]:
    """An updated ``spec``, and warnings. Clients ask a registry for the digest of a tag, and send the tag alone if it does not answer: the same tag then keeps
    its digest, and the platforms that the registry has named with it, as its tasks would be replaced otherwise."""
    container, image = defaults.container(spec.task_template), get_deployed_image(spec, before)
    if image == (container.image or ""):
        return spec, []
    template = msgspec.structs.replace(
        spec.task_template, container_spec=msgspec.structs.replace(container, image=image)
    )
    placement, platforms = (
        template.placement or Placement(),
        (before.task_template.placement or Placement()).platforms,
    )
    if platforms and not placement.platforms:
        template = msgspec.structs.replace(
            template, placement=msgspec.structs.replace(placement, platforms=platforms)
        )
    warning = f"image {container.image} keeps its current digest, because the request names no other"
    return msgspec.structs.replace(spec, task_template=template), [Notice(warning)]


def resolved(view: View, spec: ServiceSpec, *, as_docker: bool = False) -> ServiceSpec:
    """The spec with ids for its networks. Docker's old field for networks was read when the request was parsed."""
    networks = tuple(
        msgspec.structs.replace(n, target=_network_id(view, n, as_docker=as_docker))
        for n in spec.task_template.networks or ()
    )
    if not networks:
        return spec
    return msgspec.structs.replace(
        spec, task_template=msgspec.structs.replace(spec.task_template, networks=networks)
    )


def _network_id(view: View, attachment: NetworkAttachmentConfig, *, as_docker: bool) -> str:
    target = attachment.target or ""
    if target in PREDEFINED_NETWORKS:
        return target
    try:
        found = (resolve_as_docker if as_docker else resolve)(view, Network, target)
    except HttpError as err:
        if err.http_status != 404:
            raise
        conflict = Conflict("missing", "network", target)
        text = add_advice(f"network {target} not found", "create it first, or correct the name")
        raise HttpError(500, text).with_conflicts(conflict) from err
    if found.spec.ingress:
        raise InvalidSpec(f'Service cannot be explicitly attached to the ingress network "{found.spec.name}"')
    return found.id


def network_ids(view: View, spec: ServiceSpec) -> tuple[str, ...]:
    """The overlay networks of a resolved spec, in order. Predefined networks are left out: the engine attaches containers to those."""
    targets = [n.target or "" for n in spec.task_template.networks or ()]
    return tuple(t for t in targets if t not in PREDEFINED_NETWORKS and view.networks.get(t) is not None)
