# SPDX-License-Identifier: Apache-2.0
"""Collect what the inspection has found, and plan the rest of ``site.yml``. ``site_plan`` has the rules."""

from __future__ import annotations

from collections.abc import Iterator

from ansible.errors import AnsibleActionFail
from ansible_collections.swarm.cluster.plugins.action import swarm_encryption_plan
from ansible_collections.swarm.cluster.plugins.filter.swarm_responses import sort_responses
from ansible_collections.swarm.cluster.plugins.plugin_utils import (
    departure_plan,
    leaving_nodes,
    migration_plan,
    node_states,
    planned,
    run_facts,
    variable_references,
    workload_variables,
)
from ansible_collections.swarm.cluster.plugins.plugin_utils.site_plan import (
    InspectedHost,
    SitePlanner,
    SiteSurvey,
)
from ansible_collections.swarm.cluster.plugins.plugin_utils.site_run import DecidingAction, Json, SiteRun
from ansible_collections.swarm.cluster.plugins.plugin_utils.variable_check import VariableCheck


def list_declared(run: SiteRun) -> Iterator[str]:
    """Yield what the variables of the run's managers declare for the whole swarm."""
    managers = [own for host, own in run.read_hosts("managers").items() if host in run.active_hosts]
    names = {name for own in (*managers, run.variables) for name in own} if managers else set()
    options = variable_references.load_role_options
    if names & (options("swarm_manager").keys() - options("swarm_worker").keys()):
        yield "settings"
    if "swarm_keep_images" in names:
        yield "images"
    if run.playbook == "site" and names.intersection(workload_variables.VARIABLES):
        yield "workloads"


def find_outside_nodes(run: SiteRun, nodes: list[Json]) -> dict[str, str]:
    """Return the IDs of the ready nodes of the hosts outside ``--limit``, by host."""
    selected = set(run.variables["ansible_play_hosts_all"])
    if selected.issuperset(run.list_group("managers", "workers")):
        return {}
    ready = [node for node in nodes if node["Status"]["State"] == "ready"]
    owners = leaving_nodes.assign_nodes(ready, departure_plan.identify_hosts(run))
    return {host.name: node for node, host in owners.items() if host.name not in selected}


def survey_site(run: SiteRun) -> SiteSurvey:
    managers, proxies = set(run.list_group("managers")), set(run.list_group("proxies"))
    members = [host for host in run.list_group("managers", "workers") if host in run.active_hosts]
    leaving = node_states.read_leaving(run.templar, run.variables, members)
    hosts = {
        host: InspectedHost(
            dict(run_facts.get_facts(own)), own["cluster_host_plan"], host in managers, host in proxies
        )
        for host, own in ((host, run.get_own(host)) for host in members if host not in leaving)
    }
    swarm = sort_responses(run.variables["swarm_manager_asked"])["swarm"]
    manager, nodes = swarm.get("item", ""), list(swarm.get("nodes", ()))
    encryption = swarm_encryption_plan.decide(run, manager, swarm.get("encryption", {}))
    # These go on after this playbook, and remove nodes for which the leader would wait.
    encryption["verifies_later"] = run.playbook in ("scale", "restore")
    return SiteSurvey(
        hosts,
        run.variables["cluster_variable_check"]["parts"],
        manager,
        not manager or manager in node_states.select_hosts(run.templar, run.variables, list(managers)),
        nodes,
        encryption,
        leaving=list(leaving) if run.playbook in ("site", "scale") else [],
        # Without the tag membership there is no such plan, but scale.yml still removes its nodes.
        postpones_restarts=run.get("cluster_leaving", {}).get("postpones_restarts", bool(run.named_nodes)),
        removes_later=bool(run.named_nodes),
        keeps_nodes=run.playbook == "restore",
        is_check=run.is_check,
        declares=set(list_declared(run)),
        outside_nodes=find_outside_nodes(run, nodes),
    )


def describe_migration(survey: SiteSurvey) -> str:
    """Return why the agents cannot be replaced one at a time; "" if they can, or no host changes."""
    if not any(host.own["reasons"] for host in survey.hosts.values()):
        return ""
    members = {name: host.facts for name, host in survey.hosts.items() if host.facts["stored"]["node_id"]}
    level = survey.encryption["level"]
    return migration_plan.describe_obstacle(migration_plan.SwarmSurvey(members, level, list(survey.nodes)))


class ActionModule(DecidingAction):
    def decide(self, run: SiteRun) -> Json:
        check = VariableCheck(run.templar, self._loader, run.variables, self._task.get_play(), run.names)
        if problems := check.check_inspected():
            raise AnsibleActionFail("; ".join(problems))
        survey = survey_site(run)
        if obstacle := describe_migration(survey):
            raise AnsibleActionFail(obstacle)
        plan = SitePlanner(survey).plan()
        planned.write({**plan.pop("plays"), "tasks": plan["tasks"]})
        encryption = dict(survey.encryption)
        return {**plan, "warnings": encryption.pop("warnings"), "encryption": encryption}
