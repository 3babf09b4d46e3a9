# SPDX-License-Identifier: Apache-2.0
"""Choose the manager that applies the lists of workloads.

1. There is none without lists, or in another playbook than ``site.yml``, which must not wait for services.
2. A run that has inspected all hosts keeps the manager that it has found, with the first one's variables.
3. Otherwise it is the first that has passed the inspection, is a manager, and whose agent reports no error.
4. If there is none, the run fails. Check mode instead predicts a new swarm, if a host has passed.
"""

from __future__ import annotations

from collections.abc import Mapping

from ansible_collections.swarm.cluster.plugins.plugin_utils import run_facts, workload_variables
from ansible_collections.swarm.cluster.plugins.plugin_utils.run_facts import Variables
from ansible_collections.swarm.cluster.plugins.plugin_utils.site_run import DecidingAction, Json, SiteRun
from ansible_collections.swarm.cluster.plugins.plugin_utils.variable_check import VariableCheck


def choose_inspected(inspections: Mapping[str, Variables], *, is_check: bool) -> Json:
    """Apply rules 3 and 4 to each manager's result of ``swarm_host_info``."""
    reasons = {host: run_facts.describe_unfit_manager(result) for host, result in inspections.items()}
    if manager := next((host for host, reason in reasons.items() if not reason), ""):
        return {"hosts": [manager], "manager": manager}
    passed = [host for host, result in inspections.items() if run_facts.get_facts(result)]
    if passed and is_check:
        return {"hosts": passed[:1], "manager": ""}
    lines = [
        "no manager is available for the deployment, so nothing was changed",
        *(f"{host}: {reason}" for host, reason in reasons.items()),
        "Start the managers, or run the playbook swarm.cluster.site without --tags",
    ]
    return {"failed": True, "msg": "\n".join(lines)}


class ActionModule(DecidingAction):
    def decide(self, run: SiteRun) -> Json:
        managers = run.read_hosts("managers")
        sources = [run.variables, *managers.values()]
        if run.playbook != "site" or not any(
            name in own for own in sources for name in workload_variables.VARIABLES
        ):
            return {"hosts": [], "manager": ""}
        if run.get("cluster_variable_check")["scope"] == "hosts":
            hosts = [host for host in managers if host in run.active_hosts][:1]
            seeds = (run.variables["hostvars"][host].get("swarm_manager_seed", host) for host in hosts)
            return {"hosts": hosts, "manager": next(seeds, "")}
        check = VariableCheck(run.templar, self._loader, run.variables, self._task.get_play(), run.names)
        if problems := check.check_inspected():
            return {"failed": True, "msg": "; ".join(problems)}
        inspections = {
            host: own["cluster_inspection"] for host, own in managers.items() if "cluster_inspection" in own
        }
        return choose_inspected(inspections, is_check=run.is_check)
