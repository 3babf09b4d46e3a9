# SPDX-License-Identifier: Apache-2.0
"""The decisions of ``site.yml`` about hosts that are ``absent`` or ``lost``.

1. Only the leaving hosts within ``--limit`` are removed. Without one, the plays for them have no host.
2. What would keep new hosts from joining is refused before any change: a lost quorum, for example.
3. Other obstacles are refused after the joins and, for absent hosts, after the workloads have converged.
   Either may remove them.
4. Running members skip the roles until a lost node is removed, because a restart may cost the quorum.
   That also holds for the nodes that ``scale.yml`` removes.
5. If a node lacks the volume tools, the roles run first instead, and also on the absent hosts.
6. An absent host stays if a present one has failed in this run, because that may be its replacement.
7. Unlisted nodes are removed only with ``swarm_remove_unlisted_after``, and never under ``--limit``.
"""

from __future__ import annotations

import contextlib
from collections.abc import Mapping
from functools import cached_property
from typing import Any

from ansible.errors import AnsibleError
from ansible.module_utils.parsing.convert_bool import boolean
from ansible.template import Templar
from ansible_collections.swarm.cluster.plugins.plugin_utils import (
    inventory_groups,
    leaving_nodes,
    node_states,
    run_facts,
)
from ansible_collections.swarm.cluster.plugins.plugin_utils.leaving_nodes import InventoryHost
from ansible_collections.swarm.cluster.plugins.plugin_utils.node_states import ABSENT, LOST, PRESENT
from ansible_collections.swarm.cluster.plugins.plugin_utils.run_facts import Variables

Json = dict[str, Any]
NO_HOST = ["!all"]
UNLISTED = "swarm_remove_unlisted_after"
_ADDRESSES = ("ansible_host", "swarm_advertise_addr", "swarm_agent_advertise_addr")


class DepartureRun:
    """The run as one task, or a keyword of a play, sees it. ``named``: the nodes in ``cluster_remove``."""

    def __init__(self, templar: Templar, variables: Variables, named: list[str]) -> None:
        self._templar, self._variables = templar, variables
        self._playbook = templar.template(variables.get("cluster_playbook", "site"))
        self._named = set(filter(None, named)) if self._playbook == "scale" else set()

    @cached_property
    def _names(self) -> inventory_groups.GroupNames | None:
        return inventory_groups.resolve_names(self._templar, self._variables)

    def _list_group(self, kind: str) -> list[str]:
        return list(self._variables["groups"].get(getattr(self._names, kind), ())) if self._names else []

    @cached_property
    def _members(self) -> list[str]:
        if "hostvars" not in self._variables:
            return []
        return [*self._list_group("managers"), *self._list_group("workers")]

    @cached_property
    def _leaving(self) -> dict[str, str]:
        return node_states.read_leaving(self._templar, self._variables, self._members)

    @cached_property
    def _selected(self) -> list[str]:
        """The swarm's hosts in the play. For a play's keyword, those within ``--limit``."""
        playing = set(self._variables["ansible_play_hosts_all"])
        return [host for host in self._members if host in playing]

    def _select(self, *states: str) -> list[str]:
        return [host for host in self._selected if self._leaving.get(host, PRESENT) in states]

    def _get_own(self, host: str) -> Variables:
        own: Variables = self._variables["hostvars"].raw_get(host)
        return own

    def _get_result(self, name: str) -> Any:
        """Return what an earlier task has stored for all hosts of the run."""
        if "inventory_hostname" in self._variables:
            return self._variables.get(name) or {}
        return (self._get_own(self._selected[0]).get(name) if self._selected else None) or {}

    # -- the hosts of the plays

    @property
    def inspected_hosts(self) -> list[str]:
        is_needed = self._playbook in ("site", "scale") and self._select(ABSENT, LOST)
        return self._selected if is_needed else NO_HOST

    @property
    def hosts_without_tools(self) -> list[str]:
        owners = self._get_result("cluster_leaving").get("hosts", ())
        return [host for host in self._select(ABSENT) if host in owners] if self._lacks_tools else []

    @property
    def removing_hosts(self) -> list[str]:
        return self._selected if self.nodes else NO_HOST

    @property
    def deploying_hosts(self) -> list[str]:
        is_needed = self._obstacle_codes - {"no-tool"} and not self._lost_nodes
        managers = self._list_group("managers") if is_needed else []
        return [host for host in managers if host not in self._leaving] or NO_HOST

    @property
    def stopping_hosts(self) -> list[str]:
        """The absent hosts that respond, except for those that have joined another swarm since."""
        if self.inspected_hosts == NO_HOST:
            return NO_HOST
        owners = self.removed_hosts
        facts = {host: run_facts.get_facts(self._get_own(host)) for host in self._select(ABSENT)}
        found = [host for host, own in facts.items() if own and (host in owners or not _get_node_id(own))]
        return found or NO_HOST

    @property
    def staying_hosts(self) -> list[str]:
        return ((self.nodes or self.pruned_nodes) and self._select(PRESENT)) or NO_HOST

    @property
    def postponed_hosts(self) -> list[str]:
        """``scale.yml`` first removes its own nodes."""
        is_due = bool(self._named) == ("cluster_has_removed" in self._variables)
        if not is_due or not self._is_postponing:
            return NO_HOST
        return [host for host in self._select(PRESENT) if _has_drift(self._get_own(host))] or NO_HOST

    # -- the inspection

    @property
    def is_contacted(self) -> bool:
        return node_states.read_state(self._templar, self._variables) != LOST

    @property
    def candidates(self) -> list[str]:
        """The hosts that may be managers with a leader. Present ones come first."""
        found, managers = [], self._list_group("managers")
        for host in sorted(self._members, key=lambda one: one in self._leaving):
            swarm = run_facts.get_facts(self._get_own(host)).get("swarm", {})
            is_outside = host in managers and host not in self._selected and self._leaving.get(host) != LOST
            if is_outside or (swarm.get("manager") and not swarm["reason"]):
                found.append(host)
        return found

    @property
    def findings(self) -> Json:
        """The IDs of the absent and the lost nodes, their hosts, and the reasons to stop the run."""
        hosts, selected = list(map(self._identify, self._members)), self._select(ABSENT, LOST)
        nodes = [
            node
            for node in self._variables["cluster_nodes"]
            if self._named.isdisjoint((node["ID"], node["Description"]["Hostname"]))
        ]
        assigned = leaving_nodes.assign_nodes(nodes, hosts)
        owners = {node: host for node, host in assigned.items() if host.name in selected}
        problems = leaving_nodes.list_problems(nodes, hosts, selected)
        return {
            **{state: [node for node in owners if owners[node].state == state] for state in (ABSENT, LOST)},
            "hosts": [host.name for host in owners.values()],
            "problems": problems if self._variables["cluster_nodes"] else self._list_quorum_problems(hosts),
        }

    def _identify(self, host: str) -> InventoryHost:
        own = self._get_own(host)
        state, facts = self._leaving.get(host, PRESENT), run_facts.get_facts(own)
        if facts:
            addresses = frozenset(one for found in facts["addresses"].values() for one in found)
            return InventoryHost(host, state, frozenset([facts["hostname"]]), addresses, _get_node_id(facts))
        stated = {name: str(self._read(host, name, host)) for name in _ADDRESSES}
        # An address must not be shortened like a name.
        names = frozenset(one for one in (host, stated["ansible_host"]) if not one.replace(".", "").isdigit())
        error = str(own.get("cluster_inspected", {}).get("msg", "")).strip()
        addresses = frozenset(one.partition(":")[0] for one in (host, *stated.values()))
        return InventoryHost(host, state, names, addresses, error=error)

    def _read(self, host: str, name: str, default: Any) -> Any:
        """A value may need the facts of a host that was not contacted."""
        own = {**self._get_own(host), "hostvars": self._variables["hostvars"]}
        with contextlib.suppress(AnsibleError):
            return self._templar.copy_with_new_env(available_variables=own).template(own.get(name, default))
        return default

    def _list_quorum_problems(self, hosts: list[InventoryHost]) -> list[str]:
        """The run goes on if it will start a stopped manager, or if no leaving host can be a member."""
        facts = [run_facts.get_facts(self._get_own(host)) for host in self._select(PRESENT)]
        if any(
            one and one["swarm"]["state"] == "absent" and one["stored"]["role"] == "manager" for one in facts
        ):
            return []
        selected = self._select(ABSENT, LOST)
        leaving = [host.name for host in hosts if host.name in selected and host.node_id != ""]
        problem = (
            f"no manager responds with a quorum, which the removal of {', '.join(leaving)} needs. Start the "
            "managers. If half or more of them are lost, first recover the quorum on a survivor "
            "(docs/recovery.md, The quorum is lost). If all are lost, run restore.yml. To create a new swarm "
            "instead, delete the leaving hosts from the inventory"
        )
        return [problem] if leaving else []

    @property
    def joining(self) -> list[Json]:
        """The present hosts of the run that have no node yet, for a prediction."""
        found, managers = [], self._list_group("managers")
        for host in self._select(PRESENT):
            facts = run_facts.get_facts(self._get_own(host))
            if facts and not _get_node_id(facts):
                labels = dict(self._read(host, "swarm_node_labels", {}) or {})
                if host in self._list_group("proxies"):
                    labels["swarm-agent.proxy"] = "true"
                found.append(
                    {
                        "Hostname": facts["hostname"],
                        "Role": "manager" if host in managers else "worker",
                        "Labels": {key: str(value) for key, value in labels.items()},
                    }
                )
        return found

    # -- unlisted nodes

    @property
    def unlisted_nodes(self) -> list[str]:
        allowed = inventory_groups.read_allowed(self._templar, self._variables)
        is_wanted = UNLISTED not in allowed and self._templar.template(self._variables.get(UNLISTED))
        if not is_wanted or "ansible_limit" in self._variables or self._playbook not in ("site", "scale"):
            return []
        former = self._get_result("cluster_replaced").get("former", ())
        nodes = [one for one in self._get_result("cluster_found").get("nodes", ()) if one["ID"] not in former]
        return leaving_nodes.list_unlisted(nodes, list(map(self._identify, self._members)))

    @property
    def pruned_nodes(self) -> dict[str, str]:
        """The host name of each unlisted node that this run has removed, by ID."""
        removed = self._get_result("cluster_unlisted").get("removed", ())
        nodes = self._get_result("cluster_found")["nodes"] if removed else ()
        return {node["ID"]: node["Description"]["Hostname"] for node in nodes if node["ID"] in removed}

    # -- the removal

    @property
    def nodes(self) -> list[str]:
        return [*self._get_result("cluster_leaving").get(ABSENT, ()), *self._lost_nodes]

    @property
    def removed_hosts(self) -> list[str]:
        """The hosts whose nodes this run has removed."""
        has_removed = self._get_result("cluster_removal").get("removed")
        return list(self._get_result("cluster_leaving")["hosts"]) if has_removed else []

    @property
    def _lost_nodes(self) -> list[str]:
        return list(self._get_result("cluster_leaving").get(LOST, ()))

    @property
    def _obstacle_codes(self) -> set[str]:
        return {obstacle["Code"] for obstacle in self._get_result("cluster_departure").get("obstacles", ())}

    @property
    def _lacks_tools(self) -> bool:
        return "no-tool" in self._obstacle_codes

    @property
    def _is_postponing(self) -> bool:
        return bool(self._named or self._lost_nodes) and not self._lacks_tools

    @property
    def is_postponed(self) -> bool:
        """Whether this host skips the roles for now."""
        return self._is_postponing and _has_drift(self._variables)

    @property
    def failed_hosts(self) -> list[str]:
        active = self._variables["ansible_play_hosts"]
        failed = [host for host in self._select(PRESENT) if host not in active]
        return failed if self._get_result("cluster_leaving").get(ABSENT) else []

    @property
    def staying_managers(self) -> list[str]:
        """A leaving manager stops responding when it is demoted. A prediction can use any."""
        if self._variables["ansible_check_mode"]:
            return [self._variables["cluster_manager"]]
        active = self._variables["ansible_play_hosts"]
        managers = [host for host in self._list_group("managers") if host not in self._leaving]
        return sorted(managers, key=lambda host: host not in active)

    @property
    def expects_proxy(self) -> bool:
        """Whether check mode has predicted a proxy host, which the swarm does not list yet."""
        staying = set(self._list_group("proxies")).intersection(self._select(PRESENT))
        return bool(self._variables["ansible_check_mode"] and staying)

    @property
    def resolved_obstacles(self) -> list[str]:
        """The codes of the obstacles that the changes predicted in check mode would remove."""
        if not self._variables["ansible_check_mode"]:
            return []
        owns = [self._get_own(host) for host in self._select(PRESENT)]
        diffs = next(filter(None, (own.get("swarm_workloads_result", {}).get("diff") for own in owns)), ())
        found = ["standbys"] if any(changes_standbys(one["before"], one["after"]) for one in diffs) else []
        switches = (self._read(host, "swarm_agent_volumes", "no") for host in self._select(PRESENT, ABSENT))
        have_tools = all(boolean(switch, strict=False) for switch in switches)
        return found + (["no-tool"] if have_tools else [])


def _get_node_id(facts: Variables) -> str:
    return str(facts["swarm"]["node_id"] or facts["stored"]["node_id"])


def _has_drift(variables: Variables) -> bool:
    """False for a host that is new or stopped, because only running members are compared."""
    return bool(variables.get("swarm_agent_drift", {}).get("differences"))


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
