# SPDX-License-Identifier: Apache-2.0
"""Decide which hosts ``site.yml`` inspects, before it has contacted any. The tags select its *scope*:

1. ``hosts``: any part that needs the hosts' facts, or the whole import of the playbook.
2. ``workloads``: only that part. Lists that use the hosts' facts make it ``hosts``.
3. ``none``: only the user's own plays.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import Any

from ansible.template import Templar
from ansible_collections.swarm.cluster.plugins.plugin_utils import workload_variables

HOST_PARTS = ("engine", "agent", "membership", "smoke_test", "proxy")
HOST_TAGS = frozenset(("all", "tagged", "untagged", *HOST_PARTS))
# The inspection itself depends on these.
EARLY_VARIABLES = ("swarm_keep_settings", "swarm_engine_guest")


def select_scope(run_tags: Collection[str], skip_tags: Collection[str], import_tags: Collection[str]) -> str:
    tags = set(run_tags).difference(skip_tags)
    selects_import = {*tags, "always"}.difference(skip_tags).intersection(import_tags)
    # The tag always alone selects the preflight checks.
    if selects_import or tags & HOST_TAGS or tags == {"always"}:
        return "hosts"
    return "workloads" if "workloads" in tags else "none"


def decide_scope(
    templar: Templar, loader: Any, variables: Mapping[str, Any], import_tags: Collection[str]
) -> str:
    """``variables``: those of the swarm's first host."""
    if templar.template(variables.get("cluster_playbook", "site")) != "site":
        return "hosts"
    scope = select_scope(variables["ansible_run_tags"], variables["ansible_skip_tags"], import_tags)
    return (
        "hosts"
        if scope == "workloads" and workload_variables.needs_facts(templar, loader, variables)
        else scope
    )


def plan_inspection(
    scope: str,
    hosts: Mapping[str, Mapping[str, Any]],
    managers: Collection[str],
    leaving: Collection[str],
    early_tasks: Sequence[str],
) -> dict[str, list[str]]:
    """Return the first plays' hosts. ``hosts``: the variables of the swarm's hosts within ``--limit``."""
    present = [host for host in hosts if host not in leaving]
    tasks = [*early_tasks, *(["inspect"] if scope == "none" else [])]
    if scope == "hosts" and any(name in hosts[host] for host in present for name in EARLY_VARIABLES):
        tasks.append("modes")
    inspected = [*present, *(host for host in hosts if host in leaving)] if scope == "hosts" else []
    searched = [host for host in present if host in managers] if scope == "workloads" else []
    return {
        "tasks": [*tasks, *(["workloads"] if searched else [])],
        "early": (inspected or present) if tasks else [],
        "search": searched,
        "inspect": inspected,
        "finish": searched,
    }
