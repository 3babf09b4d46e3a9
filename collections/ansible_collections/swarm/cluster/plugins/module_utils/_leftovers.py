# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: report and prune an owner's objects that no task of the run has declared."""

from __future__ import annotations

from typing import Any

from ansible_collections.swarm.cluster.plugins.module_utils import _claims, _client, _drafts
from ansible_collections.swarm.cluster.plugins.module_utils import _workload_rules as rules
from ansible_collections.swarm.cluster.plugins.module_utils._workload_pruning import Pruner, release_shared
from ansible_collections.swarm.cluster.plugins.module_utils._workload_record import (
    Objects,
    Record,
    SwarmObject,
    fetch_objects,
)
from ansible_collections.swarm.cluster.plugins.module_utils._workload_report import Report

Json = dict[str, Any]
_SHOWN_GAPS = 3


class Leftovers:
    """One run of the module. ``report`` and ``gaps`` have its result, also if an exception ends it."""

    def __init__(self, module: Any) -> None:
        self.report = Report()
        self.gaps: list[str] = list(module.params["run"]["gaps"])
        self._owner, self._is_pruned = module.params["owner"], module.params["prune"]
        self._declared, self._playbook = module.params["run"]["declared"], module.playbook
        self._client, self._warn = _client.Client.of(module), module.warn

    def run(self) -> None:
        _client.require_manager(self._client)
        try:
            objects = fetch_objects(self._client)
        except _client.ApiError as error:
            if error.status != 403:
                raise
            self.gaps.append("only an admin can read the owner's record")
            self._warn(f"leftovers are neither reported nor pruned, because {self.gaps[-1]}")
            return
        record = _claims.read_record(self._owner, objects)
        undeclared = self._list_undeclared(objects, record)
        if not self.gaps:
            self._sweep(release_shared(undeclared, record, self.report), record)
        elif undeclared:
            more = f"; and {len(self.gaps) - _SHOWN_GAPS} more" if len(self.gaps) > _SHOWN_GAPS else ""
            self.report.add_doubtful(undeclared, "; ".join(self.gaps[:_SHOWN_GAPS]) + more)

    def _list_undeclared(self, objects: Objects, record: Record) -> list[SwarmObject]:
        """Any task that names an object protects it, whatever its owner and its state."""
        here = [row[1:] for row in self._declared if row[0] in ("", self._client.swarm_id)]
        if not any(owner == self._owner for _kind, _name, owner in here):
            self.gaps.append(f"no earlier task for this swarm has the owner {self._owner}")
        declared = {
            one.key
            for kind, name, _owner in here
            for one in _claims.list_named(kind, name, objects, is_numbered=kind in ("secret", "config"))
        }
        return rules.list_undeclared(objects, record.owned, declared, set(record.owned.values()))

    def _sweep(self, undeclared: list[SwarmObject], record: Record) -> None:
        pruner, own = Pruner(self._client, self.report), []
        for one in undeclared:
            playbook = record.owned[one.key].removeprefix(_claims.SOURCE_PREFIX)
            if playbook == self._playbook:
                own.append(one)
            else:
                self.report.add_undeclared(
                    one, f"another playbook declared it last ({playbook or 'unknown'})"
                )
        if own and self._is_pruned:  # a leader of 0.13 would remove the secret of a backup target
            _drafts.require_drafts(self._client)
        pruner.sweep(own, lambda _one: self._is_pruned, pruner.find_needing_deployment)
        if self._is_pruned:
            remaining = fetch_objects(self._client)
            pruner.forget_empty_stacks({one.stack for one in own if one.stack}, remaining)
            record.store(self._client, remaining, {})
