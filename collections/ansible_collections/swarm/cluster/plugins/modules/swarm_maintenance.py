#!/usr/bin/python
# SPDX-License-Identifier: Apache-2.0
# ruff: noqa: EXE001 - Ansible requires this shebang, and a file that is not executable
"""Protect a node's data during a drain, and return the node to service."""

from __future__ import annotations

DOCUMENTATION = r"""
module: swarm_maintenance
short_description: (Internal) Prepare a node for a drain, or return it to service
version_added: 0.1.0
description:
  - Internal to this collection's roles and playbooks.
  - Must run on a manager.
extends_documentation_fragment:
  - swarm.cluster.connection
  - swarm.cluster.attributes
attributes:
  check_mode:
    support: partial
    details:
      - Does not predict rebalancing.
  diff_mode:
    support: none
  idempotent:
    support: full
options:
  node:
    description: ID of the node. Not used by V(check_proxies), V(replace), V(silence) and V(unsilence).
    type: str
  nodes:
    description:
      - With V(check_proxies) and V(silence), the IDs of the nodes. None silences the whole swarm.
      - With V(check_movable) and V(check_moved), the IDs of all nodes that are being removed.
      - With V(replace), the IDs or names of nodes to ignore.
    type: list
    elements: str
    default: []
    version_added: 0.5.0
  hosts:
    description: With V(replace), the C(node_id), C(hostname) and C(addresses) of each host.
    type: list
    elements: dict
    default: []
    version_added: 0.9.0
  reachable:
    description: With V(check_movable), the host still has this node's data even if the node is down.
    type: bool
    default: false
    version_added: 0.10.0
  reason:
    description: With V(silence) and V(unsilence), the name of the silence.
    type: str
    version_added: 0.5.0
  step:
    description:
      - V(report) warns about the data that services have on the node.
      - V(switch) moves the node's standby groups to their standbys, and waits until each group has a
        current standby. It activates a standby that an interrupted run has left drained.
      - V(prepare_restart) does the same, unless a restart of the node's agent gets the long lease.
      - V(start) records the node's availability, and makes tasks with a volume there wait for the node.
      - V(finish) restores the availability, waits for O(replicas) and rebalances stateless services.
      - V(rebalance) spreads the stateless services that have too many tasks on the node.
      - V(check_movable) fails if the node has data that tasks wait for and a drain would not move,
        or the only copy of a global service's volume.
        On a lost host, a volume that is not managed causes only a warning.
      - V(check_moved) fails if the node still has such a volume, or one that a drain moves.
      - V(check_proxies) fails if services have routes, and O(nodes) are the last proxy hosts that are up.
      - V(replace) removes the former nodes of rebuilt O(hosts), and warns about managers that are down.
      - V(silence) postpones notifications for O(wait_timeout) and five minutes. It never reports a change.
      - V(unsilence) ends the silences with O(reason) a minute from now, when their findings have cleared.
    type: str
    choices:
      [report, switch, prepare_restart, start, finish, rebalance, check_movable, check_moved, check_proxies,
       replace, silence, unsilence]
    required: true
  availability:
    description: With V(finish), the availability to set instead of the recorded one.
    type: str
    choices: [active, pause, drain]
  replicas:
    description: With V(finish), the RV(replicas) that V(start) returned.
    type: dict
    default: {}
  wait_timeout:
    description: Timeout in seconds.
    type: int
    default: 600
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
- name: Report the data on a node
  swarm.cluster.swarm_maintenance:
    node: k55byvyv9qp3vxxh3m1tlyhdz
    step: report
"""

RETURN = r"""
replicas:
  description: Running tasks by service ID, for the services with a volume on the node.
  returned: when O(step=start)
  type: dict
switched:
  description: The volumes that have moved to a standby.
  returned: when data was to be switched
  type: list
  elements: str
  version_added: 0.10.0
former:
  description: The IDs of the hosts' former nodes, whether they were removed or not.
  returned: when O(step=replace)
  type: list
  elements: str
silences:
  description: The silences in force; none if the swarm sends no notifications.
  returned: when O(step=silence) or O(step=unsilence)
  type: list
  elements: dict
"""

import time
from collections.abc import Callable

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.swarm.cluster.plugins.module_utils import (
    _client,
    _former_nodes,
    _leases,
    _maintenance,
    _outcome,
    _switchover,
)
from ansible_collections.swarm.cluster.plugins.module_utils._client import ApiError
from ansible_collections.swarm.cluster.plugins.module_utils._maintenance import (
    AVAILABILITY_LABEL,
    MAINTENANCE_LABEL,
    Json,
)
from ansible_collections.swarm.cluster.plugins.module_utils._private_options import PrivateOptionsModule

NODE_STEPS = (
    "report",
    "switch",
    "prepare_restart",
    "start",
    "finish",
    "rebalance",
    "check_movable",
    "check_moved",
)
SILENCE_STEPS = ("silence", "unsilence")
SILENCE_MARGIN_S = 300
SILENCE_TAIL_S = 60


class MaintenanceModule:
    """Runs one step for one node."""

    def __init__(self, module: AnsibleModule) -> None:
        self.module = module
        self.client = _client.Client.of(module)
        _client.require_manager(self.client)
        self.node_id = module.params["node"]
        self.path = f"/nodes/{self.node_id}"
        self.node = self.client.get(self.path)
        self.hostname = self.node["Description"]["Hostname"]
        self.deadline = time.monotonic() + module.params["wait_timeout"]
        self.replicas = dict(module.params["replicas"])
        self.result: Json = {"changed": False}

    def run(self) -> Json:
        getattr(self, self.module.params["step"])()
        return self.result

    def report(self) -> None:
        """A failure must not prevent a drain or a reset."""
        try:
            warnings = self.fetch_data()["DrainWarnings"]
        except ApiError as error:
            warnings = [f"Could not list the data that stays on {self.hostname}: {error}"]
        for text in warnings:
            self.module.warn(text)

    def check_movable(self) -> None:
        found = self.fetch_data(reachable=self.module.params["reachable"])
        self.refuse_removal(found["Refusal"])
        for text in found["RemovalWarnings"]:
            self.module.warn(text)

    def check_moved(self) -> None:
        if not self.module.check_mode:
            self.refuse_removal(self.fetch_data(drained=True)["Refusal"])

    def fetch_data(self, **flags: bool) -> Json:
        query = {"leaving": ",".join(self.module.params["nodes"]), **flags}
        return ask(self.client, f"/swarm-agent/nodes/{self.node_id}/data", query)

    def refuse_removal(self, refusal: str) -> None:
        if not refusal:
            return
        lines = [] if _former_nodes.is_down(self.node) else self.list_obstacles()
        demotion = f"docker node demote {self.node_id} && " * (self.node["Spec"]["Role"] == "manager")
        lines.append(f"To give up the data instead, run: {demotion}docker node rm --force {self.node_id}")
        raise ApiError("\n".join([f"{self.hostname} was not removed: {refusal}", *lines]))

    def list_obstacles(self) -> list[str]:
        """Return why the leader cannot move the data of the leaving nodes, or else how to move it."""
        leaving = {self.node_id, *self.module.params["nodes"]}
        known = [node["ID"] for node in self.client.get("/nodes") if node["ID"] in leaving]
        try:
            plan = self.client.call("POST", "/swarm-agent/departures", {"plan": "1"}, {"Absent": known})
        except ApiError as error:
            return [f"The data cannot move: {error}"]
        texts = [one["Text"] for one in plan["Obstacles"]]
        if any(one["Code"] == "no-tool" for one in plan["Obstacles"]):
            texts.append(
                "To take the data along, first run the playbook swarm.cluster.drain with --extra-vars "
                "cluster_move_data=true, while the inventory lists the host."
            )
        return texts or [f"To keep the data, run: swarmctl node remove {self.node_id}"]

    def select_stateful(self, services: list[Json]) -> list[Json]:
        """Return the services to wait for after the maintenance, from fields that agents of 0.13 have too."""
        names: set[str] = set()
        for volume in self.client.get("/swarm-agent/volumes"):
            own = (one for one in volume["Claims"] if one["NodeID"] == self.node_id and not one["Deleted"])
            names.update(claim["Service"] for claim in own if claim["Awaited"])
            for copy in volume["Copies"]:
                if (copy["NodeID"], copy["State"]) == (self.node_id, "current"):
                    names.update(copy["Services"])
        return [service for service in services if service["Spec"]["Name"] in names]

    def switch(self) -> None:
        moved = _switchover.StandbySwitcher(self.module, self.node, self.activate).run()
        self.result.update(changed=self.result["changed"] or bool(moved), switched=moved)

    def prepare_restart(self) -> None:
        if not _leases.has_long_lease(self.client, self.node):
            self.switch()

    def activate(self, node_id: str) -> None:
        """The labels stay, so that the node's own turn still completes its maintenance."""
        self.update(f"/nodes/{node_id}", lambda now: {**now, "Availability": "active"})

    def start(self) -> None:
        spec = self.node["Spec"]
        labels = spec.get("Labels") or {}
        before = (
            labels.get(AVAILABILITY_LABEL, "drain")
            if spec["Availability"] == "drain"
            else spec["Availability"]
        )
        on_node = self.list_services_on_node()
        services = self.select_stateful(on_node)
        self.result["replicas"] = {service["ID"]: self.count_running(service) for service in services}
        added = {AVAILABILITY_LABEL: before}
        if before != "drain":  # otherwise the tasks would wait for ever
            added[MAINTENANCE_LABEL] = "true"
        self.update(self.path, lambda now: {**now, "Labels": {**(now.get("Labels") or {}), **added}})

    def finish(self) -> None:
        spec = self.node["Spec"]
        recorded = (spec.get("Labels") or {}).get(AVAILABILITY_LABEL, spec["Availability"])
        availability = self.module.params["availability"] or recorded
        if spec["Availability"] == "drain" and MAINTENANCE_LABEL in (spec.get("Labels") or {}):
            self.replicas = {**self.recover_replicas(), **self.replicas}
        # A paused node is active for a moment, to take back the tasks that wait for it.
        if availability == "active" or (availability == "pause" and self.replicas):
            if not self.wait(lambda: self.client.get(self.path)["Status"]["State"] == "ready"):
                raise ApiError(f"timed out waiting for {self.hostname} to be ready; see docker node ls")
            self.update(self.path, lambda now: {**now, "Availability": "active"})
            self.wait(lambda: not self.list_degraded())
        own = {AVAILABILITY_LABEL} if availability == "drain" else {AVAILABILITY_LABEL, MAINTENANCE_LABEL}

        def restore(now: Json) -> Json:
            labels = {key: value for key, value in (now.get("Labels") or {}).items() if key not in own}
            return {**now, "Availability": availability, "Labels": labels}

        if availability != "drain" and not self.module.check_mode and (degraded := self.list_degraded()):
            raise ApiError(
                f"{self.hostname} is active, but tasks of {', '.join(degraded)} did not start in time; see "
                "docker service ps. Rerun the playbook, or run the playbook swarm.cluster.drain with "
                "cluster_availability=active"
            )
        for service in self.client.get("/services"):
            if (service["Spec"].get("Labels") or {}).get(_maintenance.PIN_LABEL) == self.node_id:
                self.update(f"/services/{service['ID']}", _maintenance.remove_pin)
        self.update(self.path, restore)
        if availability == "active" and spec["Availability"] == "drain":
            self.rebalance("To")

    def rebalance(self, direction: str = "From") -> None:
        """A failure is only a warning, because the tasks keep running where they are."""
        try:
            if not self.module.check_mode:
                self.move_tasks(direction)
        except ApiError as error:
            where = "onto" if direction == "To" else "away from"
            self.module.warn(f"Could not rebalance {where} {self.hostname}: {error}. Run swarmctl rebalance.")

    def move_tasks(self, direction: str) -> None:
        """Apply the leader's moves to or from the node. It leaves tasks with data where they are."""
        settled = (one["Spec"] for one in self.client.get("/services") if not _maintenance.is_updating(one))
        names = [spec["Name"] for spec in settled if _maintenance.count_replicas(spec) > 1]
        if not names:  # an empty list would select all services
            return
        moves = self.client.call("POST", "/swarm-agent/rebalance", body={"Services": names})["Moves"]
        names = sorted({move["Service"] for move in moves if move[direction] == self.hostname})
        if not names:
            return
        self.client.call("POST", "/swarm-agent/rebalance", body={"Services": names, "Apply": True})
        self.result["changed"] = True
        query = {"services": ",".join(names)}
        if not self.wait(
            lambda: not any(s["Rebalancing"] for s in self.client.get("/swarm-agent/progress", query))
        ):
            raise ApiError("timed out")

    def list_services_on_node(self) -> list[Json]:
        tasks = self.client.get("/tasks", {"filters": {"node": {self.node_id: True}}})
        ids = {task["ServiceID"] for task in tasks if task["DesiredState"] in ("ready", "running")}
        return [
            s
            for s in self.client.get("/services")
            if s["ID"] in ids and _maintenance.count_replicas(s["Spec"])
        ]

    def recover_replicas(self) -> dict[str, int]:
        """What ``start`` returned in an interrupted run, from the slots that wait for this node."""
        tasks = self.client.get("/tasks")
        slots = {(t["ServiceID"], t.get("Slot")) for t in tasks if t.get("NodeID") == self.node_id}
        pending = [t for t in tasks if not t.get("NodeID") and t["DesiredState"] in ("ready", "running")]
        waiting = [t["ServiceID"] for t in pending if (t["ServiceID"], t.get("Slot")) in slots]
        return {
            service["ID"]: self.count_running(service) + waiting.count(service["ID"])
            for service in self.select_stateful(self.client.get("/services"))
            if service["ID"] in waiting
        }

    def count_running(self, service: Json) -> int:
        tasks = self.client.get("/tasks", {"filters": {"service": {service["ID"]: True}}})
        return sum(task["DesiredState"] == task["Status"]["State"] == "running" for task in tasks)

    def list_degraded(self) -> list[str]:
        """The services that run fewer tasks than before the drain."""
        before = self.replicas
        return [
            service["Spec"]["Name"]
            for service in self.client.get("/services")
            if service["ID"] in before
            and self.count_running(service)
            < min(before[service["ID"]], _maintenance.count_replicas(service["Spec"]))
        ]

    def update(self, path: str, edit: Callable[[Json], Json]) -> None:
        def attempt() -> None:
            current = self.client.get(path)
            spec = edit(current["Spec"])
            if spec != current["Spec"]:
                self.result["changed"] = True
                self.client.change("POST", f"{path}/update", {"version": current["Version"]["Index"]}, spec)

        _client.undisturbed(attempt)

    def wait(self, condition: Callable[[], bool]) -> bool:
        while not self.module.check_mode and not condition():
            if time.monotonic() > self.deadline:
                return False
            time.sleep(0.5)
        return True


def set_silence(module: AnsibleModule) -> list[Json]:
    client, params = _client.Client.of(module), module.params
    client.patience = 5  # the work that follows may be what restores a leader
    _client.require_manager(client)
    found = client.get("/swarm-agent/notifications")
    silences: list[Json] = found["Silences"]
    if params["step"] == "silence":
        known = {node["ID"] for node in client.get("/nodes")}
        nodes = [node for node in params["nodes"] if node in known]
        needed, seconds = bool(nodes or not params["nodes"]), params["wait_timeout"] + SILENCE_MARGIN_S
    else:
        own = [silence["Node"] for silence in silences if silence["Reason"] == params["reason"]]
        needed, seconds, nodes = bool(own), SILENCE_TAIL_S, [node for node in own if node]
    if needed and found["Receivers"] and not module.check_mode:
        body = {"For": seconds * 10**9, "Nodes": nodes, "Reason": params["reason"]}
        silences = client.call("POST", "/swarm-agent/notifications/silences", body=body)
    return silences


def ask(client: _client.Client, path: str, query: Json) -> Json:
    """Return a manager's judgement, which agents of 0.13 cannot give."""
    try:
        return dict(client.get(path, query))
    except ApiError as error:
        if error.cause != "unknown_route":
            raise
        raise ApiError("this needs swarm-agent 0.14: run the playbook swarm.cluster.upgrade") from error


def check_proxies(module: AnsibleModule) -> Json:
    """Ask only if every working proxy host leaves. A lost host is removed before agents of 0.13 restart."""
    client, leaving = _client.Client.of(module), module.params["nodes"]
    proxies = {node["ID"] for node in _maintenance.list_proxies(client.get("/nodes"))}
    if not (proxies and proxies.issubset(leaving)):
        return {"changed": False}
    if refusal := ask(client, "/swarm-agent/proxy-loss", {"leaving": ",".join(leaving)})["Refusal"]:
        raise ApiError(
            f"{refusal}, so it was not removed. Put a host into the proxies' group (swarm_proxies by "
            "default) and run the playbook swarm.cluster.site, or confirm the removal with --extra-vars "
            "cluster_remove_last_proxy=true"
        )
    return {"changed": False}


def run(module: AnsibleModule) -> Json:
    if module.params["step"] == "check_proxies":
        return check_proxies(module)
    if module.params["step"] == "replace":
        return _former_nodes.FormerNodeRemover(module, module.params["nodes"]).run()
    if module.params["step"] in SILENCE_STEPS:
        return {"changed": False, "silences": set_silence(module)}
    return MaintenanceModule(module).run()


def main() -> None:
    spec = dict(
        _client.ARGUMENTS,
        node={"type": "str"},
        nodes={"type": "list", "elements": "str", "default": []},
        hosts={"type": "list", "elements": "dict", "default": []},
        reachable={"type": "bool", "default": False},
        reason={"type": "str"},
        step={
            "type": "str",
            "choices": [*NODE_STEPS, "check_proxies", "replace", *SILENCE_STEPS],
            "required": True,
        },
        availability={"type": "str", "choices": ["active", "pause", "drain"]},
        replicas={"type": "dict", "default": {}},
        wait_timeout={"type": "int", "default": 600},
    )
    required_if = [("step", step, ["node"]) for step in NODE_STEPS]
    required_if += [("step", step, ["reason"]) for step in SILENCE_STEPS]
    module = PrivateOptionsModule(argument_spec=spec, required_if=required_if, supports_check_mode=True)
    _outcome.finish(module, "swarm_maintenance", lambda: run(module))


if __name__ == "__main__":
    main()
