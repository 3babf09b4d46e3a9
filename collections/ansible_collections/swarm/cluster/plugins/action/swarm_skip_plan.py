# SPDX-License-Identifier: Apache-2.0
"""List the parts of ``site.yml`` that each host can skip, from the results of ``swarm_drift_info``.

1. A host without drift skips the roles swarm_engine and swarm_agent. A host that was not compared has drift.
2. It skips its membership role too, if its node is as desired and the manager that listed it has no drift.
   Managers skip theirs all or none, because they create and join the swarm together.
3. A host skips the proxy's tasks if its proxy is as desired, or if it neither has nor needs one.
4. While a node awaits its removal, running members postpone the roles, because a restart may cost the quorum.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Mapping

from ansible_collections.swarm.cluster.plugins.plugin_utils import run_facts
from ansible_collections.swarm.cluster.plugins.plugin_utils.run_facts import Variables
from ansible_collections.swarm.cluster.plugins.plugin_utils.site_run import DecidingAction, Json, SiteRun


def has_no_drift(comparison: Variables) -> bool:
    return bool(comparison.get("differences") == [])


def select_members(compared: Mapping[str, Variables], managers: Collection[str], seed: str) -> list[str]:
    """Return the hosts that skip their membership role. ``seed``: the manager that has listed the nodes."""
    if not has_no_drift(compared.get(seed, {})):
        return []
    found = [host for host, one in compared.items() if has_no_drift(one) and one.get("node_as_desired")]
    are_all_managers = all(host in found for host in compared if host in managers)
    return [host for host in found if are_all_managers or host not in managers]


def needs_no_proxy_work(facts: Variables, comparison: Variables, *, is_proxy: bool) -> bool:
    if is_proxy:
        return has_no_drift(comparison) and bool(comparison.get("proxy_as_desired"))
    return not facts["proxy"]["installed"]


def is_running_member(facts: Variables) -> bool:
    return bool(facts["swarm"]["state"] == "active" and facts["engine"]["answers"])


class ActionModule(DecidingAction):
    def decide(self, run: SiteRun) -> Json:
        hosts = {host: run.get_own(host) for host in run.active_hosts}
        facts = {host: run_facts.get_facts(own) for host, own in hosts.items()}
        compared = {host: own.get("swarm_agent_drift") or {} for host, own in hosts.items()}
        members = select_members(compared, run.list_group("managers"), run.get("swarm_manager_seed"))
        proxies, nodes = run.list_group("proxies"), json.loads(run.get("swarm_manager_nodes"))
        # Without the tag membership there is no plan, but scale.yml still removes its nodes.
        postpones = run.get("cluster_leaving", {}).get("postpones_restarts", bool(run.named_nodes))
        return {
            "has_work": any(one.get("has_work") is not False for one in compared.values()),
            "has_unfinished_upgrade": any(one["unfinished_upgrade"] for one in facts.values()),
            "may_have_other_nodes": not len(members)
            == len(nodes)
            == len(run.variables["ansible_play_hosts_all"]),
            "unchanged_hosts": [host for host in hosts if has_no_drift(compared[host])],
            "unchanged_nodes": members,
            "unchanged_proxies": [
                host
                for host in hosts
                if needs_no_proxy_work(facts[host], compared[host], is_proxy=host in proxies)
            ],
            "postponed_hosts": [host for host in hosts if postpones and is_running_member(facts[host])],
            "postponed_until": ("scale" if run.named_nodes else "site") if postpones else "",
        }
