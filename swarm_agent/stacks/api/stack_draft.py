"""Applies a deployment or a rollback to a private view of the store, object by object.

Each object gets the checks of a single write. ``stack_plan`` checks the result as a whole, and records it.
"""

from __future__ import annotations

import contextlib
from collections.abc import Container, Iterable, Iterator, Mapping, Sequence
from typing import Any, NamedTuple

import msgspec

from swarm_agent.access.policy.quota import list_members
from swarm_agent.core.api.backend import Leader
from swarm_agent.core.api.leader import network_writes, registry_auth, service_rows
from swarm_agent.core.api.leader.secret_writes import version_of
from swarm_agent.core.api.resolve import content_of
from swarm_agent.core.control import private_ports, slot_volumes
from swarm_agent.core.control.equivalent_specs import keep_stored_spelling
from swarm_agent.core.control.left_data import bookkeeping
from swarm_agent.core.control.orchestrator import dependencies
from swarm_agent.core.control.orchestrator.dependencies import is_paused_at_gate
from swarm_agent.core.control.replica_count import keep_live_count
from swarm_agent.core.control.stack_members import list_services
from swarm_agent.core.objects import kept_volumes
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.commands import ApplyStack
from swarm_agent.core.objects.errors import (
    AlreadyExists,
    AlreadyInUse,
    FailedPrecondition,
    InvalidSpec,
    UserError,
)
from swarm_agent.core.objects.json_types import Json
from swarm_agent.core.objects.labels.options import PREFIX, options
from swarm_agent.core.objects.remedies import PRUNE
from swarm_agent.core.objects.spec import contents, driver_options, stack_checks
from swarm_agent.core.objects.spec.diff import service_diff
from swarm_agent.core.objects.spec.specs import (
    STACK_LABEL,
    ConfigSpec,
    NetworkCreate,
    SecretSpec,
    ServiceSpec,
    StackSpec,
)
from swarm_agent.core.objects.spec.stack_errors import name_errors
from swarm_agent.core.objects.stored.deployment_records import (
    ContentRef,
)
from swarm_agent.core.objects.stored.records import (
    Config,
    Network,
    Revision,
    Secret,
    Service,
    UpdateStatus,
)
from swarm_agent.core.objects.stored.replica_records import ImageLayout
from swarm_agent.core.store import PendingView, View
from swarm_agent.data.backups.control import migrations
from swarm_agent.data.findings import volumes
from swarm_agent.data.placement import update_volumes
from swarm_agent.data.placement.predecessors import record_predecessors
from swarm_agent.stacks.deployments import history, manual_maintenance
from swarm_agent.stacks.deployments.restoration import RestoredService, StackRestoration
from swarm_agent.stacks.planning import (
    change_details,
    expected_volumes,
    stack_warnings,
)


class StackImages(NamedTuple):
    """What the leader has read from the images of a deployment, by the services' names."""

    paths: expected_volumes.ImagePaths = {}
    layouts: Mapping[str | None, ImageLayout] = {}


class StackDraft(NamedTuple):
    """The store as it would be after a change of one stack, and what is different."""

    name: str
    view: PendingView
    changes: list[Json]
    services: list[tuple[Service, Revision]]  # that change
    networks: list[Network]  # new ones
    removed: list[Service]
    specs: list[ServiceSpec]  # as the stack remembers them
    warnings: list[str]  # about single objects

    def list_new_versions(self) -> list[ContentRef]:
        """Return the versions of secrets and configs that the change creates."""
        return [
            ContentRef(owner=find_named(self.view, kind, one["Name"]).id, number=one["Version"])
            for one in self.changes
            if "Version" in one
            for kind in [Secret if one["Kind"] == "secret" else Config]
        ]

    def count_tasks(self) -> int:
        return sum(service_rows.size(self.view, service.spec) for service, _ in self.services)


def draft_deployment(
    backend: Leader, command: ApplyStack, held: Sequence[ServiceSpec], removed: set[str], images: StackImages
) -> StackDraft:
    """``held``: the services that ``only`` leaves out. ``removed``: the names of those that go."""
    writer = _StackWriter(backend, command.name, images)
    writer.deploy(command, held, removed)
    return writer.draft


def draft_rollback(
    backend: Leader, name: str, restoration: StackRestoration, message: str, *, is_automatic: bool
) -> StackDraft:
    writer = _StackWriter(backend, name, StackImages())
    writer.restore(restoration, f"stack {name}: {message}", is_automatic=is_automatic)
    return writer.draft


class _StackWriter:
    def __init__(self, backend: Leader, name: str, images: StackImages) -> None:
        self._backend, self._name, self._images = backend, name, images
        self.view = PendingView(backend.store)
        self.view.group(f"stack/{name}")
        self.draft = StackDraft(name, self.view, [], [], [], [], [], [])

    def deploy(self, command: ApplyStack, held: Sequence[ServiceSpec], removed: set[str]) -> None:
        spec = command.spec
        wanted = {(service.name or "").lower() for service in spec.services}
        self._deploy_resources(spec)
        self._release(wanted, removed)
        self._replace_others(command.replaces)
        awaited = history.list_awaited(self._name, (*spec.services, *held))
        for one in spec.services:
            with name_errors("service", one), self._suggest_pruning(wanted, held):
                self.draft.specs.append(self._deploy_service(one, command, awaited))
        self._mark_awaited(wanted, awaited)

    def restore(self, restoration: StackRestoration, message: str, *, is_automatic: bool) -> None:
        self._release({(one.spec.name or "").lower() for one in restoration.restored}, restoration.removed)
        for one in restoration.restored:
            try:
                self._restore_service(one, message, is_automatic=is_automatic)
            except UserError as err:
                raise FailedPrecondition(f"service {one.spec.name} cannot be restored: {err}") from err

    def _deploy_resources(self, spec: StackSpec) -> None:
        for network in spec.networks:
            with name_errors("network", network):
                self._network(network)
        for secret in spec.secrets:
            with name_errors("secret", secret):
                self._content(Secret, secret)
        for config in spec.configs:
            with name_errors("config", config):
                self._content(Config, config)

    def _replace_others(self, ids: Iterable[str]) -> None:
        for service in filter(None, map(self._backend.store.services.get, ids)):
            if service.spec.labels.get(STACK_LABEL) == self._name:
                raise InvalidSpec(
                    f"service {service.spec.name} already belongs to the stack, so list it in the field "
                    "Remove"
                )
            self.view.delete(service)
            self.draft.removed.append(service)

    def _release(self, wanted: Container[str], removed: Container[str]) -> None:
        """Prepare for the ``wanted`` names, which are in lower case, and delete others in ``removed``."""
        for service in list_of_stack(self._backend.store, Service, self._name):
            if (service.spec.name or "").lower() in wanted:
                # ports may go to another service, and dependencies may turn around: first all are free
                self.view.put(
                    msgspec.structs.replace(service, spec=_without_ties(service.spec), endpoint=None)
                )
            elif service.spec.name in removed:
                self._note("remove", "service", service.spec.name)
                self.view.delete(service)
                self.draft.removed.append(service)

    @contextlib.contextmanager
    def _suggest_pruning(self, wanted: Container[str], held: Iterable[ServiceSpec]) -> Iterator[None]:
        """Replace the advice of a conflict with a service that has left the stack's files."""
        try:
            yield
        except AlreadyInUse as error:
            holder = self.view.services.get(error.holder)
            name = (holder.spec.name or "") if holder else ""
            if holder and holder.spec.labels.get(STACK_LABEL) == self._name and name.lower() not in wanted:
                if any(one.name == name for one in held):
                    advice = "that service is held back, so deploy both together"
                else:
                    advice = f"that service is no longer in the stack's files, so {PRUNE} to remove it"
                    error.with_cause(Cause.IN_USE, PRUNE)
                error.args = (f"{error.conflict}: {advice}",)
            raise

    def _note(self, action: str, kind: str, name: str | None, **more: object) -> None:
        self.draft.changes.append({"Action": action, "Kind": kind, "Name": name, **more})

    def _theirs(self, kind: type[Any], name: str | None) -> Any:
        """The stored object of this name. Raises if it belongs to somebody else."""
        found = find_named(self._backend.store, kind, name)
        if found is not None and (found.spec.labels or {}).get(STACK_LABEL) != self._name:
            word = kind.__name__.lower()
            raise AlreadyExists(
                f"{word} {name} exists and does not belong to stack {self._name}: "
                + (
                    "remove it, or name the stack differently"
                    if kind is Service
                    else f"declare the {word} with external: true to use it"
                )
            )
        return found

    def _network(self, spec: NetworkCreate) -> None:
        there: Network | None = self._theirs(Network, spec.name)
        if there is None:
            network = network_writes.created(self._backend, self.view, self._backend.new_id(), spec)
            self.view.put(network)
            self.draft.networks.append(network)
            self.draft.warnings.extend(driver_options.list_network_warnings(spec))
            self._note("create", "network", spec.name)
        elif spec.internal and not there.spec.internal:
            raise FailedPrecondition(
                f"network {spec.name} already exists and cannot become internal, so its tasks would still "
                "reach the outside. Give the network a new name in the Compose file, or remove the stack "
                "first"
            )

    def _content(self, kind: type[Secret | Config], spec: SecretSpec | ConfigSpec) -> None:
        word = kind.__name__.lower()
        data = contents.spec(word, spec)
        bare: Any = msgspec.structs.replace(spec, data=None)
        there: Any = self._theirs(kind, spec.name)
        if there is None:
            id_ = self._backend.new_id()
            self.view.put(kind(id=id_, spec=bare))
            self.view.put(version_of(id_, 1, data))
            self._note("create", word, spec.name)
            return
        if msgspec.structs.replace(there.spec, labels=bare.labels) != bare:
            raise InvalidSpec(
                f"the driver and templating of {word} {spec.name} cannot be changed: give it a new name"
            )
        number = there.number
        if content_of(self._backend.store, there) != data:
            number += 1
            content = version_of(there.id, number, data)
            self._backend.admission.check(self.view, content)
            self.draft.warnings.extend(self._backend.admission.list_warnings(self.view, content))
            self.view.put(content)
            self._note("update", word, spec.name, Version=number)
        elif there.spec != bare:
            self._note("update", word, spec.name)
        self.view.put(msgspec.structs.replace(there, spec=bare, number=number))

    def _deploy_service(self, given: ServiceSpec, command: ApplyStack, awaited: set[str]) -> ServiceSpec:
        """Return the spec as the stack remembers it."""
        there: Service | None = self._theirs(Service, given.name)
        versions, rerun = None, False
        if there is not None:
            given, unknown = service_rows.with_known_digest(given, there.spec)
            self.draft.warnings.extend(unknown)
            rerun = self._repeats_failure(there, awaited)
            rerun = rerun or self._repeats_migration(there) or self._names_volumes(there, given)
            # A rollback or a partial deployment may have set newer versions of contents aside.
            versions = change_details.choose_declared_versions(
                self.view, there, with_ids(self.view, given), command.spec
            )
        self._service(given, command.registry_auth.get(given.name or "", ""), versions, rerun=rerun)
        return given

    def _mark_awaited(self, wanted: Container[str], awaited: Container[str]) -> None:
        """Store with the deployed services whether the files await them, as a held one may not do yet."""
        for service in list_services(self.view, self._name):
            name = (service.spec.name or "").lower()
            if name in wanted and service.awaited != (name in awaited):
                self.view.put(msgspec.structs.replace(service, awaited=name in awaited))

    def _repeats_failure(self, service: Service, awaited: Container[str]) -> bool:
        """Return whether a failed one-time service runs again: others await it, or a rollback has left it."""
        if options(service.spec.labels).schedule is not None:
            return False
        stack, job = self._backend.store.stacks.get(self._name), service.job
        rollbacks = (one for one in (stack.deployments if stack else ()) if one.state == "rollback")
        was_left = job is not None and any(one.at > job.last_execution for one in rollbacks)
        is_due = was_left or (service.spec.name or "").lower() in awaited
        return is_due and dependencies.has_failed_for_good(self.view, service)

    def _repeats_migration(self, service: Service) -> bool:
        """Decide on the stored state, because the draft has released the services' dependencies."""
        stored = self._backend.store
        undone = [one for one in migrations.list_undone(stored, service) if one.is_dependent]
        self.draft.warnings.extend([f"{one.text}, so this deployment repeats it" for one in undone])
        return bool(undone)

    def _names_volumes(self, service: Service, given: ServiceSpec) -> bool:
        """New backups or standbys need the named volumes that only the next task gets."""
        if options(given.labels).volume is None or options(service.spec.labels).volume is not None:
            return False
        return bool(slot_volumes.list_uninherited(service, self.view.tasks.by("service", service.id)))

    def _carry_volumes(self, spec: ServiceSpec) -> ServiceSpec:
        there: Service | None = self._theirs(Service, spec.name)
        return spec if there is None else kept_volumes.carry_over(spec, there.spec)

    def _restore_service(self, restored: RestoredService, message: str, *, is_automatic: bool) -> None:
        there: Service | None = self._theirs(Service, restored.spec.name)
        spec = self._carry_volumes(restored.spec)
        self.draft.specs.append(spec)
        if there is not None:
            spec = bookkeeping.copy_confirmation(spec, there.spec)
        if not self._service(spec, restored.registry_auth, restored.versions):
            return
        service, revision = self.draft.services[-1]
        if service.job is not None:
            return
        if there is not None and is_automatic:
            stack = self._backend.store.stacks.get(self._name)
            began = stack.deployments[-1].at if stack else 0
            service = bookkeeping.record_undo(there, service, self._backend.now(), began)
            self.view.put(service)
        if service.stopped_at:
            self.draft.warnings.append(f"service {service.spec.name} stays stopped")
        elif there is not None:  # its rollback_config applies, and a failure cannot undo the rollback
            status = UpdateStatus(state="rollback_started", message=message, started_at=self._backend.now())
            service = msgspec.structs.replace(service, update_status=status)
            self.view.put(service)
        if not restored.held and dependencies.is_held(self.view, service, revision.id):
            # It ran before, though its tasks or the revision itself may have been deleted since.
            kept = self.view.revisions.get(revision.id) or revision
            service, revision = dependencies.waive_jobs(service, kept)
            self.view.put(service)
            self.view.put(revision)
        self.draft.services[-1] = service, revision

    def _service(
        self, given: ServiceSpec, auth: str, versions: Mapping[str, int] | None, *, rerun: bool = False
    ) -> bool:
        """Create or update a service; return whether it changed. ``versions``: of contents, by id."""
        backend, view = self._backend, self.view
        there: Service | None = self._theirs(Service, given.name)
        if there is not None and (stack := backend.store.stacks.get(self._name)):
            given = manual_maintenance.keep(given, there.spec, stack.spec)
        spec = service_rows.resolved(view, with_ids(view, given))
        paths = self._images.paths.get(spec.name) or ()
        if there is None:
            service_rows.acceptable(backend, view, spec)
            service, revision = service_rows.created(
                backend, view, backend.new_id(), spec, auth, versions=versions, image_paths=paths
            )
            self._note("create", "service", spec.name, ID=service.id)
        else:
            force = there.spec.task_template.force_update
            if rerun and there.job is None:  # a job runs again after any update
                force = (force or 0) + 1
            template = msgspec.structs.replace(spec.task_template, force_update=force)
            spec = keep_stored_spelling(msgspec.structs.replace(spec, task_template=template), there.spec)
            service_rows.acceptable(backend, view, spec, there.spec)
            private_ports.check_update(there.spec, spec)
            service, revision = service_rows.updated(
                backend,
                view,
                there,
                spec,
                auth,
                versions=versions,
                image_paths=paths,
                layout=self._images.layouts.get(spec.name),
            )
            self.draft.warnings.extend(private_ports.list_warnings(there.spec, spec))
            fields = service_diff(there.spec, keep_live_count(spec, there.spec))
            resumes = rerun or is_paused_at_gate(view, there)  # its job may have been repaired
            resumes = resumes or update_volumes.may_resume(view, there)
            if not fields and revision.id == there.revision_id and not resumes:
                if registry_auth.is_new(auth, there):
                    there = msgspec.structs.replace(there, registry_auth=auth)
                    self._note("update", "credentials", spec.name)
                view.put(
                    there if versions is None else msgspec.structs.replace(there, tracked=service.tracked)
                )
                self.draft.warnings.extend(
                    stack_warnings.name_service(there.spec, volumes.list_warnings(view, there))
                )
                return False
            changes = change_details.describe_fields(
                view, there.spec, keep_live_count(spec, there.spec), fields
            )
            with_versions = [*changes, *change_details.list_version_changes(view, there, revision)]
            self._note(
                "update",
                "service",
                spec.name,
                ID=service.id,
                NewRevision=revision.id != there.revision_id,
                Changes=with_versions if self._sets_versions(there, versions) else changes,
                **change_details.describe_entries(view, there.spec, spec, with_versions),
            )
        if view.revisions.get(revision.id) is None:
            view.put(revision)
        service = record_predecessors(view, service, self.draft.removed)
        view.put(service)
        self.draft.services.append((service, revision))
        return True

    def _sets_versions(self, service: Service, versions: Mapping[str, int] | None) -> bool:
        """Return whether a service gets versions of contents that no other change of the draft shows."""
        revision = self.view.revisions.get(service.revision_id)
        known = {*self.draft.list_new_versions(), *(revision.contents if revision else ())}
        return any(ContentRef(owner=id_, number=n) not in known for id_, n in (versions or {}).items())


def list_of_stack(view: View, kind: type[Any], name: str) -> list[Any]:
    return list_services(view, name) if kind is Service else list_members(view, kind, name)


def _without_ties(spec: ServiceSpec) -> ServiceSpec:
    """Without what may conflict with other services: ports, routes and dependencies."""
    ties = (f"{PREFIX}depends-on", f"{PREFIX}http.")
    labels = {key: value for key, value in spec.labels.items() if not key.startswith(ties)}
    return msgspec.structs.replace(spec, endpoint_spec=None, labels=labels)


def with_ids(view: View, spec: ServiceSpec) -> ServiceSpec:
    """Give references to secrets and configs their ids. Unknown ones keep the name, and are refused later."""
    return stack_checks.assign_ids(spec, lambda kind, name: _id(view, kind, name))


def find_named(view: View, kind: type[Any], name: str | None) -> Any:
    return next(iter(view.tables[kind].by("name", (name or "").lower())), None)


def _id(view: View, kind: type[Any], name: str | None) -> str:
    return next(
        (row.id for row in view.tables[kind].by("name", (name or "").lower()) if row.spec.name == name),
        name or "",
    )
