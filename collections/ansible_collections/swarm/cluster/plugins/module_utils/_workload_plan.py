# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: a dry run of all entries, and the leader's plan for the order of changes."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from ansible_collections.swarm.cluster.plugins.module_utils import _succession
from ansible_collections.swarm.cluster.plugins.module_utils import _workload_rules as rules
from ansible_collections.swarm.cluster.plugins.module_utils._client import ApiError, Client
from ansible_collections.swarm.cluster.plugins.module_utils._workload_entries import Entry, EntryRun
from ansible_collections.swarm.cluster.plugins.module_utils._workload_record import (
    RECORD_PREFIX,
    Key,
    Objects,
    Record,
    SwarmObject,
)

Json = dict[str, Any]


class Plan:
    """``runs`` has the dry run of each entry, and ``declared`` all objects that the entries name.

    After ``arrange``, ``stops`` has the services that are pruned first, and ``replaced`` those that the
    request of each entry prunes.
    """

    def __init__(self, entries: list[Entry], connection: Json, objects: Objects, *, is_final: bool) -> None:
        """``is_final``: no earlier task can still create a missing file or backup target."""
        self._is_final = is_final
        self._connection = connection
        self._renewed: frozenset[Key] = frozenset()
        self._problems: list[str] = []
        self._order: dict[str, int] = {}
        self.objects = objects
        self.runs: list[EntryRun] = []
        self.members: dict[Key, set[Key]] = {}
        self.stops: list[SwarmObject] = []
        self.replaced: dict[Key, list[SwarmObject]] = {entry.key: [] for entry in entries}
        for entry in entries:
            run = self._try(entry, [])
            if "Data" in run.result.get("changes", ()):
                self._renewed |= {(entry.kind, entry.name)}
            self.runs.append(run)
            self.members[entry.key] = self._list_members(run)
        self.is_unchanged = not any(run.error or run.result["changed"] for run in self.runs)
        self.declared = set().union(*self.members.values())
        self.removed = set().union(*(self.members[entry.key] for entry in entries if entry.is_absent))

    def _try(self, entry: Entry, without: list[SwarmObject]) -> EntryRun:
        run = EntryRun(entry, self._connection, check_mode=True, replaces=without)
        return run.run(self._renewed, needs_files=self._is_final)

    def arrange(self, client: Client, dropped: list[SwarmObject], prunable: list[SwarmObject]) -> None:
        """Get the leader's plan, and check each entry again without the services that make room for it."""
        if self.is_unchanged and not prunable:
            return
        try:
            answer = self._fetch_plan(client, dropped, prunable)
        except ApiError as error:
            if error.status != 400:
                raise
            if not any(str(error) in run.error for run in self.runs):
                self._problems.append(str(error))
            return
        conflicts = _succession.describe_conflicts(answer["Conflicts"])
        self._problems += (f"service {name}: {text}" for name, text in conflicts)
        self.stops = self._find_services(answer["Stops"])
        # A network, secret or config is replaced by force before any service changes.
        users = [one for run in self.runs for one in self._list_users(run)]
        positions = {run.entry.label: index for index, run in enumerate(self.runs)}
        for step in answer["Steps"]:
            self._order[step["Entry"]] = len(self._order) + 1
            run = self.runs[positions[step["Entry"]]]
            replaced, followed = self._find_services(step["Replaces"]), self._find_services(step["Follows"])
            self.stops += [one for one in replaced if one in users]
            self.replaced[run.entry.key] = [one for one in replaced if one not in users]
            if replaced or followed:
                self.runs[positions[step["Entry"]]] = self._try(run.entry, [*replaced, *followed])
                self.is_unchanged = False

    def _fetch_plan(self, client: Client, dropped: list[SwarmObject], prunable: list[SwarmObject]) -> Json:
        runs = [run for run in self.runs if run.specs]
        stored = [one.name for one in self.objects.values() if one.kind == "service"]
        request = {
            "Entries": [
                {
                    "Name": run.entry.label,
                    "Services": run.specs,
                    "Stack": run.entry.name if run.entry.kind == "stack" else "",
                }
                for run in runs
            ],
            "Removed": [name for name in stored if ("service", name.lower()) in self.removed],
            "Dropped": [one.name for one in dropped],
            "Prunable": [one.name for one in prunable],
        }
        return _succession.fetch_plan(client, request)

    def _find_services(self, names: list[str]) -> list[SwarmObject]:
        return [self.objects[key] for name in names if (key := ("service", name.lower())) in self.objects]

    def _list_members(self, run: EntryRun) -> set[Key]:
        if run.entry.kind != "stack":
            return {run.entry.key}
        if run.project is not None:
            return rules.list_members(run.project["Spec"])
        return {key for key, one in self.objects.items() if one.stack == run.entry.name}

    def list_specs(self) -> list[Json]:
        """Return the specifications of the declared services."""
        return [spec for run in self.runs for spec in run.specs]

    def list_prerequisites(self) -> list[EntryRun]:
        """Return the runs that create a login, network, secret or config."""
        new = (run for run in self.runs if run.entry.key not in self.objects)
        return [run for run in new if not (run.entry.has_tasks or run.entry.is_absent)]

    def list_removals(self) -> list[EntryRun]:
        """Return the runs that remove a service or stack."""
        return [run for run in self.runs if run.entry.is_absent and run.entry.has_tasks]

    def list_updates(self) -> list[EntryRun]:
        """Return the other runs of present entries. Services and stacks are in the leader's order."""
        first = self.list_prerequisites()
        runs = (run for run in self.runs if not run.entry.is_absent and run not in first)
        return sorted(runs, key=lambda run: self._order.get(run.entry.label, 0))

    def list_owned(self, run: EntryRun) -> set[Key]:
        """Return the objects that the lists own once this entry is applied."""
        members = self.members[run.entry.key]
        if run.entry.has_tasks or run.entry.params["adopt"]:
            return members
        return members.difference(self.objects)

    def list_adopted(self, record: Record) -> list[Entry]:
        """Return the entries that make an existing object subject to pruning."""
        foreign = self.objects.keys() - record.owned.keys() - record.begun
        return [run.entry for run in self.runs if not run.entry.is_absent and self.list_owned(run) & foreign]

    def list_problems(self, record: Record) -> Iterator[str]:
        seen: dict[Key, Entry] = {}
        for run in self.runs:
            for key in sorted(self.members[run.entry.key]):
                if (first := seen.setdefault(key, run.entry)) is not run.entry:
                    yield f"{run.entry.label}: {first.label} also declares the {' '.join(key)}"
            if problem := self._find_problem(run, record):
                yield f"{run.entry.label}: {problem}"
            elif users := [one for one in self._list_users(run) if one not in self.stops]:
                yield f"{run.entry.label}: force cannot replace it, because {users[0].label} uses it"
        yield from self._problems

    def _find_problem(self, run: EntryRun, record: Record) -> str:
        if run.entry.kind == "config" and run.entry.name.lower().startswith(RECORD_PREFIX):
            return f"names that begin with {RECORD_PREFIX} are reserved"
        available = (self.declared | self.objects.keys()) - self.removed
        used = {key for spec in run.specs for key in rules.list_references(spec, self.objects)}
        used |= {key for key in run.missing if self._is_final or key[0] != "backup target"}
        if missing := sorted(used - available):
            return f"needs the {' and the '.join(map(' '.join, missing))}, which is not declared"
        if run.error:
            return run.error
        existing = {key for key in self.members[run.entry.key] if key[0] == "service" and key in self.objects}
        if run.entry.is_absent or run.entry.params["adopt"] or existing <= record.owned.keys():
            return ""
        return rules.find_adoption_problem(
            run.entry.kind, run.result, {key[1] for key in existing.difference(record.owned)}
        )

    def _list_users(self, run: EntryRun) -> list[SwarmObject]:
        """Return the services that use a network, secret or config that the entry replaces."""
        entry, changes = run.entry, run.result.get("changes")
        is_replaced = changes and (entry.kind == "network" or changes == [entry.kind])
        if entry.is_absent or entry.key not in self.objects or not is_replaced:
            return []
        others = (self.objects[key] for key in sorted(self.objects.keys() - self.removed))
        services = (one for one in others if one.kind == "service")
        return [one for one in services if entry.key in rules.list_references(one.spec, self.objects)]
