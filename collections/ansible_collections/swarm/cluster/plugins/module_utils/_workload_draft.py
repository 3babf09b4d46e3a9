# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: apply all entries of the lists to a draft, which is committed in one write.

1. Services and stacks that are declared absent are removed. So are the services that pruning will remove,
   but the commit keeps those that are in no change's way. A listed stack removes its own as it is deployed.
2. The other entries are applied in their order. A refused one is tried again if a later one has changed
   something, which may have freed a port or a route.
3. In check mode, an entry is skipped if it lacks something that an earlier task may create in a real run.
4. The record of what the lists own is part of the same write.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any

from ansible_collections.swarm.cluster.plugins.module_utils import _workload_rules as rules
from ansible_collections.swarm.cluster.plugins.module_utils._client import Client
from ansible_collections.swarm.cluster.plugins.module_utils._workload_entries import LISTS, Entry, EntryRun
from ansible_collections.swarm.cluster.plugins.module_utils._workload_pruning import Pruner, release_shared
from ansible_collections.swarm.cluster.plugins.module_utils._workload_record import (
    RECORD_PREFIX,
    Key,
    Record,
    SwarmObject,
    fetch_objects,
)
from ansible_collections.swarm.cluster.plugins.module_utils._workload_report import Report

Json = dict[str, Any]
_DECLARABLE = ("network", "secret", "config")


def is_pruned(one: SwarmObject, entries: list[Entry], params: Json) -> bool:
    """Return whether an undeclared object is to be removed. ``params``: the module's."""
    stacks = [entry for entry in entries if entry.kind == "stack" and entry.name == one.stack]
    if any(entry.params["only"] for entry in stacks):
        return False
    return bool(params["prune"]) or any(entry.params["prune"] for entry in stacks)


def list_kinds(params: Json) -> set[str]:
    """Return the kinds whose list is defined."""
    return {kind for option, kind in LISTS.items() if params[option] is not None}


class WorkloadDraft:
    """One attempt. ``client`` is that of the draft, and ``options`` are for the entries."""

    def __init__(self, module: Any, entries: list[Entry], client: Client, options: Json) -> None:
        self._params, self._check_mode = module.params, module.check_mode
        self._entries, self._client = entries, client
        self._options = {**options, "client": client, "shows_plan": module.check_mode}
        self.objects = fetch_objects(client)  # as they were before
        self._after = self.objects
        self._record = Record(self._params["owner"], self.objects)
        self._pruner = Pruner(client, Report())
        self._runs: dict[Key, EntryRun] = {}
        self._deferrable: list[SwarmObject] = []
        self.undeclared: list[SwarmObject] = []

    @property
    def runs(self) -> list[EntryRun]:
        return list(self._runs.values())

    def apply(self) -> list[str]:
        """Return the problems, with which the draft must not be committed."""
        for entry in self._entries:
            if entry.is_absent and entry.has_tasks:
                self._run(entry)
        listed = {entry.name for entry in self._entries if entry.kind == "stack"}
        for one in self._list_prunable(lambda one: one.stack not in listed):
            if not self._pruner.remove(one):
                self._deferrable.append(one)
        waiting = [entry for entry in self._entries if not entry.is_absent]
        while waiting:
            runs = [self._run(entry) for entry in waiting]
            last = max((index for index, run in enumerate(runs) if run.is_changed), default=0)
            is_repeated = any(run.error for run in runs[:last])
            waiting = [run.entry for run in runs if run.error and is_repeated]
        self._after = fetch_objects(self._client)  # raises if the errors come from the loss of the draft
        return list(self._list_problems())

    def _run(self, entry: Entry) -> EntryRun:
        def choose_removed(members: set[Key]) -> list[SwarmObject]:
            return self._list_prunable(lambda one: one.stack == entry.name and one.key not in members)

        self._runs.pop(entry.key, None)
        self._runs[entry.key] = EntryRun(entry, self._options, choose_removed).run()
        return self._runs[entry.key]

    def _list_prunable(self, is_meant: Callable[[SwarmObject], bool]) -> list[SwarmObject]:
        declared = {entry.key for entry in self._entries} | self._record.shared.keys()
        found = rules.list_undeclared(self.objects, self._record.owned, declared, list_kinds(self._params))
        services = (one for one in found if one.kind == "service" and is_meant(one))
        return [one for one in services if is_pruned(one, self._entries, self._params)]

    def list_members(self, entry: Entry) -> set[Key]:
        run = self._runs.get(entry.key)
        if entry.kind != "stack":
            return {entry.key}
        if run is not None and run.project is not None:
            return rules.list_members(run.project["Spec"])
        return {key for key, one in self.objects.items() if one.stack == entry.name}

    def _list_problems(self) -> Iterator[str]:
        seen: dict[Key, Entry] = {}
        for entry in self._entries:
            members = self.list_members(entry)
            for key in sorted(members):
                if (first := seen.setdefault(key, entry)) is not entry:
                    yield f"{entry.label}: {first.label} also declares the {' '.join(key)}"
            if problem := self._find_problem(entry, members):
                yield f"{entry.label}: {problem}"
        if swapping := self._list_swapping():
            yield (
                f"{' and '.join(run.entry.label for run in swapping)} each need what another of them has. "
                "Swap it in two runs: first remove it from one entry, and then add it to the other"
            )

    def _list_swapping(self) -> list[EntryRun]:
        """Return the entries that are refused a port or route of another one, which is in the same state."""
        found, earlier = self.runs, None
        while found != earlier:
            owners = {key: run for run in found for key in self.list_members(run.entry)}
            found, earlier = [], found
            for run in earlier:
                if any(owners.get(("service", name), run) is not run for name in run.holders):
                    found.append(run)
        return found if len(found) > 1 else []

    def _find_problem(self, entry: Entry, members: set[Key]) -> str:
        if entry.kind == "config" and entry.name.lower().startswith(RECORD_PREFIX):
            return f"names that begin with {RECORD_PREFIX} are reserved"
        if (run := self._runs.get(entry.key)) is None or self._is_skipped(run):
            return ""
        if run.error or entry.is_absent:
            return run.error
        absent = {one.key for one in self._entries if one.is_absent}
        specs = (self._after[key].spec for key in members if key[0] == "service" and key in self._after)
        if used := sorted(
            absent & {key for spec in specs for key in rules.list_references(spec, self._after)}
        ):
            return f"needs the {' and the '.join(map(' '.join, used))}, which is declared absent"
        foreign = {key[1] for key in members & self._list_foreign() if key[0] == "service"}
        if entry.params["adopt"] or not foreign:
            return ""
        return rules.find_adoption_problem(entry.kind, run.result, foreign)

    def _is_skipped(self, run: EntryRun) -> bool:
        declared = {key for entry in self._entries if not entry.is_absent for key in self.list_members(entry)}
        may_come = (kind not in _DECLARABLE or (kind, name.lower()) in declared for kind, name in run.missing)
        return bool(self._check_mode and run.missing and all(may_come))

    def _list_foreign(self) -> set[Key]:
        return self.objects.keys() - self._record.owned.keys() - self._record.begun

    def _list_owned(self, entry: Entry) -> set[Key]:
        """Return the objects that the lists own once this entry is applied."""
        members = set() if entry.is_absent else self.list_members(entry)
        return members if entry.has_tasks or entry.params["adopt"] else members - self._list_foreign()

    def commit(self, send: Callable[[Json], Json], outer: Client, report: Report) -> None:
        """Commit the draft with ``send``, and report its changes. ``outer``: the client of the swarm."""
        record, objects = self._record, self.objects
        declared = {key for entry in self._entries for key in self.list_members(entry)}
        undeclared = rules.list_undeclared(objects, record.owned, declared, list_kinds(self._params))
        adopted = [entry for entry in self._entries if self._list_owned(entry) & self._list_foreign()]
        owned = {key: entry.kind for entry in self._entries for key in self._list_owned(entry)}
        self.undeclared = release_shared(undeclared, record, shared := Report())
        record.restorable.update(one.key for run in self.runs for one in run.removed)
        # The id of a login is the time of its commit.
        logins = {key: "login" for key in owned if key[0] == "login" and key not in objects}
        staying = {one.key: one for one in self._deferrable} | self._after
        record.store(self._client, {k: one for k, one in staying.items() if k not in logins}, owned, logins)
        dropped = [one.id for one in self.undeclared if one.kind == "service"]
        response = send({"Dropped": dropped, "Deferrable": [one.id for one in self._deferrable]})
        replaced = [one for one in self._deferrable if one.id not in response["Deferred"]]
        report.merge(shared)
        report.changes += [f"adopt {entry.label}" for entry in adopted]
        self._report(report, replaced)
        report.warn(response["Warnings"])
        if logins or replaced:
            stored = fetch_objects(outer)
            Record(self._params["owner"], stored).store(outer, stored, logins)

    def _report(self, report: Report, replaced: list[SwarmObject]) -> None:
        for one in replaced:
            report.add_removal(one)
        for run in self.runs:
            for one in run.removed:
                report.add_removal(one)
            if run.is_changed and run.entry.params.get("rollback_on_failure"):
                text = "a rollback cannot bring back {}, which does not belong to this stack"
                run.warnings += [text.format(one.label) for one in replaced]
            report.add_run(run, is_new=self.list_members(run.entry).isdisjoint(self.objects))
