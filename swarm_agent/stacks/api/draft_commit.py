"""Commits a draft: all its changes in one write, or none.

The draft's handlers have judged each change alone, and the swarm has gone on since. So the commit:

1. Is refused as outdated if the swarm has changed a row that the draft has written, or if protected work has
   begun on one of its services. The client then makes a new draft.
2. Keeps each deferrable service, unless a change needs its data, or passes rule 3 only without it.
3. Checks each changed service and each removal again, against the present state with all other changes.
4. Refuses a new service that would start without the data of a removed or dropped one, or write beside one.
5. Lets each service wait for the removed ones whose data it takes. Its deadlines begin at the commit.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Collection, Iterator, Sequence
from typing import Any, cast

import msgspec

from swarm_agent.core.api.backend import Leader
from swarm_agent.core.api.drafts.draft import Draft
from swarm_agent.core.api.drafts.registry import Drafts
from swarm_agent.core.api.leader import network_writes, secret_writes, service_rows
from swarm_agent.core.api.leader.writes import ActingLeader, set_result
from swarm_agent.core.control.changes import AcceptedRemoval
from swarm_agent.core.control.service_changes import date_from_commit
from swarm_agent.core.http.server import HttpError, Response, json_response
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.commands import CommitDraft
from swarm_agent.core.objects.errors import FailedPrecondition, SwarmError, UserError
from swarm_agent.core.objects.spec.stack_errors import name_errors
from swarm_agent.core.objects.stored.records import Config, Content, Network, Secret, Service
from swarm_agent.core.store import Delete, Group, PendingView, Put
from swarm_agent.core.store.staging import DRAFT_KEY
from swarm_agent.core.store.tables import KINDS
from swarm_agent.stacks.api.service_images.image_paths import read_image_paths
from swarm_agent.stacks.planning import replacements
from swarm_agent.stacks.planning.expected_volumes import ImagePaths, has_kept

Writes = Sequence[Put | Delete]


class CommittedView(msgspec.Struct, rename="pascal"):
    """Deferred has the ids of the deferrable services that still exist. The Warnings are about the others."""

    deferred: list[str]
    warnings: list[str]


async def commit(backend: Leader, command: CommitDraft) -> Response:
    drafts, acting = backend.leader_parts.get(Drafts), cast("ActingLeader", backend)
    draft = drafts.get(backend, acting.identity, command.name)
    if draft.is_simulated:
        raise FailedPrecondition(f"draft {command.name} is simulated, so it cannot be committed")
    await backend.read_barrier()
    async with draft.use() as drafted:
        paths = await _read_images(backend, drafted, _list_writes(draft), command.dropped)
        deferred = await _choose_deferred(backend, _list_writes(draft), command.deferrable)
        writes = _omit(_list_writes(draft), deferred)  # nothing waits between here and the proposal
        group = _build_group(backend, writes, command.dropped, paths)
        if draft.misses_work(group):
            raise _build_outdated()
        replaced = [one for one in _list_deleted(backend, writes, Service) if one.id in command.deferrable]
        warnings = backend.admission.list_warnings(
            _apply(backend, writes), AcceptedRemoval(backend.store, replaced)
        )
        set_result(backend, response := json_response({"Deferred": deferred, "Warnings": warnings}))
        if writes and not (await acting.propose_admitted(acting.apply_policies((group,)))).accepted[0]:
            raise _build_outdated()
    drafts.discard(acting.identity, command.name)
    return response


def _build_outdated() -> SwarmError:
    text = "the swarm has changed what the draft was based on, so nothing was committed: make a new draft"
    return HttpError(409, text).with_cause(Cause.DRAFT_OUTDATED)


def _list_writes(draft: Draft) -> Writes:
    if (writes := draft.store.list_writes()) is None:
        raise _build_outdated()
    return writes


def _list_put(writes: Writes, kind: type[Any]) -> list[Any]:
    return [one.record for one in writes if isinstance(one, Put) and type(one.record) is kind]


def _list_deleted(backend: Leader, writes: Writes, kind: type[Any]) -> list[Any]:
    ids = (one.id for one in writes if isinstance(one, Delete) and KINDS[one.kind] is kind)
    return list(filter(None, map(backend.store.tables[kind].get, ids)))


def _list_changed(backend: Leader, writes: Writes) -> Iterator[tuple[Service | None, Service]]:
    """Yield each service that gets another spec or revision, before and after."""
    for service in _list_put(writes, Service):
        stored = backend.store.services.get(service.id)
        if stored is None or (stored.spec, stored.revision_id) != (service.spec, service.revision_id):
            yield stored, service


def _omit(writes: Writes, services: Collection[str]) -> Writes:
    return [one for one in writes if not (isinstance(one, Delete) and one.id in services)]


def _apply(backend: Leader, writes: Writes) -> PendingView:
    view = PendingView(backend.store)
    for write in writes:
        if isinstance(write, Put):
            view.put(write.record)
        else:
            view.remove(KINDS[write.kind], write.id)
    return view


async def _read_images(
    backend: Leader, drafted: Leader, writes: Writes, dropped: Sequence[str]
) -> ImagePaths:
    """Read where new services have data, if one may continue another. The draft may have new logins."""
    leaving = [
        *_list_deleted(backend, writes, Service),
        *filter(None, map(backend.store.services.get, dropped)),
    ]
    added = [
        new for old, new in _list_changed(backend, writes) if old is None and any(map(has_kept, leaving))
    ]
    logins = {one.spec.name or "": one.registry_auth for one in added}
    return await read_image_paths(drafted, [one.spec for one in added], logins)


async def _choose_deferred(backend: Leader, writes: Writes, deferrable: Collection[str]) -> list[str]:
    changed = list(_list_changed(backend, writes))
    candidates = [
        old.id
        for old in _list_deleted(backend, writes, Service)
        if old.id in deferrable and not any(replacements.takes_over(old, *one) for one in changed)
    ]
    if not candidates or _passes(backend, _omit(writes, candidates)):
        return candidates
    deferred: list[str] = []
    for id_ in candidates:
        await asyncio.sleep(0)
        if _passes(backend, _omit(writes, {*deferred, id_})):
            deferred.append(id_)
    return deferred


def _passes(backend: Leader, writes: Writes) -> bool:
    try:
        _check_again(backend, writes)
    except UserError:
        return False
    return True


def _check_again(backend: Leader, writes: Writes) -> None:
    view, group = _apply(backend, writes), Group(DRAFT_KEY, tuple(writes))
    cast("ActingLeader", backend).apply_policies((group,))
    for stored, service in _list_changed(backend, writes):
        with _set_back(view, stored, service), name_errors("service", service.spec):
            service_rows.check_again(backend, view, stored, service)
    for content in _list_put(writes, Content):
        if backend.store.secrets.get(content.owner) or backend.store.configs.get(content.owner):
            backend.admission.check(view, content)
    for owner in (*_list_deleted(backend, writes, Secret), *_list_deleted(backend, writes, Config)):
        with _set_back(view, owner, None):
            secret_writes.removal(backend, view, owner)
    for network in _list_deleted(backend, writes, Network):
        with _set_back(view, network, None):
            network_writes.removal(view, network.id)
    if not backend.store.accepts(group):
        raise _build_outdated()


@contextlib.contextmanager
def _set_back(view: PendingView, before: Any, after: Any) -> Iterator[None]:
    """Undo one change for the block, because checks expect the state before it."""
    view.put(before) if before is not None else view.delete(after)
    yield
    view.put(after) if after is not None else view.delete(before)


def _build_group(backend: Leader, writes: Writes, dropped: Sequence[str], paths: ImagePaths) -> Group:
    store, removed = backend.store, _list_deleted(backend, writes, Service)
    changed, view = list(_list_changed(backend, writes)), _apply(backend, writes)
    # Before conflicts of ports and routes, which a user may resolve by removing the old service.
    staying = list(filter(None, map(view.services.get, dropped)))
    replacements.check_new(store, view, [new for old, new in changed if old is None], removed, staying, paths)
    _check_again(backend, writes)
    services = {one.id: one for one in _list_put(writes, Service)}
    services |= {new.id: service_rows.amend(backend, store, new, removed) for _, new in changed}

    def complete(write: Put | Delete) -> Put | Delete:
        if not (isinstance(write, Put) and (service := services.get(write.record.id))):
            return write
        return Put(date_from_commit(store.services.get(service.id), service, backend.now()), write.expect)

    return Group(DRAFT_KEY, tuple(map(complete, writes)))
