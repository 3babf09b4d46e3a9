#!/usr/bin/python
# SPDX-License-Identifier: Apache-2.0
# ruff: noqa: EXE001 - Ansible requires this shebang, and a file that is not executable
"""Have the leader move the data of nodes away, and remove them."""

from __future__ import annotations

DOCUMENTATION = r"""
module: swarm_departure
short_description: (Internal) Move the data of nodes away, and remove them
version_added: 0.10.0
description:
  - The leader does the work, and continues it if the run is interrupted.
  - Internal to this collection's roles and playbooks.
  - Must run on a manager that stays.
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
      - V(inspect) returns the obstacles. It fails only for those that the rest of the run cannot remove.
      - V(remove) starts the removal, and waits for its end.
      - V(rescue) does the same for the O(absent) nodes that are up, if they have data and all of it can move.
        Otherwise it changes nothing. It is cancelled if it keeps failing.
      - V(prune) removes the O(lost) workers that have been down for O(down_for), and have no data.
      - V(report) returns the losses of the last lost nodes that were removed.
      - V(cancel) keeps the O(absent) nodes in the swarm.
    type: str
    choices: [inspect, remove, rescue, prune, report, cancel]
    required: true
  absent:
    description: The IDs of nodes whose data is moved.
    type: list
    elements: str
    default: []
  lost:
    description: The IDs of nodes that are off, whose data comes from standbys and backups.
    type: list
    elements: str
    default: []
  down_for:
    description: For O(step=prune), a duration such as V(30m).
    type: str
    version_added: 0.11.0
  joining:
    description: For a prediction, the C(Hostname), C(Role) and C(Labels) of each host that would join first.
    type: list
    elements: dict
    default: []
  resolved:
    description: In check mode, the codes of obstacles that earlier tasks would have removed.
    type: list
    elements: str
    default: []
  wait_timeout:
    description: Timeout in seconds.
    type: int
    default: 3600
  resume:
    description: Set by the action plugin, to keep waiting for these nodes.
    type: list
    elements: str
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
- name: Move the data of a node away, and remove it
  swarm.cluster.swarm_departure:
    step: remove
    absent: [k55byvyv9qp3vxxh3m1tlyhdz]
"""

RETURN = r"""
changes:
  description: A line for each transfer of data, with its loss, and for each node.
  returned: when nodes were removed, or would be
  type: list
  elements: str
losses:
  description: A line for each volume of a lost node, with what it has lost. In check mode, only past losses.
  returned: when nodes were removed or would be, or O(step=report)
  type: list
  elements: str
removed:
  description: The IDs of the nodes that were removed, or would be.
  returned: when O(step=remove), O(step=rescue), O(step=prune) or O(step=cancel)
  type: list
  elements: str
kept:
  description: The IDs of the nodes that are due, but stay because of their data or an obstacle.
  returned: when O(step=prune)
  type: list
  elements: str
  version_added: 0.11.0
obstacles:
  description: The C(Node), C(Code) and C(Text) of each reason to refuse the removal.
  returned: when O(step=inspect)
  type: list
  elements: dict
"""

from collections.abc import Collection
from typing import Any

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.swarm.cluster.plugins.module_utils import _client, _former_nodes
from ansible_collections.swarm.cluster.plugins.module_utils._client import ApiError
from ansible_collections.swarm.cluster.plugins.module_utils._private_options import PrivateOptionsModule
from ansible_collections.swarm.cluster.plugins.module_utils._shared import option_values
from ansible_collections.swarm.cluster.plugins.module_utils._shared.client import departures, polling

Json = dict[str, Any]
# No joining host and no deployment removes these obstacles.
FINAL_CODES = ("node-up", "node-down")
TAKE_ALONG = (
    "To install what moves need and take the data along, run the playbook swarm.cluster.site with "
    "--extra-vars cluster_move_data=true, and without --limit."
)
CONTINUES = (
    "The swarm continues the removal when it can. Run the playbook again to wait for it. To cancel it, "
    "remove the hosts' swarm_node_state and run the playbook swarm.cluster.site"
)


class DepartureModule:
    """Runs one step."""

    def __init__(self, module: AnsibleModule) -> None:
        self.module, self.params = module, module.params
        self.client = _client.Client.of(module)
        self.absent: list[str] = self.params["absent"]
        self.lost: list[str] = self.params["lost"]
        self.kept: list[str] = []

    def run(self) -> Json:
        if self.params["resume"]:
            return self.wait(self.params["resume"])
        _client.require_manager(self.client)
        result: Json = getattr(self, self.params["step"])()
        return result

    def plan(self, *, assume: bool) -> Json:
        body = {"Absent": self.absent, "Lost": self.lost, "Assume": self.params["joining"] if assume else []}
        view = departures.plan(self.client, body)
        return {**view, "Obstacles": self.list_obstacles(view)}

    def list_obstacles(self, view: Json) -> list[Json]:
        return departures.list_obstacles(view, None if self.absent else self.lost)

    def inspect(self) -> Json:
        departures.wait_for_known_states(self.client, self.lost, self.params["wait_timeout"])
        obstacles = self.plan(assume=True)["Obstacles"]
        refuse([obstacle for obstacle in obstacles if obstacle["Code"] in FINAL_CODES])
        return {"changed": False, "obstacles": obstacles}

    def remove(self) -> Json:
        view = self.plan(assume=self.module.check_mode)
        refuse([one for one in view["Obstacles"] if one["Code"] not in self.params["resolved"]])
        for obstacle in view["Obstacles"]:
            self.module.warn(f"The removal depends on the changes predicted above: {obstacle['Text']}")
        return self.start(view)

    def rescue(self) -> Json:
        ready = {node["ID"] for node in self.client.get("/nodes") if node["Status"]["State"] == "ready"}
        self.absent = [node for node in self.absent if node in ready]
        view = self.plan(assume=self.module.check_mode) if self.absent else {"Transfers": [], "Obstacles": []}
        # A drain would discard anonymous volumes too.
        if view["Transfers"] and all(one["Code"] == "anonymous-volume" for one in view["Obstacles"]):
            return self.start(view, leaves_data=bool(view["Obstacles"]))
        return {"changed": False, "removed": []}

    def prune(self) -> Json:
        seconds = option_values.nanoseconds(self.params["down_for"], "down_for") / 1e9
        nodes = [node for node in self.client.get("/nodes") if node["ID"] in self.lost]
        self.lost = [node["ID"] for node in nodes if self.is_prunable(node, seconds)]
        result: Json = self.remove() if self.lost else {"changed": False, "removed": []}
        return {**result, "kept": self.kept}

    def is_prunable(self, node: Json, seconds: float) -> bool:
        """Warn about a node that is due but has to stay, and record it in ``kept``."""
        if _former_nodes.is_manager(node) or not _former_nodes.is_down(node):
            return False
        view = departures.plan(self.client, {"Lost": [node["ID"]]})
        own = next(one for one in view["Nodes"] if one["ID"] == node["ID"])
        if own["DownSeconds"] is None or own["DownSeconds"] < seconds:
            return False
        reasons = [f"it may have data in {', '.join(own['Data'])}"] if own["Data"] else []
        reasons += [one["Text"] for one in departures.list_obstacles(view, [node["ID"]])]
        reasons += [one["Text"] for one in view["Transfers"] if one["SourceID"] == node["ID"]]
        if reasons:
            advice = "To remove it, list its host again with swarm_node_state set to lost"
            self.module.warn(f"The unlisted node {own['Hostname']} stays: {reasons[0]}. {advice}")
            self.kept.append(node["ID"])
        return not reasons

    def report(self) -> Json:
        losses = self.client.get(departures.PATH)["Losses"]
        return {"changed": False, "losses": [loss["Text"] for loss in losses if loss["RemovedAt"]]}

    def cancel(self) -> Json:
        leaving = [
            node["ID"] for node in self.client.get(departures.PATH)["Nodes"] if node["ID"] in self.absent
        ]
        if leaving and not self.module.check_mode:
            departures.cancel(self.client, leaving)
        listed = {node["ID"] for node in self.client.get("/nodes")}
        return {"changed": bool(leaving), "removed": [node for node in self.absent if node not in listed]}

    def start(self, view: Json, *, leaves_data: bool = False) -> Json:
        """The action plugin prints the changes, and then waits with ``resume``."""
        if not self.module.check_mode:
            body = {"Absent": self.absent, "Lost": self.lost, "LeaveData": leaves_data}
            view = departures.start(self.client, body)
        for note in view["Notes"]:
            self.module.warn(note)
        ids = [*self.absent, *self.lost]
        changes = [transfer["Text"] for transfer in view["Transfers"]]
        described = {name for transfer in view["Transfers"] for name in transfer["Volumes"]}
        earlier = [one["Text"] for one in view["Losses"] if one["NodeID"] in ids and one["Done"]]
        changes += [text for text in list_losses(view, ids, described) if text not in earlier]
        changes += [f"remove the node {node['Hostname']}" for node in view["Nodes"] if node["ID"] in ids]
        return {"changed": True, "changes": changes, "losses": earlier, "removed": ids}

    def wait(self, ids: list[str]) -> Json:
        for _elapsed in polling.tick(self.params["wait_timeout"]):
            view, nodes, cancelled = departures.fetch_progress(self.client, ids)
            if cancelled:
                raise ApiError(f"another client has cancelled the removal of {', '.join(cancelled)}")
            if not nodes:
                return {"changed": False, "losses": list_losses(view, ids)}
        awaited = describe_progress(view, nodes)
        message = f"timed out waiting until {awaited}. {CONTINUES}"
        obstacles = [obstacle["Text"] for obstacle in self.list_obstacles(view)]
        errors = [one["Error"] for one in view["Transfers"] if one["State"] == "failed"]
        return {"failed": True, "msg": message, "awaited": awaited, "paused_by": obstacles, "errors": errors}


def list_losses(view: Json, ids: list[str], omitted: Collection[str] = ()) -> list[str]:
    """``omitted``: the volumes whose transfer already states their loss."""
    return [one["Text"] for one in view["Losses"] if one["NodeID"] in ids and one["Volume"] not in omitted]


def refuse(obstacles: list[Json]) -> None:
    if not obstacles:
        return
    lines = [obstacle["Text"] for obstacle in obstacles]
    if any(obstacle["Code"] == "node-down" for obstacle in obstacles):
        lines.append("If a host is off for good, set its swarm_node_state to lost.")
    if any(obstacle["Code"] == "no-tool" for obstacle in obstacles):
        lines.append(TAKE_ALONG)
    raise ApiError("\n".join(["no node was removed:", *lines]))


def describe_progress(view: Json, nodes: list[Json]) -> str:
    """Return the end of a sentence that begins with "until"."""
    details = [
        f"{', '.join(transfer['Volumes'])} to {transfer['Target']}"
        + (f" has failed and is retried: {transfer['Error']}" if transfer["Error"] else "")
        for transfer in view["Transfers"]
        if transfer["State"] != "due"
    ]
    details += [f"{node['Hostname']}: {node['Waiting']}" for node in nodes if node["Waiting"]]
    text = f"the removal of {', '.join(node['Hostname'] for node in nodes)} ends"
    return f"{text} ({'; '.join(details)})" if details else text


def main() -> None:
    names = {"type": "list", "elements": "str", "default": []}
    spec = dict(
        _client.ARGUMENTS,
        step={
            "type": "str",
            "choices": ["inspect", "remove", "rescue", "prune", "report", "cancel"],
            "required": True,
        },
        absent=names,
        lost=names,
        down_for={"type": "str"},
        joining={"type": "list", "elements": "dict", "default": []},
        resolved=names,
        wait_timeout={"type": "int", "default": 3600},
        resume={"type": "list", "elements": "str"},
    )
    module = PrivateOptionsModule(
        argument_spec=spec, supports_check_mode=True, required_if=[("step", "prune", ["down_for"])]
    )
    try:
        result = DepartureModule(module).run()
    except (ApiError, option_values.Invalid) as error:
        module.fail_json(msg=f"{error}. {CONTINUES}" if module.params["resume"] else str(error))
    else:
        (module.fail_json if result.pop("failed", False) else module.exit_json)(**result)


if __name__ == "__main__":
    main()
