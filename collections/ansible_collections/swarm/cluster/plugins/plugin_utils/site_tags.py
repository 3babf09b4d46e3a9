# SPDX-License-Identifier: Apache-2.0
"""Decide which parts of ``site.yml`` a run's tags can select, while Ansible loads the playbooks."""

from __future__ import annotations

from collections.abc import Collection
from pathlib import Path
from typing import Any

_HOST_TAGS = frozenset(("all", "tagged", "untagged", "engine", "agent", "membership", "smoke_test", "proxy"))
_COLLECTION = Path(__file__).resolve().parents[2]


def select_hosts(tags: Collection[str]) -> bool:
    """Whether the tags select work on all hosts. ``always`` alone selects the preflight checks."""
    return not _HOST_TAGS.isdisjoint(tags) or set(tags) == {"always"}


def may_select_import(loader: Any, playbook: Path, tags: Collection[str]) -> bool:
    """Whether the tags may select a whole import of the user's. True if that cannot be ruled out."""
    if not playbook.is_file():
        return not playbook.name.startswith("swarm.cluster.")
    if playbook.resolve().is_relative_to(_COLLECTION):
        return False
    for entry in loader.load_from_file(str(playbook.absolute()), cache="none") or ():
        for key in (key for key in entry if key.endswith("import_playbook")):
            stated = str([entry.get("tags"), (entry.get("vars") or {}).get("tags")])
            is_tagged = any(text in stated for text in (*tags, "always", "{"))
            if is_tagged or may_select_import(loader, playbook.parent / entry[key], tags):
                return True
    return False
