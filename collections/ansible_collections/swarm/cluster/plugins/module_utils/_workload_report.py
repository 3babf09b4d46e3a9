# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: collect the result of ``swarm_workloads`` and ``swarm_leftovers``."""

from __future__ import annotations

import re
from collections.abc import Collection
from typing import Any

from ansible_collections.swarm.cluster.plugins.module_utils._contents import split_diff
from ansible_collections.swarm.cluster.plugins.module_utils._masking import expand_secrets, mask_secrets
from ansible_collections.swarm.cluster.plugins.module_utils._shared.version_labels import FOLLOWS_LABEL
from ansible_collections.swarm.cluster.plugins.module_utils._workload_entries import EntryRun
from ansible_collections.swarm.cluster.plugins.module_utils._workload_record import SwarmObject

Json = dict[str, Any]
_VERSION_LABEL = re.compile(r"swarm-agent\.(secret|config)\.(.+)")


def _mask_state(state: Json, secrets: Collection[str]) -> Json:
    """Mask the errors and logs in the state of a wait, which -vvv shows. Its names must stay as they are."""
    pending = {
        label: {key: mask_secrets(value, secrets) if key == "log" else value for key, value in one.items()}
        for label, one in state["pending"].items()
    }
    return {**state, "pending": pending, "errors": mask_secrets(state["errors"], secrets)}


def _list_details(result: Json) -> list[str]:
    """Name the secrets and configs behind a change of labels, because these replace the tasks."""
    changes = list(result.get("changes", ()))
    if "Labels" not in changes or "service" not in result:
        return changes
    before, after = (result["diff"][side].get("Labels") or {} for side in ("before", "after"))
    changed = sorted(label for label in {*before, *after} if before.get(label) != after.get(label))
    versions = [match for label in changed if (match := _VERSION_LABEL.fullmatch(label)) and label in after]
    if len(versions) == len(set(changed) - {FOLLOWS_LABEL}):
        changes.remove("Labels")
    return changes + [f"{match[1]} {match[2]} (version {after[match[0]]})" for match in versions]


class Report:
    def __init__(self) -> None:
        self.changes: list[str] = []
        self.errors: list[str] = []
        self.cause = ""  # the code of the first refusal
        self.awaited: list[str] = []
        self.resume: Json | None = None
        self._diffs: list[Json] = []
        self._warnings: list[str] = []
        self._undeclared: list[str] = []
        self._unpruned: list[str] = []

    def add_warnings(self, run: EntryRun) -> None:
        label = run.entry.label
        self._warnings += [text if label in text else f"{label}: {text}" for text in run.warnings]

    def add_run(self, run: EntryRun, *, is_new: bool) -> None:
        """Add an entry's change. One that was refused in check mode needs the change of another task."""
        self.add_warnings(run)
        label = run.entry.label
        if run.error:
            self._warnings.append(f"{label} can only be checked after another change: {run.error}")
        elif not run.result["changed"]:
            return
        details = ", ".join(_list_details(run.result))
        if run.entry.is_absent or is_new:
            self.changes.append(f"{'remove' if run.entry.is_absent else 'create'} {label}")
        else:
            self.changes.append(f"update {label}: {details}" if details else f"update {label}")
        if diff := run.result.get("diff"):
            diffs = split_diff(diff) if run.entry.kind == "config" else [diff]
            self._diffs += [{**one, "before_header": label, "after_header": label} for one in diffs]

    def merge(self, other: Report) -> None:
        """Add the undeclared objects and the warnings of another report."""
        self._undeclared += other._undeclared
        self._warnings += other._warnings

    def warn(self, warnings: list[str]) -> None:
        self._warnings += warnings

    def add_removal(self, one: SwarmObject) -> None:
        self.changes.append(f"remove {one.label}")
        headers = {"before_header": one.label, "after_header": one.label}
        self._diffs.append({"before": {one.kind: one.name}, "after": {}, **headers})

    def add_undeclared(self, one: SwarmObject, reason: str) -> None:
        """``reason``: why it stays although pruning is on; "" if pruning is off."""
        self._undeclared.append(one.label)
        if reason:
            self._warnings.append(f"{one.label} is no longer declared, but stays: {reason}")
        else:
            self._unpruned.append(one.label)

    def add_doubtful(self, undeclared: list[SwarmObject], gaps: str) -> None:
        """Add objects whose declarations the run may have left out."""
        labels = [one.label for one in undeclared]
        self._undeclared += labels
        self._warnings.append(
            f"not declared in this run, but still in the swarm: {', '.join(labels)}. "
            f"Nothing is pruned, because the run may be incomplete: {gaps}"
        )

    def build_result(self, secrets: Collection[str], prune_option: str) -> Json:
        """Return the module's result, with ``secrets`` masked."""
        warnings = list(dict.fromkeys(self._warnings))
        if self._unpruned:
            names = ", ".join(self._unpruned)
            warnings.append(
                f"no longer declared, but still in the swarm: {names}. "
                f"Set {prune_option}: true to remove them"
            )
        # A line of a secret may equal a name, and only the other texts can contain the secret's lines.
        names = mask_secrets({"changes": self.changes, "undeclared": self._undeclared}, secrets)
        secrets = expand_secrets(secrets)
        result = {
            "diff": self._diffs,
            "warnings": warnings,
            "awaited": self.awaited,
            **({"msg": "\n".join(self.errors)} if self.errors else {}),
        }
        resume = {"resume": _mask_state(self.resume, secrets)} if self.resume else {}
        cause = {"cause": self.cause} if self.errors and self.cause else {}
        return {**names, **mask_secrets(result, secrets), **resume, **cause, "changed": bool(self.changes)}
