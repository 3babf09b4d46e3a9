# SPDX-License-Identifier: Apache-2.0
"""The decisions of ``site.yml``, from the facts and results of its earlier tasks.

A release is a run that selects no part but ``workloads``:

1. It inspects the managers within ``--limit`` in turn, and no other host.
2. It uses the first that passes the preflight checks, is a manager, and whose agent reports no error.
3. If there is none, it fails. Check mode instead predicts a new swarm, if a host has passed the checks.
4. Lists that need the hosts' facts make it an ordinary run, which gathers them.

A run with only the user's own tags inspects all hosts, ignores their errors, and changes nothing.

A play without work gets no host, because Ansible prints each task that it skips.
"""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

from ansible import context
from ansible.template import Templar
from ansible_collections.swarm.cluster.plugins.plugin_utils import (
    inventory_groups,
    node_states,
    port_plan,
    run_facts,
    site_summary,
    site_tags,
    workload_variables,
)
from ansible_collections.swarm.cluster.plugins.plugin_utils.departure_run import NO_HOST, DepartureRun
from ansible_collections.swarm.cluster.plugins.plugin_utils.run_facts import Variables

Json = dict[str, Any]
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

    def _read_hosts(self, *kinds: str) -> dict[str, Variables]:
        """Return the variables of the play's hosts. For a play's keyword, of those within ``--limit``."""
        if "hostvars" not in self._variables:  # as with --list-hosts
            return {}
        hostvars, selected = self._variables["hostvars"], set(self._variables["ansible_play_hosts_all"])
        return {host: hostvars.raw_get(host) for host in self._list_hosts(*kinds) if host in selected}

    # -- tags

    @property
    def _tags(self) -> set[str]:
        return set(self._get("ansible_run_tags", ["all"])) - set(self._get("ansible_skip_tags", []))

    @property
    def may_select_hosts(self) -> bool:
        playbooks = [Path(name) for name in context.CLIARGS.get("args") or ()]
        return site_tags.select_hosts(self._tags) or any(
            site_tags.may_select_import(self._loader, playbook, self._tags) for playbook in playbooks
        )

    @property
    def _may_search(self) -> bool:
        return self._is_site and not site_tags.select_hosts(self._tags)

    @property
    def searched_hosts(self) -> list[str]:
        kinds = ["managers"] if "workloads" in self._tags else ["managers", "workers"]
        return (self._may_search and self._list_hosts(*kinds)) or NO_HOST

    @property
    def selects_no_hosts(self) -> bool:
        has_preflight = "always" not in self._get("ansible_skip_tags", [])
        if self._may_search and "workloads" in self._tags and has_preflight:
            return not workload_variables.needs_facts(self._templar, self._loader, self._variables)
        return self._may_search

    @property
    def skips_hosts(self) -> bool:
        hosts = self._read_hosts("managers", "workers").values() if self._may_search else ()
        return any(map(_get_inspection, hosts))

    # -- hosts

    @property
    def has_unfinished_upgrade(self) -> bool:
        return any(run_facts.get_facts(own)["unfinished_upgrade"] for own in self._list_play_variables())

    @property
    def is_installed(self) -> bool:
        return _has_no_drift(self._variables)

    @property
    def are_all_installed(self) -> bool:
        return all(_get_drift(own).get("has_work") is False for own in self._list_play_variables())

    @property
    def skips_workers(self) -> bool:
        hosts = self._read_hosts("managers", "workers").values()
        return self.skips_hosts or (bool(hosts) and all(map(_is_configured, hosts)))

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
    def have_all_passed(self) -> bool:
        facts = list(filter(None, map(run_facts.get_facts, self._read_hosts("managers", "workers").values())))
        return bool(facts) and all(one["smoke_test"]["passed"] for one in facts)

    # -- nodes

    @property
    def matches_inventory(self) -> bool:
        """Whether the run has found each node and each proxy as desired, and no other node."""
        hosts, proxies = self._read_hosts("managers", "workers"), set(self._list_hosts("proxies"))
        if not hosts or not all(map(_is_configured, hosts.values())):
            return False
        nodes = json.loads(next(iter(hosts.values()))["swarm_manager_nodes"])
        names = {node["Description"]["Hostname"] for node in nodes.values()}
        return len(names) == len(nodes) == len(hosts) and all(
            _get_drift(own)["proxy_as_desired"]
            if host in proxies
            else not run_facts.get_facts(own)["proxy"]["installed"]
            for host, own in hosts.items()
        )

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
        """An unlisted node that stays for its data has its own warning, with advice that recovers it."""
        kept = self._get("cluster_unlisted", {}).get("kept", ())
        handled = {*self.leaving, *self.departure.pruned_nodes, *kept}
        return [
            node for node in self._nodes if handled.isdisjoint((node["ID"], node["Description"]["Hostname"]))
        ]

    # -- workloads

    @property
    def _is_site(self) -> bool:
        """False if another playbook of the collection has imported this one."""
        return bool(self._get("cluster_playbook", "site") == "site")

    @property
    def has_workloads(self) -> bool:
        sources = [self._variables, *self._read_hosts("managers").values()]
        return self._is_site and any(name in own for own in sources for name in workload_variables.VARIABLES)

    @property
    def workload_hosts(self) -> list[str]:
        if "hostvars" in self._variables and not self.has_workloads:
            return NO_HOST
        hosts = [self._release_host] if self.skips_hosts else self._list_hosts("managers")
        return list(filter(None, hosts)) or NO_HOST

    @property
    def _inspections(self) -> dict[str, Variables]:
        found = {host: _get_inspection(own) for host, own in self._read_hosts("managers").items()}
        return {host: result for host, result in found.items() if result}

    @property
    def found_manager(self) -> str:
        return next((host for host, one in self._inspections.items() if not describe_unfit_manager(one)), "")

    @property
    def _release_host(self) -> str:
        """The manager or, for a prediction of a new swarm, any host that has passed the checks."""
        fit = [host for host, one in self._inspections.items() if run_facts.get_facts(one)]
        return self.found_manager or (fit[0] if fit and self._get("ansible_check_mode") else "")

    @property
    def has_release_failed(self) -> bool:
        return (
            "workloads" in self._tags and self.skips_hosts and self.has_workloads and not self._release_host
        )

    # -- the end

    @property
    def _active_managers(self) -> dict[str, Variables]:
        active = self._variables["ansible_play_hosts"]
        return {host: own for host, own in self._read_hosts("managers").items() if host in active}

    @property
    def final_managers(self) -> list[str]:
        """The hosts that can list the nodes. The seed may be outside ``--limit``."""
        seed = self._get("swarm_manager_seed")
        return list(dict.fromkeys([*self._active_managers, seed])) if seed else []

    @property
    def _final_state(self) -> Json:
        results = self._variables.get("cluster_final_state", {}).get("results", ())
        return next((result for result in results if result.get("nodes")), {})

    @property
    def working_manager(self) -> str:
        """If none works, this is any manager, so that the user's play fails instead of being skipped.

        A host that would join only without ``--check`` is never chosen.
        """
        managers = self._active_managers
        facts = {host: run_facts.get_facts(own) for host, own in managers.items()}
        fit = (host for host, own in managers.items() if not describe_unfit_manager(own))
        # Ansible cannot take a host out of a group, so the choice of an earlier import stays.
        earlier = self._variables["groups"].get("swarm_working_manager", ())
        chosen = (*earlier, self._final_state.get("item"), *fit)
        if found := next((host for host in chosen if host in managers), None):
            return str(found)
        inspected = [host for host in managers if facts[host]]
        if self._get("ansible_check_mode") and inspected:
            return next((host for host in inspected if not port_plan.is_new(dict(facts[host]))), "")
        return next(iter(inspected or managers), "")

    @property
    def summary(self) -> list[str]:
        if self.has_release_failed:
            reasons = {host: describe_unfit_manager(one) for host, one in self._inspections.items()}
            return site_summary.describe_failed_release(reasons)
        if not self._is_site or (self.skips_hosts and "workloads" not in self._tags):
            return []
        hosts, is_check = self._read_hosts("managers", "workers"), self._get("ansible_check_mode")
        workloads: Json = next(
            filter(None, (own.get("swarm_workloads_result") for own in hosts.values())), {}
        )
        removed = self.departure.removed_hosts
        left = [*removed, *self.departure.pruned_nodes.values()]
        changes = site_summary.list_changes(hosts, left, workloads.get("changes", ()))
        failed = [host for host in hosts if host not in self._variables["ansible_play_hosts"]]
        lines = [
            *site_summary.describe_changes(changes, is_check=is_check, has_failed=bool(failed)),
            site_summary.describe_nodes(self._final_state.get("nodes") or workloads.get("nodes", ())),
            *self._describe_unread(hosts),
            site_summary.describe_removal(() if is_check else removed),
            site_summary.describe_failure(failed) or self._describe_outlook(),
        ]
        return list(filter(None, lines))

    def _describe_unread(self, hosts: dict[str, Variables]) -> list[str]:
        check = self._get("cluster_variable_check", {})
        facts = {} if self.skips_hosts else {host: run_facts.get_facts(own) for host, own in hosts.items()}
        new = [host for host, one in facts.items() if one and port_plan.is_new(dict(one))]
        return site_summary.describe_unread(
            check.get("unread", ()),
            kept=[host for host in facts if "swarm_agent_installed" in hosts[host] and host not in new],
            new=new,
            skips_pruning=bool(check.get("lacks_workloads")),
        )

    def _describe_outlook(self) -> str:
        if self._get("ansible_check_mode"):
            return site_summary.NO_MANAGER_YET if self._active_managers and not self.working_manager else ""
        if self._final_state.get("service_count") != 0:
            return ""
        manager = self._variables["hostvars"][self._final_state["item"]]
        return site_summary.describe_next_step(
            manager, self._get("inventory_dir") or ".", self._get("inventory_file") or ""
        )


def _get_inspection(variables: Variables) -> Variables:
    """Return the result of ``tasks/search.yml`` on a host, if it has run."""
    result = variables.get("cluster_inspection") or {}
    return {} if result.get("skipped") else result


def _get_drift(variables: Variables) -> Variables:
    return variables.get("swarm_agent_drift") or {}


def _has_no_drift(variables: Variables) -> bool:
    return bool(_get_drift(variables).get("differences") == [])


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
