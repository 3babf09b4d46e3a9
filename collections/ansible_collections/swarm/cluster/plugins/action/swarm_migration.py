# SPDX-License-Identifier: Apache-2.0
"""Run the step ``plan`` on the controller, and all others on the host."""

from __future__ import annotations

from typing import Any

from ansible.errors import AnsibleActionFail
from ansible.module_utils.parsing.convert_bool import boolean
from ansible.plugins.action.normal import ActionModule as NormalAction
from ansible_collections.swarm.cluster.plugins.action.swarm_encryption_plan import find_swarm
from ansible_collections.swarm.cluster.plugins.plugin_utils import migration_plan, node_states, run_facts
from ansible_collections.swarm.cluster.plugins.plugin_utils.site_run import Json, SiteRun


def survey_swarm(run: SiteRun, nodes: list[Json]) -> migration_plan.SwarmSurvey:
    facts = {host: run_facts.get_facts(run.get_own(host)) for host in run.active_hosts}
    members = {host: one for host, one in facts.items() if one["stored"]["node_id"]}
    return migration_plan.SwarmSurvey(members, find_swarm(run)[1].get("level"), nodes)


def plan(run: SiteRun, *, restart_leased: bool) -> Json:
    inspected = run.get("cluster_inspected")
    survey = survey_swarm(run, inspected.get("nodes", []))
    managers = node_states.select_hosts(run.templar, run.variables, run.list_group("managers"))
    absent = [host for host in managers if host not in run.active_hosts]
    problem = "\n".join(migration_plan.list_absences(survey, absent))
    if not problem and not restart_leased:
        leased, has_format_1 = inspected.get("leased", {}), inspected.get("has_format_1", False)
        problem = migration_plan.describe_leases(survey, leased, has_format_1=has_format_1)
    if problem:
        raise AnsibleActionFail(f"Nothing was changed. {problem}")
    return {**migration_plan.plan(survey), "coordinator": find_swarm(run)[0]}


class ActionModule(NormalAction):
    def run(self, tmp: str | None = None, task_vars: Any = None) -> dict[str, Any]:
        arguments = self._task.args
        if arguments.get("step") != "plan":
            return dict(super().run(tmp, task_vars))
        restart_leased = boolean(arguments.get("restart_leased", False))
        return {"changed": False, **plan(SiteRun(self._templar, task_vars), restart_leased=restart_leased)}
