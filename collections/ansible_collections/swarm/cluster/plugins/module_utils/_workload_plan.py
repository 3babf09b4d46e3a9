# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: a dry run of all entries, which finds refusals before anything changes."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from ansible_collections.swarm.cluster.plugins.module_utils import _kept_volumes
from ansible_collections.swarm.cluster.plugins.module_utils import _workload_rules as rules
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
    """``runs`` has the dry run of each entry, and ``declared`` all objects that the entries name."""

    def __init__(self, entries: list[Entry], connection: Json, objects: Objects, *, is_final: bool) -> None:
        """``is_final``: no earlier task can still create a missing file or backup target."""
        self._is_final = is_final
        self.objects = objects
        self.runs: list[EntryRun] = []
        self.members: dict[Key, set[Key]] = {}
        renewed: frozenset[Key] = frozenset()
        for entry in entries:
            run = EntryRun(entry, connection, check_mode=True).run(renewed, needs_files=is_final)
            if "Data" in run.result.get("changes", ()):
                renewed |= {(entry.kind, entry.name)}
            self.runs.append(run)
            self.members[entry.key] = self._list_members(run)
        self.is_unchanged = not any(
            run.error or run.result["changed"] or run.entry.removes for run in self.runs
        )
        self.declared = set().union(*self.members.values())
        self.removed = set().union(*(self.members[entry.key] for entry in entries if entry.is_absent))

    def _list_members(self, run: EntryRun) -> set[Key]:
        if run.entry.kind != "stack":
            return {run.entry.key}
        if run.project is not None:
            return rules.list_members(run.project["Spec"])
        return {key for key, one in self.objects.items() if one.stack == run.entry.name}

    def list_specs(self) -> list[Json]:
        """Return the specifications of the declared services."""
        return [spec for run in self.runs for spec in run.specs]

    def list_new_claims(self, without: Entry | None = None) -> set[tuple[str, str]]:
        """Return the ports, host names and data that declared services do not have yet."""
        claims = set()
        for run in (run for run in self.runs if run.entry is not without):
            for spec in run.specs:
                # A refused service may need another path of a host name that it has.
                old = None if run.is_refused else self.objects.get(("service", spec["Name"].lower()))
                claims |= rules.list_claims(spec) - rules.list_claims(old.spec if old else {})
        return claims

    def list_prerequisites(self) -> list[EntryRun]:
        """Return the runs that create a login, network, secret or config."""
        new = (run for run in self.runs if run.entry.key not in self.objects)
        return [run for run in new if not (run.entry.has_tasks or run.entry.is_absent)]

    def list_removals(self) -> list[EntryRun]:
        """Return the runs that remove a service or stack."""
        return [run for run in self.runs if run.entry.is_absent and run.entry.has_tasks]

    def list_updates(self) -> list[EntryRun]:
        """Return the other runs of present entries. A refused one is last: it needs another's port."""
        first = self.list_prerequisites()
        runs = (run for run in self.runs if not run.entry.is_absent and run not in first)
        return sorted(runs, key=lambda run: run.is_refused)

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

    def is_deferred(self, run: EntryRun, pruned: set[Key]) -> bool:
        """Whether an entry was refused while another service still has its port, host name or data."""
        reasons = {one.reason for one in run.conflicts}
        if reasons.isdisjoint(("in_use", "second_writer")):
            return False
        is_data = "second_writer" in reasons
        wanted = {
            one for spec in run.specs for one in rules.list_claims(spec) if (one[0] == "data") == is_data
        }
        after = {("service", spec["Name"].lower()): rules.list_claims(spec) for spec in self.list_specs()}
        after.update({key: set() for key in pruned | self.removed})
        others = after.keys() & self.objects.keys() - self.members[run.entry.key]
        return any(wanted & rules.list_claims(self.objects[key].spec) - after[key] for key in others)

    def list_problems(self, record: Record, pruned: set[Key]) -> Iterator[str]:
        """``pruned``: the services that are removed before the entries are applied."""
        seen: dict[str, Entry] = {}
        for run in self.runs:
            # A dry run compares an entry only with what the swarm has now.
            claims = [f"declares the {kind} {name}" for kind, name in sorted(self.members[run.entry.key])]
            claims += [
                f"publishes port {port}" for spec in run.specs for port in rules.list_ingress_ports(spec)
            ]
            for claim in claims:
                if (first := seen.setdefault(claim, run.entry)) is not run.entry:
                    yield f"{run.entry.label}: {first.label} also {claim}"
            if problem := self._find_problem(run, record, pruned) or self._find_user(run, pruned):
                yield f"{run.entry.label}: {problem}"

    def list_second_writers(self, staying: list[SwarmObject]) -> Iterator[str]:
        """Refuse a new service on the data of an undeclared one, as a rename would create it."""
        new = [spec for spec in self.list_specs() if ("service", spec["Name"].lower()) not in self.objects]
        for old in (one for one in staying if one.kind == "service"):
            for spec in new:
                shared = rules.list_claims(spec) & rules.list_claims(old.spec)
                if data := sorted(name for kind, name in shared if kind == "data"):
                    yield (
                        f"service {spec['Name']}: would write to {', '.join(data)} beside the undeclared "
                        f"{old.label}. Remove that first, by pruning or with state: absent, "
                        "or declare it again"
                    )

    def list_empty_starts(self, undeclared: list[SwarmObject]) -> Iterator[str]:
        """Refuse a new service that needs a kept volume where a dropped one has its own, as in a rename."""
        dropped = [*undeclared, *(self.objects[key] for key in sorted(self.removed & self.objects.keys()))]
        new = [run.created for run in self.runs if run.created and run.entry.key not in self.objects]
        declared = self.list_specs()
        for old in (one for one in dropped if one.kind == "service"):
            for spec in new:
                if problem := _kept_volumes.describe_empty_start(spec, old.spec, declared):
                    yield f"service {spec['Name']}: {problem}"

    def _find_problem(self, run: EntryRun, record: Record, pruned: set[Key]) -> str:
        if run.entry.kind == "config" and run.entry.name.lower().startswith(RECORD_PREFIX):
            return f"names that begin with {RECORD_PREFIX} are reserved"
        available = (self.declared | self.objects.keys()) - self.removed
        used = {key for spec in run.specs for key in rules.list_references(spec, self.objects)}
        used |= {key for key in run.missing if self._is_final or key[0] != "backup target"}
        if missing := sorted(used - available):
            return f"needs the {' and the '.join(map(' '.join, missing))}, which is not declared"
        if run.error and not self.is_deferred(run, pruned):
            return run.error
        existing = {key for key in self.members[run.entry.key] if key[0] == "service" and key in self.objects}
        if run.entry.is_absent or run.entry.params["adopt"] or existing <= record.owned.keys():
            return ""
        if run.error:
            return "exists, but was not created from this list: set adopt: true to replace its specification"
        return rules.find_adoption_problem(
            run.entry.kind, run.result, {key[1] for key in existing.difference(record.owned)}
        )

    def _find_user(self, run: EntryRun, pruned: set[Key]) -> str:
        """Refuse to replace a network, secret or config that a service still uses by then."""
        entry, changes = run.entry, run.result.get("changes")
        is_replaced = changes and (entry.kind == "network" or changes == [entry.kind])
        if entry.is_absent or entry.key not in self.objects or not is_replaced:
            return ""
        for key in sorted(self.objects.keys() - pruned - self.removed):
            one = self.objects[key]
            if one.kind == "service" and entry.key in rules.list_references(one.spec, self.objects):
                return f"force cannot replace it, because {one.label} uses it"
        return ""
