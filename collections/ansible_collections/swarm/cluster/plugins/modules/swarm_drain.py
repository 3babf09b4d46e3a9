#!/usr/bin/python
# SPDX-License-Identifier: Apache-2.0
# ruff: noqa: EXE001 - Ansible requires this shebang, and a file that is not executable
"""Refuse a drain that would leave replicas down, or move their data first."""

from __future__ import annotations

DOCUMENTATION = r"""
module: swarm_drain
short_description: (Internal) Check a drain, move the data, and wait for the services
version_added: 0.14.0
description:
  - The swarm decides which replicas would stay down, and where their data goes. This module drains no node.
  - Internal to this collection's roles and playbooks.
  - Must run on a manager.
extends_documentation_fragment:
  - swarm.cluster.connection
  - swarm.cluster.attributes
attributes:
  check_mode:
    support: full
  diff_mode:
    support: none
  idempotent:
    support: full
options:
  step:
    description:
      - V(plan) fails if a replica would stay down, and changes nothing.
      - V(complete) does the same, moves the data if O(move_data) is set, and waits until the services run.
    type: str
    choices: [plan, complete]
    required: true
  nodes:
    description: The IDs of the nodes that are drained together.
    type: list
    elements: str
    required: true
  move_data:
    description: Take the data along.
    type: bool
    default: false
  accept_outage:
    description: Do not fail for the replicas that stay down.
    type: bool
    default: false
  equip:
    description:
      - The IDs of the nodes that may get the tools for moves. If omitted, all.
      - V(complete) waits until these nodes report the tools that it needs.
    type: list
    elements: str
  expected:
    description: The RV(expected) of the plan before the drain.
    type: dict
    default: {}
  wait_timeout:
    description: Timeout in seconds for each move. Other waits last at most ten minutes.
    type: int
    default: 3600
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
- name: Fail if a replica would stay down
  swarm.cluster.swarm_drain:
    step: plan
    nodes: [k55byvyv9qp3vxxh3m1tlyhdz]
"""

RETURN = r"""
changes:
  description: A line for each move that is planned, or was made.
  returned: success
  type: list
  elements: str
unequipped:
  description: The IDs of the nodes that need the tools for these moves.
  returned: when O(step=plan)
  type: list
  elements: str
addresses:
  description: The addresses that those nodes must admit.
  returned: when O(step=plan)
  type: list
  elements: str
expected:
  description: For each service concerned, how many tasks run after the drain.
  returned: success
  type: dict
down:
  description: The C(Service), C(Slot), C(Code) and C(Text) of each replica that would stay down.
  returned: when the drain is refused
  type: list
  elements: dict
remedies:
  description: The options that the message offers, each with its C(Action).
  returned: when the drain is refused
  type: list
  elements: dict
"""

from collections.abc import Callable

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.swarm.cluster.plugins.module_utils import _client, _maintenance, _volumes
from ansible_collections.swarm.cluster.plugins.module_utils._client import ApiError
from ansible_collections.swarm.cluster.plugins.module_utils._private_options import PrivateOptionsModule
from ansible_collections.swarm.cluster.plugins.module_utils._shared.client import polling, volumes
from ansible_collections.swarm.cluster.plugins.module_utils._volumes import Json

PATIENCE_S = 600
PLAN_POLL_S = 2.0  # a plan reads all tasks
REPEAT = "Run the playbook again to continue. Data that has moved stays on its new node"


class DrainRefused(ApiError):
    def __init__(self, plan: Json) -> None:
        super().__init__(plan["Refusal"])
        self.details = {"down": plan["Down"], "remedies": plan["Remedies"]}


class DrainModule:
    """Runs one step. Each round asks for a new plan, so a repeated run continues an interrupted one."""

    def __init__(self, module: AnsibleModule) -> None:
        self.module, self.params = module, module.params
        self.volumes = _volumes.VolumeClient(module)
        self.client = self.volumes.client
        self.patience_s = min(PATIENCE_S, self.params["wait_timeout"])
        self.result: Json = {"changed": False, "changes": [], "expected": dict(self.params["expected"])}

    def plan(self) -> None:
        try:
            plan = self.await_plan(self.patience_s, lambda _plan: "")
        except ApiError as error:
            if self.params["accept_outage"] and not self.params["move_data"]:
                self.module.warn(f"Could not list the replicas that stay down: {error}")
                return
            if error.cause != "unknown_route":
                raise
            raise ApiError(
                "this manager cannot predict an outage: run the playbook swarm.cluster.upgrade. To skip the "
                "check, run the playbook swarm.cluster.drain with only --extra-vars "
                "cluster_accept_outage=true"
            ) from error
        for text in plan["Warnings"]:
            self.module.warn(text)
        for replica in plan["Down"]:
            if replica["Code"] != "data":  # the other warnings name that data
                self.module.warn(replica["Text"])
        moves = self.list_moves(plan)
        self.result.update(
            changes=[one["Text"] for one in moves],
            unequipped=plan["Unequipped"] if moves else [],
            addresses=plan["Addresses"],
        )

    def complete(self) -> None:
        if self.module.check_mode:
            moves = self.list_moves(self.await_plan(self.patience_s, lambda _plan: ""))
            self.result.update(changed=bool(moves), changes=[one["Text"] for one in moves])
            return
        self.await_plan(self.patience_s, self.find_unequipped)
        while moves := self.list_moves(self.await_plan(self.params["wait_timeout"], self.find_other_work)):
            self.move(moves[0])
        self.wait_for_services()

    def list_moves(self, plan: Json) -> list[Json]:
        return list(plan["Transfers"]) if self.params["move_data"] else []

    def find_unequipped(self, plan: Json) -> str:
        if not (self.params["move_data"] and plan["Unequipped"]):
            return ""
        return f"node {plan['Unequipped'][0]} does not report the tools for moves (see swarmctl doctor)"

    def find_other_work(self, plan: Json) -> str:
        """Return what has to end before the next move, such as a backup or an interrupted run's move."""
        running = (
            f"the {one['Text']}, continues" for one in self.list_moves(plan) if one["State"] == "running"
        )
        return str(next(running, plan["Waiting"]))

    def await_plan(self, timeout_s: int, find_cause: Callable[[Json], str]) -> Json:
        """Return the plan once there is no cause to wait. A refusal counts only in a settled swarm."""
        query: Json = {"nodes": ",".join(self.params["nodes"]), "move": self.params["move_data"]}
        if self.params["equip"] is not None:
            query["equip"] = ",".join(self.params["equip"]) or "-"  # an empty parameter would be omitted
        for _elapsed in polling.tick(timeout_s, PLAN_POLL_S):
            plan: Json = self.client.get(_maintenance.DRAIN_PLAN, query)
            is_refused = plan["Refusal"] and not self.params["accept_outage"]
            if is_refused and not plan["Waiting"]:
                raise DrainRefused(plan)
            if not (cause := plan["Waiting"] if is_refused else find_cause(plan)):
                counts = self.result["expected"]
                counts.update({name: max(n, counts.get(name, 0)) for name, n in plan["Expected"].items()})
                return plan
        raise ApiError(f"timed out, because {cause}. {REPEAT}")

    def move(self, transfer: Json) -> None:
        body = {"Node": transfer["TargetID"], "From": transfer["SourceID"]}
        if transfer["Text"] in self.result["changes"]:
            raise ApiError(f"{', '.join(transfer['Volumes'])} is back on {transfer['Source']}. {REPEAT}")
        for name in transfer["Volumes"]:
            try:
                started = self.volumes.start(name, "move", body)
                self.result["changed"] |= started["Changed"]
                if started["Changed"]:
                    self.volumes.finish(name, "move", started)
            except ApiError as error:
                if error.cause == "backup_running":  # it has begun since the plan
                    return
                raise ApiError(f"the move of {name} to {transfer['Target']}: {error}. {REPEAT}") from error
        self.result["changes"].append(transfer["Text"])

    def wait_for_services(self) -> None:
        expected = self.result["expected"]
        for _elapsed in polling.tick(self.patience_s):
            names = [
                name for one in self.client.get("/services") if (name := one["Spec"]["Name"]) in expected
            ]
            listed = self.client.get("/swarm-agent/progress", {"services": ",".join(names)}) if names else []
            late = [one for one in listed if is_late(one, expected[one["Name"]])]
            if not late:
                return
        verb = "move" if self.params["move_data"] else "drain"
        causes = "; ".join(self.volumes.describe_absence(one, verb) for one in late)
        raise ApiError(f"{causes}. See swarmctl why {late[0]['Name']}. {REPEAT}")


def is_late(progress: Json, expected: int) -> bool:
    return progress["Running"] + progress.get("Outdated", 0) < expected and not volumes.is_running(progress)


def main() -> None:
    spec = dict(
        _client.ARGUMENTS,
        step={"type": "str", "choices": ["plan", "complete"], "required": True},
        nodes={"type": "list", "elements": "str", "required": True},
        move_data={"type": "bool", "default": False},
        accept_outage={"type": "bool", "default": False},
        equip={"type": "list", "elements": "str"},
        expected={"type": "dict", "default": {}},
        wait_timeout={"type": "int", "default": 3600},
    )
    module = PrivateOptionsModule(argument_spec=spec, supports_check_mode=True)
    result: Json = {}
    try:
        drain = DrainModule(module)
        result = drain.result
        getattr(drain, module.params["step"])()
    except ApiError as error:
        start = "nothing was changed" if module.params["step"] == "plan" else "the drain is incomplete"
        module.fail_json(msg=f"{start}: {error}", **result, **getattr(error, "details", {}))
    else:
        module.exit_json(**result)


if __name__ == "__main__":
    main()
