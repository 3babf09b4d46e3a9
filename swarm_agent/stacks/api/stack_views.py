"""The schemas of the routes of stacks. ``core.api.answers`` has the conventions."""

from __future__ import annotations

from typing import Any

import msgspec
from msgspec import UNSET

from swarm_agent.core.api.answers import ApiAnswer, Maybe, ReasonView
from swarm_agent.core.objects.errors import Conflict
from swarm_agent.core.objects.spec.diff import FieldChange
from swarm_agent.core.objects.spec.specs import (
    StackSpec,
)
from swarm_agent.data.api.volume_views import BackupResultView
from swarm_agent.data.findings.failovers import FailoverView
from swarm_agent.stacks.compose.builds import ServiceBuild
from swarm_agent.stacks.compose.relative.paths import NeededMounts
from swarm_agent.stacks.deployments.service_state import ServiceSummary
from swarm_agent.stacks.planning.entry_changes import EntryChange
from swarm_agent.stacks.planning.standbys import StandbyReport
from swarm_agent.status.log_tail import CrashLogView
from swarm_agent.status.task_facts import TaskFact


class StackRequest(msgspec.Struct, rename="pascal"):
    """As ``/swarm-agent/compose`` returned it."""

    spec: StackSpec
    registry_auth: dict[str, str] = {}
    prune: bool = False
    rollback_on_failure: bool = False
    only: list[str] | None = None  # the services to deploy, if not all
    keep_live_files: bool = False  # refuse to replace a file that a service has changed


class ContentVersionView(ApiAnswer, frozen=True, kw_only=True):
    """``services``: those whose current revision uses it. ``stacks``: those whose last good deployment does.
    ``rollback_stacks``: those whose default rollback would restore it."""

    number: int
    created_at: str
    digest: str
    size: int
    current: bool
    services: list[str]
    stacks: list[str]
    rollback_stacks: list[str]


class RecoveredView(ApiAnswer, frozen=True, kw_only=True):
    """``Recovered``: whether the service had failed, and is being tried again."""

    recovered: bool


class StartedTaskView(ApiAnswer, frozen=True, kw_only=True):
    id: str = msgspec.field(name="ID")
    node: str


class AbandonedView(ApiAnswer, frozen=True, kw_only=True):
    """``Abandoned``: no further task of the run starts. ``Started``: its tasks that may still be running."""

    abandoned: bool
    completed: bool
    started: list[StartedTaskView]


class StepView(ApiAnswer, frozen=True, kw_only=True):
    """What happens to one slot, or on one node: ``create``, ``replace``, ``move``, ``remove``, ``keep`` or ``wait``.

    ``Stops``: the slot's task stops although its successor has to wait.
    """

    slot: Maybe[int] = UNSET
    node: Maybe[str] = UNSET
    action: str
    from_: Maybe[str] = msgspec.field(default=UNSET, name="From")
    to: Maybe[str] = UNSET
    reasons: Maybe[list[ReasonView]] = UNSET
    stops: Maybe[bool] = UNSET


class PlanView(ApiAnswer, frozen=True, kw_only=True):
    """``action``: ``create``, ``update`` or ``none``. ``index``: the version of the service on which the plan is based."""

    action: str
    index: int
    changes: list[FieldChange]
    new_revision: bool
    tasks: dict[str, int]
    placement: list[StepView]
    warnings: Maybe[list[str]] = UNSET


class ComposeReadView(ApiAnswer, frozen=True, kw_only=True):
    """Either ``needed``, the files to send as well, or ``needed_mounts``, or all the rest."""

    needed: Maybe[list[str]] = UNSET
    needed_mounts: Maybe[NeededMounts] = UNSET
    name: Maybe[str] = UNSET
    defaults: Maybe[str] = UNSET  # recommended or docker
    standbys: Maybe[int] = UNSET  # of x-swarm-standbys
    spec: Maybe[StackSpec] = UNSET
    registry_auth: Maybe[dict[str, str]] = UNSET
    only: Maybe[list[str]] = UNSET  # the full names of the requested services, and of their jobs
    warnings: Maybe[list[str]] = UNSET
    cautions: Maybe[list[str]] = UNSET  # warnings that do not fail --strict
    notes: Maybe[list[str]] = UNSET
    note_services: Maybe[list[list[str]]] = UNSET  # of each note, with cautions=1; empty: the whole stack
    note_mounts: Maybe[list[list[str]]] = (
        UNSET  # the sources or targets of the mounts that each note is about
    )
    builds: Maybe[list[ServiceBuild]] = UNSET
    build_variables: Maybe[dict[str, str]] = UNSET  # for a client that does not parse its env files


class StackListedView(ApiAnswer, frozen=True, kw_only=True):
    """``removed``: Docker's API has removed all its objects, and only its history is left."""

    name: str
    services: int
    removed: Maybe[bool] = UNSET


class JobProgressView(ApiAnswer, frozen=True, kw_only=True):
    """The tasks of a job's current run."""

    completed: int
    total: int
    scheduled: bool


class ServiceResultView(ApiAnswer, frozen=True, kw_only=True):
    """Whether a service's release has worked. ``state``: ``pending``, ``succeeded``, ``failed`` or ``unproven``.

    ``cause``: a code. ``route``: the URL whose requests fail. ``deployment``: the one that made the release.
    """

    service: str
    state: str
    cause: str
    route: str
    message: str
    deployment: int


class OutcomeView(ApiAnswer, frozen=True, kw_only=True):
    """How one change has ended. ``state``: ``pending``, ``succeeded``, ``failed``, ``rolled back`` or ``superseded``.
    ``reason``: a code. ``message``: one sentence, once it has ended. ``services``: those that it concerns.
    ``service`` and ``task_id``: the cause of a failure or delay. ``log``: of that task; while pending, only with ``log=1``."""

    state: str
    reason: str
    message: str
    service: str
    services: list[str]
    task_id: str = msgspec.field(name="TaskID")
    log: CrashLogView | None
    cause: str  # the code of a failure
    route: str  # the URL whose requests fail
    results: list[ServiceResultView]  # of a deployment
    waiting: str  # after a success, one line about the new services whose replicas wait for their data
    upgrading: (
        bool  # a new task may be upgrading its data; a client's default timeout does not count that time
    )


class ProgressView(ApiAnswer, frozen=True, kw_only=True):
    """``state``: ``converged``, ``starting``, ``updating``, ``paused``, ``rolling back``, ``rolled back`` or ``failed`` (a job, or a service that waits for it
    or for a decision about its volume). ``warnings``: what nodes have found out about its volumes, and its host names without a certificate.
    ``waits_for``: its unmet dependency. ``order`` and ``parallelism`` (0: all at once) are those of its updates,
    or of the rollback under way. ``tasks``: those that start or stop, and the last that failed in each slot where none runs; at most 20.
    ``reason``: a code for the state. ``running`` counts slots with the current ``revision``, and ``outdated`` those that run an earlier one.
    ``serving``: every slot has completed or has a task, of any revision, that has run for 10 s and is in no crash loop.
    ``stopped``: a client has stopped it, so it wants no tasks and counts as converged.
    ``outage``: the one of ``warnings`` that a waiting client shows at once, because the service is down.
    ``awaited``: another service waits for it to complete. ``undone``: the restores that have undone its run.
    ``moved_volumes``: warnings about tasks that run on an empty or older copy of a volume."""

    name: str
    image: str
    running: int
    wanted: int
    state: str
    message: str
    order: str
    parallelism: int
    rebalancing: bool
    waits_for: str
    warnings: list[str]
    outage: str
    moved_volumes: list[str]
    awaited: bool
    undone: list[str]
    job: JobProgressView | None
    tasks: list[TaskFact]
    reason: str
    revision: int
    outdated: int
    serving: bool
    stopped: bool
    status: ServiceSummary
    outcome: Maybe[OutcomeView] = UNSET


class DeploymentView(ApiAnswer, frozen=True, kw_only=True):
    """``state``: empty, ``rollback`` or, with RollbackOnFailure, ``running``, ``succeeded``, ``failed``, ``rolled back`` or ``superseded``.
    Without that option it can be ``failed`` too."""

    number: int
    at: str
    changes: Any
    state: str
    message: str
    restorable: bool
    by: str
    author: str  # like ``by``, but with a person's account instead of a process
    images: list[str]
    omitted_images: int
    warning: str  # about a release whose requests fail
    result: str  # succeeded, unproven, failed, rolled back or pending; empty if an older record has none
    results: list[ServiceResultView]  # while it is restorable


class DriftedView(ApiAnswer, frozen=True, kw_only=True):
    """With the ``kind`` ``network``, ``service`` is the name of a network."""

    service: str
    kind: Maybe[str] = UNSET
    says: Maybe[str] = UNSET
    changes: Maybe[list[FieldChange]] = UNSET
    entries: Maybe[list[EntryChange]] = UNSET


class DataStoreView(ApiAnswer, frozen=True, kw_only=True):
    """Data that a stack writes. It has the ``Method`` of its backups, is ``Excluded``, or has a ``Problem``.

    ``Kind``: volume, data folder, image volume, anonymous volume or host path. ``Volume``: its name in the
    routes of volumes, if it has one. ``ReadOnly``: it is a host path that the stack only reads.
    """

    kind: str
    name: str
    volume: str
    services: list[str]
    method: str
    problem: str
    excluded: bool
    read_only: bool
    dumped: Maybe[bool] = UNSET  # its backup is a database's dump
    last_backup: Maybe[BackupResultView] = UNSET  # if it has a ``Method``, or has had backups


class StackDataView(ApiAnswer, frozen=True, kw_only=True):
    """Where a stack's data is. ``Nodes``: those whose loss stops the stack. ``Volumes``: those that a move of the
    stack carries. ``Command`` moves them to one node, if they are on several. ``Text`` states all this."""

    nodes: list[str]
    volumes: list[str]
    text: str
    command: str


class StackView(ApiAnswer, frozen=True, kw_only=True):
    name: str
    services: list[ProgressView]
    networks: list[str]
    secrets: list[str]
    configs: list[str]
    deployments: list[DeploymentView]
    urls: dict[str, list[str]] = msgspec.field(name="URLs")
    drift: list[DriftedView]
    removed: Maybe[bool] = UNSET  # as in the list of stacks
    backups: Maybe[list[DataStoreView]] = UNSET  # once the swarm or the stack uses backups
    standbys: Maybe[StandbyReport] = UNSET  # with x-swarm-standbys or a standby group
    failovers: Maybe[list[FailoverView]] = UNSET  # until their kept copies are dealt with
    data: Maybe[StackDataView] = UNSET  # if it has any, and the swarm has several nodes
    outcome: Maybe[OutcomeView] = UNSET


class StackChangeView(ApiAnswer, frozen=True, kw_only=True):
    """``action``: ``create``, ``update`` or ``remove``; ``kind``: what it is. Placement only in plans."""

    action: str
    kind: str
    name: str
    id: Maybe[str] = msgspec.field(default=UNSET, name="ID")
    changes: Maybe[list[FieldChange]] = UNSET
    entries: Maybe[list[EntryChange]] = UNSET
    tasks: Maybe[dict[str, int]] = UNSET
    placement: Maybe[list[StepView]] = UNSET
    discards: Maybe[list[str]] = UNSET  # only in plans: the paths of anonymous volumes whose data is lost


class LiveFileView(ApiAnswer, frozen=True, kw_only=True):
    """A file of a writable project mount, by its path in the container.

    ``action``: ``deleted``, ``replaced``, ``restored``, ``exchanged``, or ``unchecked`` if its node cannot tell.
    """

    volume: str
    node: str
    path: str
    action: str


class StackAppliedView(ApiAnswer, frozen=True, kw_only=True):
    """``deployment``: the number of the one that results; 0 if nothing changes. ``to``: of the one that a rollback restores."""

    changes: list[StackChangeView]
    warnings: list[str]
    deployment: int
    backups: Maybe[list[DataStoreView]] = UNSET  # once the swarm or the stack uses backups
    standbys: Maybe[StandbyReport] = UNSET  # with x-swarm-standbys or a standby group
    data: Maybe[StackDataView] = UNSET  # in a plan, it includes the data of new tasks
    to: Maybe[int] = UNSET
    change: Maybe[str] = UNSET  # for the query that gets its outcome
    fingerprint: Maybe[str] = UNSET  # only in the plan of a rollback
    files: Maybe[list[LiveFileView]] = UNSET  # those that the change deletes, replaces or brings back
    conflicts: Maybe[list[Conflict]] = UNSET  # those that cause only a warning
    retried: Maybe[list[str]] = UNSET  # unchanged services; only with Retry
    held_back: Maybe[list[str]] = UNSET  # with Only: the other services of the spec
    held_changes: Maybe[dict[str, str]] = UNSET  # with Only: create, update or remove, for those that differ


class StackRemovedView(ApiAnswer, frozen=True, kw_only=True):
    """``VolumeWarnings`` name the volumes that no service mounts any more."""

    removed: list[str]
    warnings: list[str]
    volume_warnings: Maybe[list[str]] = UNSET
