# SPDX-License-Identifier: Apache-2.0
"""Find the nodes that may belong to no host of the inventory.

1. A node may be a rebuilt host's former one if any node is not ready, or if two have one name.
2. Unlisted nodes are removed only with ``swarm_remove_unlisted_after``, and never under ``--limit``.
"""

from __future__ import annotations

from collections.abc import Sequence

from ansible_collections.swarm.cluster.plugins.plugin_utils import inventory_groups, leaving_nodes, run_facts
from ansible_collections.swarm.cluster.plugins.plugin_utils.departure_plan import identify_hosts
from ansible_collections.swarm.cluster.plugins.plugin_utils.run_facts import Variables
from ansible_collections.swarm.cluster.plugins.plugin_utils.site_run import DecidingAction, Json, SiteRun

UNLISTED = "swarm_remove_unlisted_after"
_JOINS = ("swarm_manager_joined", "swarm_worker_joined")


def identify(own: Variables) -> Json:
    """Return a host's present node, name and addresses. The facts may date from before it joined."""
    facts = run_facts.get_facts(own)
    sources = [*(own.get(name, {}) for name in _JOINS), facts["swarm"], facts["stored"]]
    return {
        "node_id": next(filter(None, (source.get("node_id") for source in sources)), ""),
        "hostname": facts["hostname"],
        "addresses": [address for addresses in facts["addresses"].values() for address in addresses],
    }


def may_have_former(nodes: Sequence[Json], *, is_check: bool) -> bool:
    """Apply rule 1. In check mode, a rebuilt host has not joined, and has only one node."""
    names = {node["Description"]["Hostname"] for node in nodes}
    are_ready = all(node["Status"]["State"] == "ready" for node in nodes)
    return bool(nodes) and (is_check or not are_ready or len(names) < len(nodes))


def list_unlisted(run: SiteRun, nodes: Sequence[Json]) -> list[str]:
    is_wanted = UNLISTED not in inventory_groups.read_allowed(run.templar, run.variables) and run.get(
        UNLISTED
    )
    if not is_wanted or "ansible_limit" in run.variables or run.playbook not in ("site", "scale"):
        return []
    return leaving_nodes.list_unlisted(nodes, identify_hosts(run))


class ActionModule(DecidingAction):
    _VALID_ARGS = frozenset(("nodes",))

    def decide(self, run: SiteRun) -> Json:
        nodes, plan = self._task.args["nodes"], run.get("cluster_leaving", {})
        leaving = [*run.named_nodes, *plan.get("absent", ()), *plan.get("lost", ())]
        present = run.read_hosts("managers", "workers")
        return {
            "hosts": [identify(own) for host, own in present.items() if host in run.active_hosts],
            "leaving": leaving,
            "may_have_former": may_have_former(nodes, is_check=run.is_check),
            "unlisted": list_unlisted(run, nodes),
            "staying": [
                node["ID"]
                for node in nodes
                if {node["ID"], node["Description"]["Hostname"]}.isdisjoint(leaving)
            ],
        }
