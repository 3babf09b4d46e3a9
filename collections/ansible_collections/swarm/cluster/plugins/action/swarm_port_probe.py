# SPDX-License-Identifier: Apache-2.0
"""The controller's steps in the probe of the ports between hosts. The other steps run the module."""

from __future__ import annotations

import secrets
from collections.abc import Collection
from typing import Any

from ansible.module_utils.parsing.convert_bool import boolean
from ansible.plugins.action import ActionBase
from ansible_collections.swarm.cluster.plugins.plugin_utils import (
    inventory_groups,
    node_states,
    port_plan,
    port_verdict,
    run_facts,
    site_run,
)

Json = dict[str, Any]
DEFAULTS = {port_plan.PROBE: True, port_plan.OPEN: False, "swarm_agent_volumes": False}
# VXLAN ids below those that the swarm gives to overlays.
FIRST_TOKEN = 1 << 22
# An observer ends by itself if the run is interrupted.
LIFETIME_S = 300
LIFETIME_PER_HOST_S = 10


def plan(
    job: Json, variables: Json, names: inventory_groups.GroupNames, omitted: Collection[str] = ()
) -> Json:
    hostvars, playing = variables["hostvars"], list(variables["ansible_play_hosts"])
    failed = set(variables["ansible_play_hosts_all"]).difference(playing)
    skipped = failed.union(omitted)
    groups = {
        name: [host for host in variables["groups"].get(getattr(names, name), ()) if host not in skipped]
        for name in ("managers", "workers")
    }
    hosts = {host: hostvars[host] for host in groups["managers"] + groups["workers"]}
    enabled = {}
    implied = variables.get("cluster_variable_check", {}).get("implied", {})
    for name, usual in DEFAULTS.items():
        default = implied.get(name, usual)
        # hostvars lack the play's variables, which this task has.
        fallback = default if name in hosts[variables["inventory_hostname"]] else job["switches"][name]
        enabled[name] = [
            host for host, own in hosts.items() if boolean(own.get(name, fallback), strict=False)
        ]
    new = [host for host in playing if port_plan.is_new(hosts[host]["ansible_facts"]["cluster_host"])]
    tunnels = bool(job.get("tunnels"))
    ports = job["ports"] if job.get("encrypts", True) else port_plan.relax_wireguard(job["ports"])
    planned = port_plan.plan(
        groups, playing, [] if tunnels else new, enabled, ports, moved=bool(job.get("moved")), tunnels=tunnels
    )
    shared = {
        "token": FIRST_TOKEN + secrets.randbelow(FIRST_TOKEN),
        "tcp_ports": [port["number"] for port in planned["ports"] if port["protocol"] == "tcp"],
        "lifetime": LIFETIME_S + LIFETIME_PER_HOST_S * sum(map(len, planned["delegates"].values())),
    }
    if tunnels:
        shared["tunnel_port"] = next(
            one["number"] for one in planned["ports"] if one["variable"] == port_plan.WIREGUARD
        )
        planned["failed_hosts"] = sorted(failed)  # the key failed would fail the task
    return {**planned, "complete": not failed, "job": shared}


def list_omitted(leaving: dict[str, str], variables: Json) -> list[str]:
    """Until their removal, absent hosts must admit the new ones, which join them and receive their data."""
    members = () if "cluster_removal" in variables else variables.get("cluster_leaving", {}).get("hosts", ())
    return [host for host, state in leaving.items() if state == node_states.LOST or host not in members]


def describe_removals(run: site_run.SiteRun) -> Json:
    """Describe the nodes for which encryption will not wait, because the run removes or has lost them."""
    leaving = run.get("cluster_leaving", {})  # site.yml has it if the tags select the membership
    hosts = run.active_hosts if leaving else ()
    return {
        "removing": [*run.named_nodes, *leaving.get("absent", ()), *leaving.get("lost", ())],
        "hostnames": {host: run_facts.get_facts(run.get_own(host)).get("hostname") for host in hosts},
        "is_restore": run.playbook == "restore",
    }


def gather(planned: Json, variables: Json, register: str) -> Json:
    """Return the results of a task by the host that it was delegated to. A failure becomes an ``error``."""
    found = {}
    for runner in planned["delegates"]:
        for result in variables["hostvars"][runner].get(register, {}).get("results", ()):
            if "msg" in result:  # only failures have one
                found[result["item"]] = {"error": result["msg"]}
            elif not result.get("skipped"):
                found[result["item"]] = dict(result)
    return found


class ActionModule(ActionBase):
    _supports_check_mode = True

    def run(self, tmp: None = None, task_vars: Json | None = None) -> Json:
        result: Json = super().run(tmp, task_vars)
        variables, step, job = task_vars or {}, self._task.args.get("step"), self._task.args.get("job", {})
        if step not in ("plan", "assign", "judge"):
            return {**result, **self._execute_module(task_vars=task_vars)}
        if step == "plan":
            names = inventory_groups.read_names(self._templar, variables)
            leaving = node_states.read_leaving(
                self._templar, variables, names.list_members(variables["groups"])
            )
            planned = plan(job, variables, names, list_omitted(leaving, variables))
            return {**result, **planned, **describe_removals(site_run.SiteRun(self._templar, variables))}
        planned = job["plan"]
        results = {name: gather(planned, variables, register) for name, register in job["registers"].items()}
        if step == "assign":
            return {**result, **port_plan.assign(planned, results["observed"], complete=planned["complete"])}
        sent = {
            host: {**one, "sender": job["sends"][host]["sender"]} for host, one in results["sent"].items()
        }
        pending = {
            host for host, one in results["opened"].items() if self._task.check_mode and one.get("changed")
        }
        verdict = port_verdict.judge(
            planned, results["observed"], sent, results["collected"], pending=pending
        )
        return {**result, **verdict}
