# SPDX-License-Identifier: Apache-2.0
"""Collect the last lines of a run from its tasks' results, and choose the manager for later plays."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from ansible import context
from ansible_collections.swarm.cluster.plugins.filter.swarm_responses import sort_responses
from ansible_collections.swarm.cluster.plugins.plugin_utils import port_plan, run_facts, site_summary
from ansible_collections.swarm.cluster.plugins.plugin_utils.run_facts import Variables
from ansible_collections.swarm.cluster.plugins.plugin_utils.site_run import DecidingAction, Json, SiteRun


def choose_working_manager(
    managers: Mapping[str, Variables], preferred: Sequence[str], *, is_check: bool
) -> str:
    """Return a manager that works, or else any, so that the user's play fails instead of being skipped.

    A host that would join only without ``--check`` is never chosen.
    """
    fit = (host for host, own in managers.items() if not run_facts.describe_unfit_manager(own))
    if found := next((host for host in (*preferred, *fit) if host in managers), None):
        return found
    inspected = {host: facts for host, own in managers.items() if (facts := run_facts.get_facts(own))}
    if is_check and inspected:
        return next((host for host, facts in inspected.items() if not port_plan.is_new(dict(facts))), "")
    return next(iter(inspected or managers), "")


class RunSummary:
    """The results that the tasks of ``site.yml`` have registered."""

    def __init__(self, run: SiteRun) -> None:
        self._run = run
        self._hosts = run.read_hosts("managers", "workers")
        self._managers = {
            host: self._hosts[host] for host in run.list_group("managers") if host in run.active_hosts
        }
        scope = run.variables.get("cluster_variable_check", {}).get("scope", "none")
        self._scope = scope if run.playbook == "site" else "none"
        final = run.variables.get("cluster_final_state", {})
        # A run without a change has not asked again.
        asked = (
            run.variables.get("swarm_manager_asked", {})
            if final.get("skipped") and scope == "hosts"
            else final
        )
        self._final = sort_responses(asked)["swarm"]
        deployed = (own.get("swarm_workloads_result") for own in self._hosts.values())
        self._workloads: Json = next(filter(None, deployed), {})

    @property
    def nodes(self) -> list[Json]:
        return list(self._final.get("nodes") or self._workloads.get("nodes", ()))

    @property
    def working_manager(self) -> str:
        # Ansible cannot take a host out of a group, so the choice of an earlier import stays.
        earlier = self._run.variables["groups"].get("swarm_working_manager", ())
        preferred = [*earlier, self._final.get("item", "")]
        chosen = choose_working_manager(self._managers, preferred, is_check=self._run.is_check)
        return chosen if self._managers else self._outside_manager

    @property
    def _outside_manager(self) -> str:
        """The manager that has served a run whose ``--limit`` has none."""
        return "" if self._run.read_hosts("managers") else str(self._final.get("item", ""))

    @property
    def setting_error(self) -> str:
        return "" if self._scope == "none" else site_summary.find_setting_error(self._hosts)

    def list_lines(self) -> list[str]:
        if self._scope == "none":
            return []
        run = self._run
        removed = run.get("cluster_leaving")["hosts"] if run.get("cluster_removal", {}).get("removed") else []
        changes = site_summary.list_changes(
            self._hosts, [*removed, *self._list_pruned()], self._workloads.get("changes", ())
        )
        failed = [host for host in self._hosts if host not in run.active_hosts]
        lines = [
            *site_summary.describe_changes(changes, is_check=run.is_check, has_failed=bool(failed)),
            site_summary.describe_nodes(self.nodes),
            site_summary.describe_removal(() if run.is_check else removed),
            "" if self.setting_error else site_summary.describe_failure(failed) or self._describe_outlook(),
            site_summary.describe_limit(self._outside_manager, context.CLIARGS.get("args") or ()),
        ]
        return list(filter(None, lines))

    def _list_pruned(self) -> list[str]:
        """Return the host names of the unlisted nodes that this run has removed."""
        removed = self._run.get("cluster_unlisted", {}).get("removed", ())
        nodes = self._run.get("cluster_found", {}).get("nodes", ()) if removed else ()
        return [node["Description"]["Hostname"] for node in nodes if node["ID"] in removed]

    def _describe_outlook(self) -> str:
        run = self._run
        if run.is_check:
            return site_summary.NO_MANAGER_YET if self._managers and not self.working_manager else ""
        if self._final.get("service_count") != 0:
            return ""
        manager = run.variables["hostvars"][self._final["item"]]
        return site_summary.describe_next_step(
            manager, run.get("inventory_dir") or ".", run.get("inventory_file") or ""
        )


class ActionModule(DecidingAction):
    def decide(self, run: SiteRun) -> Json:
        summary = RunSummary(run)
        for warning in site_summary.describe_shared_names(summary.nodes):
            self._display.warning(warning)
        lines = summary.list_lines()
        for line in lines:
            self._display.display(line)
        if summary.setting_error:  # for all hosts, so that no later play deploys without the settings
            return {"lines": lines, "failed": True, "msg": summary.setting_error}
        return {"lines": lines, "working_manager": summary.working_manager}
