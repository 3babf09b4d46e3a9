# SPDX-License-Identifier: Apache-2.0
"""The decisions of ``site.yml``, from the facts and results of its earlier tasks.

A release is a run that selects no part but ``workloads``:

1. It inspects the managers within ``--limit`` in turn, and no other host.
2. It uses the first that passes the preflight checks, is a manager, and whose agent reports no error.
3. If there is none, it fails. Check mode instead predicts a new swarm, if a host has passed the checks.
4. Lists that need the hosts' facts make it an ordinary run, which gathers them.
"""

from __future__ import annotations

from typing import Any

from ansible.template import Templar
from ansible_collections.swarm.cluster.plugins.plugin_utils import (
    inventory_groups,
    node_states,
    run_facts,
    site_summary,
    workload_variables,
)
from ansible_collections.swarm.cluster.plugins.plugin_utils.departure_run import DepartureRun
from ansible_collections.swarm.cluster.plugins.plugin_utils.run_facts import Variables

Json = dict[str, Any]
# The tags that select work on all hosts.
HOST_TAGS = frozenset(("all", "tagged", "untagged", "engine", "agent", "membership", "smoke_test", "proxy"))
# Even the smallest subnet has room for the containers of so many hosts.
SMOKE_TEST_BATCH = 3
_JOINS = ("swarm_manager_joined", "swarm_worker_joined")


def describe_unfit_manager(inspection: Variables) -> str:
    """Return why a release cannot use the host that gave this result of ``swarm_host_info``, if so."""
    host = run_facts.get_facts(inspection)
    if not host:
        return str(inspection.get("msg") or "no response").strip()
    swarm = host["swarm"]
    return str(swarm["reason"] or ("" if swarm["manager"] else "it is not a manager of a swarm"))


class SiteRun:
    """The run as one task, or a keyword of a play, sees it."""

    def __init__(self, templar: Templar, loader: Any, variables: Variables) -> None:
        self._templar, self._loader, self._variables = templar, loader, variables

    def _get(self, name: str, default: Any = None) -> Any:
        return self._templar.template(self._variables.get(name, default))

    def _list_hosts(self, *kinds: str) -> list[str]:
        names = inventory_groups.resolve_names(self._templar, self._variables)
        groups = self._variables["groups"]
        hosts = [host for kind in kinds for host in groups.get(getattr(names, kind), ())] if names else []
        return node_states.select_hosts(self._templar, self._variables, hosts)

    def _list_play_variables(self) -> list[Variables]:
        return [self._variables["hostvars"][host] for host in self._variables["ansible_play_hosts"]]

    # -- hosts

    @property
    def has_unfinished_upgrade(self) -> bool:
        return any(run_facts.get_facts(own)["unfinished_upgrade"] for own in self._list_play_variables())

    @property
    def is_installed(self) -> bool:
        return _has_no_drift(self._variables)

    @property
    def are_managers_configured(self) -> bool:
        is_seed_here = self._get("swarm_manager_seed") in self._variables["ansible_play_hosts"]
        return is_seed_here and all(map(_is_configured, self._list_play_variables()))

    @property
    def is_worker_configured(self) -> bool:
        """A manager with drift may have failed since it listed the nodes, and the role then finds another."""
        if not _is_configured(self._variables):
            return False
        return _has_no_drift(self._variables["hostvars"][self._get("swarm_manager_seed")])

    @property
    def has_joined(self) -> bool:
        """False for a new host if the tag ``membership`` is not selected."""
        state = self._variables["ansible_facts"]["cluster_host"]["swarm"]["state"]
        return state not in ("absent", "inactive") or any(name in self._variables for name in _JOINS)

    @property
    def smoke_test_batch(self) -> int:
        """Each batch prints the play's name, so there is only one if all hosts have passed."""
        hostvars = self._variables.get("hostvars")
        hosts = self._list_hosts("managers", "workers") if hostvars is not None else ()
        facts = filter(None, (run_facts.get_facts(self._variables["hostvars"][host]) for host in hosts))
        return 0 if all(one["smoke_test"]["passed"] for one in facts) else SMOKE_TEST_BATCH

    # -- nodes

    @property
    def _named_nodes(self) -> list[str]:
        named = self._get("cluster_remove") or []
        entries = [named] if isinstance(named, str | int) else named
        return [name.strip() for entry in entries for name in str(entry).split(",")]

    @property
    def departure(self) -> DepartureRun:
        return DepartureRun(self._templar, self._variables, self._named_nodes)

    @property
    def leaving(self) -> list[str]:
        """The nodes that this run is about to remove."""
        return [*self._named_nodes, *self.departure.nodes]

    @property
    def host_identities(self) -> list[Json]:
        return [_identify(own) for own in self._list_play_variables()]

    @property
    def _nodes(self) -> list[Json]:
        """The swarm's nodes, without those of leaving hosts and the former ones of rebuilt hosts."""
        former = [*self._get("cluster_replaced", {}).get("former", ()), *self.departure.nodes]
        return [node for node in self._get("cluster_found", {}).get("nodes", ()) if node["ID"] not in former]

    @property
    def may_have_former_nodes(self) -> bool:
        """In check mode, a rebuilt host has not joined, and has only one record."""
        nodes = self._get("cluster_found", {}).get("nodes", ())
        names = {node["Description"]["Hostname"] for node in nodes}
        are_ready = all(node["Status"]["State"] == "ready" for node in nodes)
        return bool(nodes) and (self._get("ansible_check_mode") or not are_ready or len(names) < len(nodes))

    @property
    def staying_nodes(self) -> list[Json]:
        leaving = set(self.leaving)
        return [
            node for node in self._nodes if leaving.isdisjoint((node["ID"], node["Description"]["Hostname"]))
        ]

    # -- workloads

    @property
    def _is_site(self) -> bool:
        """False if another playbook of the collection has imported this one."""
        return bool(self._get("cluster_playbook", "site") == "site")

    @property
    def has_workloads(self) -> bool:
        return self._is_site and any(name in self._variables for name in workload_variables.VARIABLES)

    @property
    def selects_release(self) -> bool:
        tags = set(self._get("ansible_run_tags")) - set(self._get("ansible_skip_tags"))
        if "workloads" not in tags or tags & HOST_TAGS or not self._is_site:
            return False
        return not workload_variables.needs_facts(self._templar, self._loader, self._variables)

    @property
    def _inspections(self) -> dict[str, Variables]:
        hostvars = self._variables["hostvars"]
        found = {host: hostvars[host].get("cluster_inspection") for host in self._list_hosts("managers")}
        return {host: result for host, result in found.items() if result}

    @property
    def is_release(self) -> bool:
        return "workloads" in self._get("ansible_run_tags") and bool(self._inspections)

    @property
    def release_manager(self) -> str:
        return next((host for host, one in self._inspections.items() if not describe_unfit_manager(one)), "")

    @property
    def release_host(self) -> str:
        """The manager or, for a prediction of a new swarm, any host that has passed the checks."""
        fit = [host for host, one in self._inspections.items() if run_facts.get_facts(one)]
        return self.release_manager or (fit[0] if fit and self._get("ansible_check_mode") else "")

    @property
    def unfit_managers(self) -> list[str]:
        reasons = {host: describe_unfit_manager(one) for host, one in self._inspections.items()}
        return [f"{host}: {reason}" for host, reason in reasons.items() if reason]

    # -- the end

    @property
    def summary(self) -> list[str]:
        hosts = self._variables["ansible_play_hosts"]
        failed = [host for host in self._variables["ansible_play_hosts_all"] if host not in hosts]
        manager = self._get("swarm_manager_seed") or self._list_hosts("managers")[0]
        step = site_summary.describe_next_step(
            failed,
            self._variables["hostvars"][manager],
            self._get("inventory_dir") or ".",
            self._get("inventory_file") or "",
            is_check=self._get("ansible_check_mode"),
        )
        # In check mode, no host has left, and no replacement has joined.
        is_check = self._get("ansible_check_mode")
        nodes = self._get("cluster_found", {}).get("nodes", ()) if is_check else self._nodes
        removal = site_summary.describe_removal(() if is_check else self.departure.removed_hosts)
        return [*filter(None, [site_summary.describe_nodes(nodes), removal]), step]


def _has_no_drift(variables: Variables) -> bool:
    return bool(variables.get("swarm_agent_drift", {}).get("differences") == [])


def _is_configured(variables: Variables) -> bool:
    return _has_no_drift(variables) and bool(variables["swarm_agent_drift"].get("node_as_desired"))


def _identify(variables: Variables) -> Json:
    """The facts may date from before the host joined."""
    facts = variables["ansible_facts"]["cluster_host"]
    sources = [*(variables.get(name, {}) for name in _JOINS), facts["swarm"], facts["stored"]]
    return {
        "node_id": next(filter(None, (source.get("node_id") for source in sources)), ""),
        "hostname": facts["hostname"],
        "addresses": [address for addresses in facts["addresses"].values() for address in addresses],
    }
