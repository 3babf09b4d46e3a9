# SPDX-License-Identifier: Apache-2.0
"""Plan the removal of the hosts that are ``absent`` or ``lost``.

1. Only the leaving hosts within ``--limit`` are removed, and only by ``site.yml`` and ``scale.yml``.
2. What would keep new hosts from joining is refused before any change: a lost quorum, for example.
3. Other obstacles are refused after the joins and, for absent hosts, after the workloads have converged.
   Either may remove them.
4. Running members skip the roles until a lost node is removed, because a restart may cost the quorum.
   That also holds for the nodes that ``scale.yml`` removes.
5. If a node lacks the volume tools, the roles run first instead, and also on the absent hosts.
6. An absent host stays if a present one has failed in this run, because that may be its replacement.
"""

from __future__ import annotations

import contextlib
from collections.abc import Collection, Mapping, Sequence
from typing import Any

from ansible.errors import AnsibleError
from ansible.module_utils.parsing.convert_bool import boolean
from ansible_collections.swarm.cluster.plugins.plugin_utils import leaving_nodes, node_states, run_facts
from ansible_collections.swarm.cluster.plugins.plugin_utils.leaving_nodes import InventoryHost
from ansible_collections.swarm.cluster.plugins.plugin_utils.node_states import ABSENT, LOST, PRESENT
from ansible_collections.swarm.cluster.plugins.plugin_utils.run_facts import Variables
from ansible_collections.swarm.cluster.plugins.plugin_utils.site_run import Json, SiteRun

NO_MATCHES: Json = {ABSENT: [], LOST: [], "hosts": [], "problems": []}
_ADDRESSES = ("ansible_host", "swarm_advertise_addr", "swarm_agent_advertise_addr")


def plan_order(matches: Variables, obstacles: Collection[str], named: Collection[str]) -> Json:
    """Apply rules 3 to 5. ``obstacles``: the leader's codes. ``named``: the nodes in ``cluster_remove``."""
    lacks_tools = "no-tool" in obstacles
    return {
        "postpones_restarts": bool(named or matches[LOST]) and not lacks_tools,
        "deploys_first": bool(set(obstacles) - {"no-tool"}) and not matches[LOST],
        "without_tools": list(matches["hosts"]) if lacks_tools else [],
    }


def identify_hosts(run: SiteRun) -> list[InventoryHost]:
    """Return what identifies each host of the inventory, from its facts or else from its variables."""
    members = run.list_group("managers", "workers")
    leaving = node_states.read_leaving(run.templar, run.variables, members)
    return [_identify(run, host, leaving.get(host, PRESENT)) for host in members]


def _identify(run: SiteRun, host: str, state: str) -> InventoryHost:
    own = run.get_own(host)
    if facts := run_facts.get_facts(own):
        addresses = frozenset(one for found in facts["addresses"].values() for one in found)
        return InventoryHost(host, state, frozenset([facts["hostname"]]), addresses, _get_node_id(facts))
    stated = {name: str(_read(run, host, name, host)) for name in _ADDRESSES}
    # An address must not be shortened like a name.
    names = frozenset(one for one in (host, stated["ansible_host"]) if not one.replace(".", "").isdigit())
    error = str(own.get("cluster_inspected", {}).get("msg", "")).strip()
    addresses = frozenset(one.partition(":")[0] for one in (host, *stated.values()))
    return InventoryHost(host, state, names, addresses, error=error)


def _read(run: SiteRun, host: str, name: str, default: Any) -> Any:
    """Evaluate a host's variable. Its value may need the facts of a host that was not contacted."""
    own = {**run.get_own(host), "hostvars": run.variables["hostvars"]}
    with contextlib.suppress(AnsibleError):
        return run.templar.copy_with_new_env(available_variables=own).template(own.get(name, default))
    return default


class DeparturePlanner:
    """Plans from what the earlier tasks of the run have found."""

    def __init__(self, run: SiteRun) -> None:
        self._run = run
        self._members, self._managers = run.list_group("managers", "workers"), run.list_group("managers")
        self._leaving = node_states.read_leaving(run.templar, run.variables, self._members)
        playing = set(run.variables["ansible_play_hosts_all"]) if run.playbook in ("site", "scale") else ()
        self._selected = [host for host in self._members if host in playing]

    def plan(self, matches: Variables, obstacles: Collection[str]) -> Json:
        """Return the task's result. ``matches``: that of ``match_nodes``."""
        found = {
            "states": {host: self._leaving[host] for host in self._select(ABSENT, LOST)},
            **{key: matches[key] for key in NO_MATCHES},
            **plan_order(matches, obstacles, self._run.named_nodes),
            "stopping_hosts": self._list_stopping(matches),
        }
        if not found["states"]:
            return found
        failed = [host for host in self._select(PRESENT) if host not in self._run.active_hosts]
        proxies = set(self._run.list_group("proxies")).intersection(self._select(PRESENT))
        return found | {
            "candidates": self._list_candidates(),
            "joining": self._list_joining(),
            "failed_hosts": failed if matches[ABSENT] else [],
            "staying_managers": self._list_staying_managers(),
            # Check mode has predicted a proxy host, which the swarm does not list yet.
            "expects_proxy": self._run.is_check and bool(proxies),
            "resolved_obstacles": self._list_resolved_obstacles() if self._run.is_check else [],
        }

    def match_nodes(self, nodes: Sequence[Json]) -> Json:
        """Return the IDs of the absent and the lost nodes, their hosts, and the reasons to stop the run."""
        hosts, selected, named = (
            identify_hosts(self._run),
            self._select(ABSENT, LOST),
            set(self._run.named_nodes),
        )
        others = [node for node in nodes if named.isdisjoint((node["ID"], node["Description"]["Hostname"]))]
        assigned = leaving_nodes.assign_nodes(others, hosts)
        owners = {node: host for node, host in assigned.items() if host.name in selected}
        problems = leaving_nodes.list_problems(others, hosts, selected)
        return {
            **{state: [node for node in owners if owners[node].state == state] for state in (ABSENT, LOST)},
            "hosts": [host.name for host in owners.values()],
            "problems": problems if nodes else self._list_quorum_problems(hosts),
        }

    def _select(self, *states: str) -> list[str]:
        return [host for host in self._selected if self._leaving.get(host, PRESENT) in states]

    def _get_facts(self, host: str) -> Variables:
        return run_facts.get_facts(self._run.get_own(host))

    def _list_candidates(self) -> list[str]:
        """Return the hosts that may be managers with a leader. Present ones come first."""
        found = []
        for host in sorted(self._members, key=lambda one: one in self._leaving):
            swarm = self._get_facts(host).get("swarm", {})
            is_outside = (
                host in self._managers and host not in self._selected and self._leaving.get(host) != LOST
            )
            if is_outside or (swarm.get("manager") and not swarm["reason"]):
                found.append(host)
        return found

    def _list_quorum_problems(self, hosts: list[InventoryHost]) -> list[str]:
        """Refuse a lost quorum, unless the run starts a stopped manager or no leaving host is a member."""
        facts = filter(None, map(self._get_facts, self._select(PRESENT)))
        if any(one["swarm"]["state"] == "absent" and one["stored"]["role"] == "manager" for one in facts):
            return []
        selected = self._select(ABSENT, LOST)
        leaving = [host.name for host in hosts if host.name in selected and host.node_id != ""]
        problem = (
            f"no manager responds with a quorum, which the removal of {', '.join(leaving)} needs. Start the "
            "managers. If half or more of them are lost, first recover the quorum on a survivor "
            "(docs/recovery.md, The quorum is lost). If all are lost, run the playbook "
            "swarm.cluster.restore. To create a new swarm instead, delete the leaving hosts from the "
            "inventory"
        )
        return [problem] if leaving else []

    def _list_joining(self) -> list[Json]:
        """Return the present hosts of the run that have no node yet, for a prediction."""
        found = []
        for host in self._select(PRESENT):
            facts = self._get_facts(host)
            if facts and not _get_node_id(facts):
                labels = dict(_read(self._run, host, "swarm_node_labels", {}) or {})
                if host in self._run.list_group("proxies"):
                    labels["swarm-agent.proxy"] = "true"
                found.append(
                    {
                        "Hostname": facts["hostname"],
                        "Role": "manager" if host in self._managers else "worker",
                        "Labels": {key: str(value) for key, value in labels.items()},
                    }
                )
        return found

    def _list_staying_managers(self) -> list[str]:
        """Return the managers that can remove the nodes. A leaving one stops responding when demoted."""
        if self._run.is_check:
            return list(filter(None, [self._run.get("cluster_manager")]))
        staying = [host for host in self._managers if host not in self._leaving]
        return sorted(staying, key=lambda host: host not in self._run.active_hosts)

    def _list_resolved_obstacles(self) -> list[str]:
        """Return the codes of the obstacles that the changes predicted in check mode would remove."""
        owns = map(self._run.get_own, self._select(PRESENT))
        diffs = next(filter(None, (own.get("swarm_workloads_result", {}).get("diff") for own in owns)), ())
        found = ["standbys"] if any(changes_standbys(one["before"], one["after"]) for one in diffs) else []
        name = "swarm_agent_volumes"
        default = self._run.get("cluster_variable_check", {}).get("implied", {}).get(name, False)
        switches = (_read(self._run, host, name, default) for host in self._select(PRESENT, ABSENT))
        have_tools = all(boolean(switch, strict=False) for switch in switches)
        return found + (["no-tool"] if have_tools else [])

    def _list_stopping(self, matches: Variables) -> list[str]:
        """Return the absent hosts that respond, except for those that have joined another swarm since."""
        removed = matches["hosts"] if self._run.get("cluster_removal", {}).get("removed") else ()
        facts = {host: self._get_facts(host) for host in self._select(ABSENT)}
        return [host for host, own in facts.items() if own and (host in removed or not _get_node_id(own))]


def _get_node_id(facts: Variables) -> str:
    return str(facts["swarm"]["node_id"] or facts["stored"]["node_id"])


def changes_standbys(before: Any, after: Any) -> bool:
    """Whether the halves of a diff remove or change a label that asks for standbys."""
    if not isinstance(before, Mapping):
        return False
    after = after if isinstance(after, Mapping) else {}
    return any(
        ("swarm-agent." in key and "standby" in key and value and value != after.get(key))
        or changes_standbys(value, after.get(key))
        for key, value in before.items()
    )
