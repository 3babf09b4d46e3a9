# SPDX-License-Identifier: Apache-2.0
"""Decide what the tags select in ``site.yml``.

1. ``hosts``: any part that needs the hosts' facts, or the whole import of the playbook.
2. ``workloads``: only that part. Lists that use the hosts' facts make it ``hosts``.
3. ``none``: only the user's own plays.
"""

from __future__ import annotations

from collections.abc import Collection

from ansible_collections.swarm.cluster.plugins.plugin_utils import workload_variables
from ansible_collections.swarm.cluster.plugins.plugin_utils.site_run import DecidingAction, Json, SiteRun

HOST_TAGS = frozenset(("all", "tagged", "untagged", "engine", "agent", "membership", "smoke_test", "proxy"))


def select_scope(run_tags: Collection[str], skip_tags: Collection[str], import_tags: Collection[str]) -> str:
    tags = set(run_tags).difference(skip_tags)
    selects_import = {*tags, "always"}.difference(skip_tags).intersection(import_tags)
    # The tag always alone selects the preflight checks.
    if selects_import or tags & HOST_TAGS or tags == {"always"}:
        return "hosts"
    return "workloads" if "workloads" in tags else "none"


class ActionModule(DecidingAction):
    def decide(self, run: SiteRun) -> Json:
        skip_tags = run.get("ansible_skip_tags")
        # This task's play has no tag of its own, so these are the tags of the user's import.
        scope = select_scope(run.get("ansible_run_tags"), skip_tags, self._task.get_play().tags)
        needs_facts = (
            scope == "workloads"
            and "always" not in skip_tags
            and workload_variables.needs_facts(self._templar, self._loader, run.variables)
        )
        return {"scope": "hosts" if needs_facts or run.playbook != "site" else scope}
