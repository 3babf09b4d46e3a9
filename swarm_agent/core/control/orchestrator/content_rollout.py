"""New versions of secrets and configs: updates the services that track them, and deletes old versions."""

from __future__ import annotations

from collections.abc import Iterable

import msgspec

from swarm_agent.core.control import route_errors
from swarm_agent.core.control.controller import Controller, PerServiceController, Wanted
from swarm_agent.core.control.orchestrator.restart import has_worked
from swarm_agent.core.control.references import KEPT_VERSIONS, owner_of, pinned, references, versions
from swarm_agent.core.control.revisions import revise, up_to_date
from swarm_agent.core.control.service_changes import open_change
from swarm_agent.core.control.transaction import Key, KeyKind, Transaction
from swarm_agent.core.objects.labels.options import options
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.stored.change_records import ChangeKind
from swarm_agent.core.objects.stored.deployment_records import ContentRef
from swarm_agent.core.objects.stored.records import Config, Revision, Secret, Service
from swarm_agent.core.store import Change, Store, View

MAX_UNPROVEN = 20


class ContentRolloutController(PerServiceController):
    """Updates services to new versions of the secrets and configs that they track."""

    kind = KeyKind.TRACK
    watches = (Secret, Config)
    early = True  # so that tasks created in the same pass already have the new revision

    def everything(self) -> Iterable[Wanted]:
        return [Key(KeyKind.TRACK, service.id) for service in self.store.services.all() if _tracked(service)]

    def interests(self, change: Change) -> Iterable[Wanted]:
        return [Key(KeyKind.TRACK, id_) for id_ in trackers(self.store, change.row.id)]

    def reconcile(self, p: Transaction, key: Key) -> None:
        p.view.group(key.id)
        reconcile_tracking(p, key.id)


class ContentVersionController(Controller):
    """Deletes old versions of secrets and configs."""

    kind = KeyKind.CONTENTS
    watches = (Secret, Config, Revision)
    early = True

    def everything(self) -> Iterable[Wanted]:
        return [
            Key(KeyKind.CONTENTS, row.id) for row in (*self.store.secrets.all(), *self.store.configs.all())
        ]

    def interests(self, change: Change) -> Iterable[Wanted]:
        row = change.row
        if not isinstance(row, Revision):
            return (Key(KeyKind.CONTENTS, row.id),)
        if change.new is None:  # the versions that it used may no longer be needed
            return [Key(KeyKind.CONTENTS, ref.owner) for ref in row.contents]
        return ()

    def reconcile(self, p: Transaction, key: Key) -> None:
        p.view.group(f"{key.kind}/{key.id}")
        reap_contents(p, key.id)


def trackers(store: Store, owner_id: str) -> list[str]:
    """Ids of the services that track a secret or config. Checks all services, as secrets and configs rarely change."""
    return [s.id for s in store.services.all() if any(r.owner == owner_id for r in _tracked(s))]


def _tracked(service: Service) -> list[ContentRef]:
    """The secrets and configs that a service tracks, each with the newest version already handled (0: none)."""
    ctr = defaults.container(service.spec.task_template)
    if not (ctr.secrets or ctr.configs):
        return []
    wanted = options(service.spec.labels)
    dealt = {c.owner: c.number for c in service.tracked}
    return [
        ContentRef(owner=r.owner, number=dealt.get(r.owner, 0))
        for r in references(ctr)
        if wanted.version_of(r.kind, r.name) == "track"
    ]


def reconcile_tracking(p: Transaction, service_id: str) -> None:
    """Give a service a new revision if a tracked secret or config has a new version. This starts an update with the service's own update config."""
    service = p.view.services.get(service_id)
    if service is None:
        return
    newest = {}
    for ref in _tracked(service):
        owner = p.view.secrets.get(ref.owner) or p.view.configs.get(ref.owner)
        if owner is not None and owner.number > ref.number:
            newest[ref.owner] = owner.number
    revision = p.view.revisions.get(service.revision_id)
    if not newest or revision is None:
        return
    tracked = {c.owner: c.number for c in service.tracked} | newest
    changed = msgspec.structs.replace(
        service, tracked=tuple(ContentRef(owner=o, number=n) for o, n in tracked.items())
    )
    following = _following(p.view, service, revision, newest)
    if following.id != revision.id:
        if p.view.revisions.get(following.id) is None:
            p.put(following)
        changed = msgspec.structs.replace(
            changed,
            revision_id=following.id,
            previous_spec=service.spec,
            previous_revision_id=revision.id,
            update_status=None,
            unproven_revisions=_list_unproven(p.view, service, p.now),
        )
        changed = open_change(service, changed, p.now, ChangeKind.ROTATION)
    p.put(changed)


def _list_unproven(view: View, service: Service, now: int) -> tuple[str, ...]:
    """Return ``unproven_revisions`` after a rotation. It is stored, as a crash loop erases the task history."""
    tasks = list(view.tasks.by("service", service.id))
    if not tasks:
        return service.unproven_revisions
    current = (task for task in tasks if up_to_date(view, task))
    has_run = any(has_worked(task, now) or (task.ready and not task.failures) for task in current)
    if has_run and not (route_errors.describe_failure(service) or route_errors.describe_inherited(service)):
        return ()
    return (*service.unproven_revisions, service.revision_id)[-MAX_UNPROVEN:]


def _following(view: View, service: Service, revision: Revision, newest: dict[str, int]) -> Revision:
    """The current revision with newer contents."""
    contents = tuple(
        ContentRef(owner=c.owner, number=newest.get(c.owner, c.number)) for c in revision.contents
    )
    spec = msgspec.structs.replace(
        service.spec, task_template=revision.template, endpoint_spec=revision.endpoint
    )
    return revise(view, service, spec, revision.networks, contents)


def reap_contents(p: Transaction, owner_id: str) -> None:
    """Delete old versions, except the last ten and those that a revision or a rollback uses; without an owner, delete all.

    A retention rule may keep more.
    """
    found = versions(p.view, owner_id)
    gone = owner_of(p.view, "secret", owner_id) is None and owner_of(p.view, "config", owner_id) is None
    if not gone and len(found) <= KEPT_VERSIONS:
        return
    kept = max(
        [KEPT_VERSIONS, *(rule.count_versions(p.view, owner_id) for rule in p.extensions.retention_rules)]
    )
    spare = found if gone else found[:-kept]
    states = (
        state for stack in p.view.stacks.all() for one in stack.deployments for state in one.list_states()
    )
    deployed = (ref.number for state in states for ref in state.contents if ref.owner == owner_id)
    used = set() if gone else {*pinned(p.view, owner_id), *deployed}
    for content in spare:
        if content.number not in used:
            p.delete(content)
