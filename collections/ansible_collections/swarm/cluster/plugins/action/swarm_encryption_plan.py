# SPDX-License-Identifier: Apache-2.0
"""Decide what a run does about the encryption between nodes.

1. ``swarm_encrypt_networks`` declares it. Without the variable, a stored choice stays, and otherwise the
   swarm encrypts.
2. All nodes are checked first if an upgrade or a migration begins the encryption, or the variable does.
3. Other playbooks may be what repairs a swarm that still waits, so they check nothing without the variable.
   Nor is ``readdress.yml`` held up. The leader itself switches only when all tunnels work.
4. A run that finds the swarm unencrypted although it should encrypt ends by waiting for that, or fails.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from ansible.errors import AnsibleActionFail
from ansible.module_utils.parsing.convert_bool import boolean
from ansible_collections.swarm.cluster.plugins.plugin_utils import run_facts
from ansible_collections.swarm.cluster.plugins.plugin_utils.site_run import DecidingAction, Json, SiteRun

VARIABLE = "swarm_encrypt_networks"


def plan(swarm: Json, playbook: str, *, stated: bool | None) -> Json:
    """``swarm`` has the state. It is empty if the swarm is new, or has no leader."""
    state = swarm.get("state")
    is_waiting = state in ("pending", "unsupported")
    is_required = state != "off" if stated is None else stated
    begins = is_required and (is_waiting or state == "off")
    is_repair = playbook not in ("upgrade", "migrate")
    checks_nodes = begins and playbook != "readdress" and (bool(stated) or not is_repair)
    return {
        "is_required": is_required,
        "checks_nodes": checks_nodes,
        "opts_out": stated is False and state not in (None, "off"),
        "opts_in": bool(stated) and begins,
        "verifies": begins or (is_required and playbook == "upgrade"),
        "warnings": list(_list_warnings(swarm, stated, checks_nodes=checks_nodes)),
    }


def _list_warnings(swarm: Json, stated: bool | None, *, checks_nodes: bool) -> Iterator[str]:
    state, plain = swarm.get("state"), "the traffic between the nodes is not encrypted"
    if stated is False and state == "on":
        yield f"{VARIABLE} is false, so this run turns the encryption between the nodes off"
    if stated is not None or state == "on":
        return
    if state == "off":
        yield f"{plain}, because the swarm has opted out. Set {VARIABLE} to true, or to false to confirm that"
    elif state == "pending" and not checks_nodes:
        yield f"{plain} yet: {swarm['reason']}"


def read_values(run: SiteRun, name: str, hosts: list[str]) -> Iterator[Any]:
    """Yield a variable's values on this task's host, which has those of the play, and on the others."""
    if name in run.variables:
        yield run.get(name)
    yield from (run.variables["hostvars"][host][name] for host in hosts if name in run.get_own(host))


def find_swarm(run: SiteRun) -> tuple[str, Json]:
    """Return a manager and the state that it has reported, in its facts or from outside the play."""
    for host in run.list_group("managers"):
        if found := run_facts.get_facts(run.get_own(host)).get("swarm", {}).get("encryption"):
            return host, found
    asked = run.get("cluster_encryption_asked", {}).get("results", ())
    return next(((one["item"], one["encryption"]) for one in asked if "encryption" in one), ("", {}))


def decide(run: SiteRun, manager: str, swarm: Json) -> Json:
    value = next(read_values(run, VARIABLE, run.list_group("managers")), None)
    try:
        stated = None if value is None else boolean(value)
    except TypeError as error:
        raise AnsibleActionFail(f"{VARIABLE} must be true or false: {error}") from error
    return {**plan(swarm, run.playbook, stated=stated), "manager": manager, "level": swarm.get("level")}


class ActionModule(DecidingAction):
    def decide(self, run: SiteRun) -> Json:
        return decide(run, *find_swarm(run))
