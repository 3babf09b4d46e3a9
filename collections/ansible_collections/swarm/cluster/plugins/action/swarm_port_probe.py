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
from ansible_collections.swarm.cluster.plugins.plugin_utils.launching import LaunchingAction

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
    hostvars, playing = variables["hostvars"], list(job.get("hosts") or variables["ansible_play_hosts"])
    failed = set(variables["ansible_play_hosts_all"]).difference(variables["ansible_play_hosts"])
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
        groups,
        playing,
        [] if tunnels else new,
        enabled,
        ports,
        moved=bool(job.get("moved")),
        tunnels=tunnels,
        relay=job.get("relay"),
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
    """Return the results of a task by the host that they are about. A failure becomes an ``error``."""
    found, relay = {}, planned["relay"]
    for runner in planned["delegates"]:
        for result in variables["hostvars"][runner].get(register, {}).get("results", ()):
            own = {"error": result["msg"]} if "msg" in result else dict(result)  # only failures have one
            if not result.get("skipped"):
                found[result["item"]] = own
            for host, node in relay["nodes"].items() if relay and result["item"] == relay["manager"] else ():
                found[host] = dict(own.get("relayed", {}).get(node) or (own if "msg" in result else {}))
    return found


def assign(planned: Json, variables: Json) -> Json:
    def compute() -> Json:
        observed = gather(planned, variables, "swarm_agent_probe_observed")
        return port_plan.assign(planned, observed, complete=planned["complete"])

    return dict(run_facts.compute_once(f"assign {planned['job']['token']}", compute))


def judge(planned: Json, variables: Json, *, is_check: bool) -> Json:
    def compute() -> Json:
        names, sends = ("observed", "opened", "sent", "collected"), assign(planned, variables)["sends"]
        observed, opened, sent, collected = (
            gather(planned, variables, f"swarm_agent_probe_{n}") for n in names
        )
        sent = {host: {**one, "sender": sends[host]["sender"]} for host, one in sent.items() if host in sends}
        pending = {
            host for host, one in opened.items() if is_check and planned["opening"] and one.get("changed")
        }
        return port_verdict.judge(planned, observed, sent, collected, pending=pending)

    return dict(run_facts.compute_once(f"judge {planned['job']['token']}", compute))


def build_job(step: str, host: str, planned: Json, variables: Json) -> Json:
    """Return what a host does in a step; it is empty if the host has no part in it."""
    job = {**planned["job"], "step": step}
    if step == "observe":
        return {**job, "observe": host in planned["paired"]}
    work = assign(planned, variables)
    if step == "send":
        return {**job, **work["sends"][host]} if host in work["sends"] else {}
    return job if host in work["observers"] else {}


def describe_refusal(host: str, verdict: Json, *, is_first: bool) -> str:
    if problem := verdict["problems"].get(host):
        return f"{host} cannot join the swarm. {problem} To skip this check, set {port_plan.PROBE} to false"
    return str(verdict.get("refusal", "")) if is_first else ""


class ActionModule(LaunchingAction):
    module = "swarm_port_probe"

    def run(self, tmp: None = None, task_vars: Json | None = None) -> Json:
        result: Json = ActionBase.run(self, tmp, task_vars)
        variables, step, job = task_vars or {}, self._task.args["step"], self._task.args.get("job", {})
        if step == "plan":
            run = site_run.SiteRun(self._templar, variables)
            leaving = node_states.read_leaving(
                self._templar, variables, run.list_group("managers", "workers")
            )
            planned = plan(job, variables, run.names, list_omitted(leaving, variables))
            return {**result, **planned, **describe_removals(run)}
        planned, host = variables["swarm_agent_probe_plan"], variables["inventory_hostname"]
        if step == "assign":
            return {**result, **assign(planned, variables)}
        if step == "judge":
            verdict = judge(planned, variables, is_check=self._task.check_mode)
            first = next(one for one in variables["ansible_play_hosts"] if one in planned["delegates"])
            refusal = describe_refusal(host, verdict, is_first=host == first)
            return {
                **result,
                "warnings": verdict.get("warnings", []),
                **({"failed": True, "msg": refusal} if refusal else {}),
            }
        target, relay = variables["item"], planned["relay"]
        nodes = relay["nodes"] if relay and relay["manager"] == target else {}
        jobs = {node: build_job(step, name, planned, variables) for name, node in nodes.items()}
        own = build_job(step, target, planned, variables) | (job if target == host else {})
        arguments = {"step": step, "job": own, "relayed": {node: one for node, one in jobs.items() if one}}
        if own or arguments["relayed"]:
            result |= self._execute_module(module_args=arguments, task_vars=task_vars)
            self._remove_tmp_path(self._connection._shell.tmpdir)
        return result
