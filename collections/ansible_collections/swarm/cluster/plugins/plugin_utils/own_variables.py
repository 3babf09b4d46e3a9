# SPDX-License-Identifier: Apache-2.0
"""Distinguish the user's own variables from those of the collection."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable
from pathlib import Path

_COLLECTION = Path(__file__).resolve().parents[2]
# Common in inventories, and nobody would take them for an option of a playbook.
CUSTOMARY = ("cluster_name", "cluster_domain", "cluster_env", "cluster_environment")


def list_case_problems(names: Iterable[str], known: Collection[str]) -> list[str]:
    return [
        f"variable {name} has no effect: write {name.lower()}, or list it in swarm_allowed_variables"
        for name in sorted(names)
        if name not in known and name.lower() in known
    ]


def list_misspelt_groups(names: Iterable[str]) -> list[str]:
    """Refuse near misses of the groups' variables, with which a playbook would act on the default swarm."""
    stems = {"manager": "managers", "worker": "workers", "prox": "proxies"}
    return [
        f"unknown variable {name}: write swarm_{kind}_group, or list it in swarm_allowed_variables"
        for name in sorted(names)
        for stem, kind in stems.items()
        if re.fullmatch(rf"swarm_{stem}(s|y|ies)?_group(s|_name)?", name) and name != f"swarm_{kind}_group"
    ]


def list_reserved_problems(names: Collection[str]) -> list[str]:
    """Refuse extra variables that would override those that the playbooks set for themselves."""
    if not names:
        return []
    text = "\n".join(path.read_text() for path in _COLLECTION.glob("playbooks/**/*.yml"))
    reserved = set(re.findall(r"(?<![\w.'])cluster_\w+", text))
    return [
        f"the playbooks use {name} themselves, and --extra-vars would override it: rename your variable"
        for name in sorted(reserved.intersection(names))
    ]
