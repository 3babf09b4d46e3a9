"""Derives the revision, from which tasks are created, from a service's spec.

A revision id is ``<service id>.<digest>[-<suffix>]``. The digest skips empty and default values, also inside
users' maps, and cannot change: stored ids and older managers depend on it. The suffix covers the map entries
that the digest skips. Older managers write no suffix, so a revision without one may have such entries too.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterator
from typing import Any

import msgspec

from swarm_agent.core.objects import kept_volumes
from swarm_agent.core.objects.labels import secret_env
from swarm_agent.core.objects.labels.http_routes import list_listeners
from swarm_agent.core.objects.labels.options import options, wants_discovery
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.constraints import node_matches
from swarm_agent.core.objects.spec.specs import USER_MAPS, EndpointSpec, ServiceSpec, TaskTemplate
from swarm_agent.core.objects.stored.deployment_records import ContentRef
from swarm_agent.core.objects.stored.records import Revision, Service, Task
from swarm_agent.core.store import View

_encoder = msgspec.msgpack.Encoder(order="deterministic")

# Fields for which Go's clients distinguish "absent" from zero. For all others, zero and absent are the same.
_POINTERS = frozenset(
    {"Delay", "MaxAttempts", "Window", "StopGracePeriod", "Init", "SwapBytes", "MemorySwappiness"}
)
_DEFAULTS = {
    "Runtime": "container",
    "Isolation": "default",
    "Mode": "vip",
    "Protocol": "tcp",
    "PublishMode": "ingress",
}


def revision_of(
    service_id: str,
    spec: ServiceSpec,
    networks: tuple[str, ...],
    contents: tuple[ContentRef, ...] = (),
    number: int = 0,
) -> Revision:
    """The revision of a normalised spec with resolved networks and contents. ``number``: used if the revision is new.

    Scale, labels and update settings are not part of it, except for labels that affect each task (``core/objects/labels/options.py``). Specs with the same
    meaning get the same id: a client that reads a spec and sends it back, with other empty fields omitted, creates no new revision and restarts
    nothing.
    """
    wanted = options(spec.labels)
    bare = Revision(
        id="",
        service_id=service_id,
        template=spec.task_template,
        endpoint=spec.endpoint_spec or EndpointSpec(),
        networks=networks,
        number=number,
        contents=contents,
        pre_start=wanted.pre_start,
        singleton=wanted.singleton,
        devices=wanted.devices,
        privileged=wanted.privileged == "true",
        host_pid=wanted.pid == "host",
        secret_env=secret_env.resolve_variables(spec),
        discovery=wants_discovery(spec.labels),
        http_port=wanted.http.port if wanted.http is not None else 0,
    )
    if (listeners := list_listeners(wanted.routes)) != bare.listeners:
        bare = msgspec.structs.replace(bare, http_listeners=listeners)
    return _assign_id(bare, suffix=bool(_skipped_entries(bare.template)))


def revise(
    view: View,
    service: Service,
    spec: ServiceSpec,
    networks: tuple[str, ...],
    contents: tuple[ContentRef, ...],
) -> Revision:
    """Like :func:`revision_of`, for an update of a service that may have revisions from older managers."""
    revision = revision_of(service.id, spec, networks, contents, next_number(view, service.id))
    entries = _skipped_entries(revision.template)
    current = view.revisions.get(service.revision_id)
    if (
        current is not None
        and _core(current) == _core(revision)
        and entries == _skipped_entries(service.spec.task_template)
    ):
        # The update changes no container, so it must not replace tasks.
        if _digest(current, current.template) == _digest(revision, revision.template):
            return msgspec.structs.replace(revision, id=current.id)  # format 1 derived ids differently
        return _assign_id(revision, suffix=_has_suffix(current))
    ambiguous = any(
        not _has_suffix(other) and _core(other) == _core(revision) and _skipped_entries(other.template)
        for other in view.revisions.by("service", service.id)
    )
    return _assign_id(revision, suffix=True) if ambiguous else revision


def _assign_id(revision: Revision, *, suffix: bool) -> Revision:
    id_ = f"{revision.service_id}.{_digest(revision, revision.template)}"
    if suffix:
        id_ += "-" + hashlib.sha256(_encoder.encode(_skipped_entries(revision.template))).hexdigest()[:16]
    return msgspec.structs.replace(revision, id=id_)


def _has_suffix(revision: Revision) -> bool:
    return "-" in revision.id.removeprefix(revision.service_id)


def _skipped_entries(template: TaskTemplate) -> list[tuple[str, ...]]:
    """The entries of users' maps that the digest skips, each as its path followed by its value."""

    def walk(value: Any, *path: str) -> Iterator[tuple[str, ...]]:
        if isinstance(value, dict) and path[-1] in USER_MAPS:
            yield from ((*path, key, str(item)) for key, item in value.items() if _left_out(key, item))
        elif isinstance(value, dict | list | tuple):
            for key, item in value.items() if isinstance(value, dict) else enumerate(value):
                yield from walk(item, *path, str(key))

    return sorted(walk(msgspec.to_builtins(template), "TaskTemplate"))


def previous_of(view: View, service: Service) -> Revision | None:
    """The revision of a service's previous spec, created again if it was deleted; ``None`` if there is no previous spec."""
    spec = service.previous_spec
    if spec is None:
        return None
    kept = view.revisions.get(service.previous_revision_id)
    if kept is not None:
        return kept
    targets = (n.target or "" for n in spec.task_template.networks or ())
    return revision_of(service.id, spec, tuple(t for t in targets if view.networks.get(t) is not None))


def carry_volumes(
    view: View, service: Service, spec: ServiceSpec, revision: Revision
) -> tuple[ServiceSpec, Revision]:
    """Return the target of a rollback, with the kept volumes that it must not lose."""
    carried = kept_volumes.carry_over(spec, service.spec)
    if carried is spec:
        return spec, revision
    new = revision_of(
        service.id, carried, revision.networks, revision.contents, next_number(view, service.id)
    )
    return carried, view.revisions.get(new.id) or msgspec.structs.replace(new, has_run=revision.has_run)


def next_number(view: View, service_id: str) -> int:
    """The number for the next new revision of a service."""
    return max((r.number for r in view.revisions.by("service", service_id)), default=0) + 1


def same_but_placement(one: Revision, other: Revision) -> bool:
    """Whether two revisions differ only in placement."""
    if one.id == other.id:
        return True
    if _core(one) != _core(other):
        return False
    if not _has_suffix(one) and not _has_suffix(other):
        return True  # as older managers decide, so that an upgrade replaces no task
    return _skipped_entries(one.template) == _skipped_entries(other.template)


def up_to_date(view: View, task: Task) -> bool:
    """Whether the task matches its service's current revision; for a job, whether it belongs to the current run."""
    service = view.services.get(task.service_id)
    if service is None:
        return False
    if service.job is not None:
        return task.iteration == service.job.iteration
    if task.revision_id == service.revision_id:
        return view.revisions.get(task.revision_id) is not None
    present, own = view.revisions.get(service.revision_id), view.revisions.get(task.revision_id)
    if present is None or own is None or not same_but_placement(present, own):
        return False
    node = view.nodes.get(task.node_id)
    return node is not None and node_matches(defaults.constraints(present.template), node)


def _core(revision: Revision) -> str:
    core = _cores.get(revision.id)
    if core is None:
        if len(_cores) >= MAX_CORES:
            _cores.clear()
        core = _digest(revision, msgspec.structs.replace(revision.template, placement=None))
        _cores[revision.id] = core
    return core


MAX_CORES = 4096
_cores: dict[str, str] = {}  # digest without placement, by revision id


def _digest(revision: Revision, template: TaskTemplate) -> str:
    plain = msgspec.to_builtins((template, revision.endpoint))
    rest = msgspec.to_builtins((revision.contents, revision.pre_start, revision.singleton))
    if revision.devices:
        rest = (*rest, msgspec.to_builtins(revision.devices))
    if revision.privileged or revision.host_pid:
        rest = (*rest, "host access", revision.privileged, revision.host_pid)
    if revision.secret_env:
        rest = (*rest, "secret variables", revision.secret_env)
    if revision.discovery:  # only if set, so that the ids of other revisions stay
        rest = (*rest, "discovery")
    if revision.http_port:  # the digests of all other revisions must stay as they are
        rest = (*rest, revision.http_port, *revision.http_listeners)
    return hashlib.sha256(_encoder.encode((canonical(plain), revision.networks, rest))).hexdigest()[:16]


def canonical(value: Any) -> Any:
    """The value without all fields that mean the same when they are omitted."""
    if isinstance(value, dict):
        kept = {k: canonical(v) for k, v in value.items()}
        return {k: v for k, v in kept.items() if not _left_out(k, v)}
    if isinstance(value, list | tuple):
        return [canonical(v) for v in value]
    return value


def _left_out(key: str, value: Any) -> bool:
    if key in _POINTERS:
        return value is None
    return value in (None, "", 0, False, [], {}) or _DEFAULTS.get(key) == value
