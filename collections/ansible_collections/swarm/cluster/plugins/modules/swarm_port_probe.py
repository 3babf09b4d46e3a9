#!/usr/bin/python
# SPDX-License-Identifier: Apache-2.0
# ruff: noqa: EXE001 - Ansible requires this shebang, and a file that is not executable
"""One host's steps in the probe of the ports between hosts."""

from __future__ import annotations

DOCUMENTATION = r"""
module: swarm_port_probe
short_description: (Internal) Run one step of the probe of the ports between hosts
version_added: 0.5.0
description:
  - Finds out whether the swarm's ports are open between new hosts and their peers, or whether all members
    can encrypt. It binds no port and writes no file, so it also runs in check mode.
  - Internal to this collection's roles and playbooks.
extends_documentation_fragment:
  - swarm.cluster.connection
  - swarm.cluster.attributes
  - swarm.cluster.attributes.read_only
options:
  step:
    description:
      - V(plan), on the controller, selects the hosts. V(observe) reports a host's addresses, and starts to
        observe probes.
      - V(assign), on the controller, lists each host's probes and firewall rules. V(send) sends the probes.
      - V(collect) ends the observation. V(judge), on the controller, refuses a host with blocked ports.
    type: str
    choices: [plan, observe, assign, send, collect, judge]
    required: true
  job:
    description: The step's input. The action adds the results of earlier steps.
    type: dict
    default: {}
  relayed:
    description: On a manager, the jobs of other nodes by their IDs. Set by the action.
    type: dict
    default: {}
    version_added: 0.14.0
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
- name: Collect the probes that have arrived
  swarm.cluster.swarm_port_probe:
    step: collect
  delegate_to: "{{ item }}"
  loop: "{{ swarm_agent_probe_plan.delegates[inventory_hostname] }}"
"""

RETURN = r"""
error:
  description: Why the host could not take the step. Its ports then count as not tested.
  returned: if the step was not possible
  type: str
"""

import json
from typing import Any

from ansible_collections.swarm.cluster.plugins.module_utils import _client, _encryption
from ansible_collections.swarm.cluster.plugins.module_utils._private_options import PrivateOptionsModule
from ansible_collections.swarm.cluster.plugins.module_utils._shared.port_probe import steps


def query_swarm(module: PrivateOptionsModule) -> dict[str, Any]:
    """Return what only a manager knows."""
    client = _client.Client(_client.Client.of(module).path, timeout=10, patience=0)
    try:
        nodes = client.get("/nodes")
        return {
            "vxlan_port": client.get("/swarm").get("DataPathPort"),
            "nodes": {node["ID"]: node["Status"].get("Addr") or "" for node in nodes},
            "node_states": {
                node["ID"]: [node["Description"].get("Hostname") or node["ID"], node["Status"]["State"]]
                for node in nodes
            },
        }
    except _client.ApiError:
        return {}


def take_own_step(module: PrivateOptionsModule, job: dict[str, Any]) -> dict[str, Any]:
    result = steps.take_step(job)
    if result.get("host", {}).get("node_id"):
        if steps.read_membership().get("role") == "manager":
            result["host"].update(query_swarm(module))
        if job.get("tunnel_port"):
            result["obstacle"] = _encryption.find_obstacle(job["tunnel_port"])
    return result


def relay(module: PrivateOptionsModule, jobs: dict[str, Any]) -> dict[str, Any]:
    """Have the agents of other nodes take their steps. The jobs and the results are by node ID."""
    client = _client.Client(_client.Client.of(module).path, timeout=60, patience=0)
    body = {"Jobs": {node: json.dumps(job) for node, job in jobs.items()}}
    try:
        texts = client.call("POST", "/swarm-agent/port-probes", body=body)["Results"]
        results = {node: dict(json.loads(text)) for node, text in texts.items()}
    except (_client.ApiError, ValueError, TypeError) as error:
        return {node: {"error": f"its agent could not be asked: {error}"} for node in jobs}
    return {node: results.get(node, {"error": "its agent did not respond"}) for node in jobs}


def main() -> None:
    module = PrivateOptionsModule(
        argument_spec={
            **_client.ARGUMENTS,
            "step": {"required": True, "choices": ["plan", "observe", "assign", "send", "collect", "judge"]},
            "job": {"type": "dict", "default": {}},
            "relayed": {"type": "dict", "default": {}},
        },
        supports_check_mode=True,
    )
    job, relayed = module.params["job"], module.params["relayed"]
    result = take_own_step(module, job) if job else {}
    module.exit_json(changed=False, relayed=relay(module, relayed) if relayed else {}, **result)


if __name__ == "__main__":
    main()
