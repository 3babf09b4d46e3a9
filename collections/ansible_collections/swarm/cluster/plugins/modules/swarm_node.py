#!/usr/bin/python
# SPDX-License-Identifier: Apache-2.0
"""Declare a node's role, availability and labels."""

from __future__ import annotations

DOCUMENTATION = r"""
module: swarm_node
short_description: Manage a node's role, availability and labels
version_added: 0.1.0
description:
  - Changes a node's availability and labels, promotes, demotes or removes it, and waits until this has taken effect.
  - Options that are omitted are left unchanged.
  - Must run on a manager.
extends_documentation_fragment:
  - swarm.cluster.connection
  - swarm.cluster.attributes
attributes:
  check_mode:
    support: full
  diff_mode:
    support: full
  idempotent:
    support: full
options:
  node:
    description:
      - Id or host name of the node. If omitted, the node that the task runs on.
    type: str
  state:
    description:
      - V(absent) removes a node from the swarm. It must be down, unless O(force=true).
    type: str
    choices: [present, absent]
    default: present
  role:
    description:
      - V(manager) promotes, V(worker) demotes.
    type: str
    choices: [manager, worker]
  availability:
    description:
      - V(active) accepts new tasks, V(pause) accepts none, and V(drain) also moves existing tasks to other nodes.
    type: str
    choices: [active, pause, drain]
  accept_outage:
    description:
      - Do not warn of the replicas that a drain leaves down, such as those that wait for their data.
      - The playbook C(swarm.cluster.drain) can take that data along.
    type: bool
    default: false
    version_added: 0.14.0
  labels:
    description:
      - Labels of the node.
    type: dict
  labels_mode:
    description:
      - V(merge) keeps labels that are not in O(labels), V(replace) removes them, except the records of a maintenance or a migration.
    type: str
    choices: [merge, replace]
    default: merge
  keep_labels:
    description:
      - Label keys that O(labels_mode=replace) does not remove.
    type: list
    elements: str
    default: []
  force:
    description:
      - Remove the node even if it is not down.
      - With O(state=present), let a drain or a change of labels interrupt a running migration or upgrade of data.
    type: bool
    default: false
  wait:
    description:
      - Wait until a new role has taken effect and a drained node has no tasks left.
      - The module fails if another client changes the role or availability meanwhile.
      - While a node is drained, Ansible shows every few seconds how many are left.
    type: bool
    default: true
  wait_timeout:
    description:
      - Timeout in seconds.
    type: int
    default: 120
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
- name: Label and activate a node
  swarm.cluster.swarm_node:
    node: node-3
    availability: active
    labels:
      disk: ssd

- name: Drain a node
  swarm.cluster.swarm_node:
    node: node-3
    availability: drain
"""

RETURN = r"""
node:
  description: The node as the API returns it, after the change; empty when it is absent.
  returned: success
  type: dict
changes:
  description: The changes, or the predicted changes in check mode.
  returned: success
  type: list
  elements: str
  sample: ["Availability", "Labels.disk"]
awaited:
  description: The condition that was still pending at the timeout.
  returned: on timeout
  type: str
  sample: its last 3 tasks have stopped
"""

import time

from ansible_collections.swarm.cluster.plugins.module_utils import _client, _maintenance, _outcome
from ansible_collections.swarm.cluster.plugins.module_utils._private_options import PrivateOptionsModule
from ansible_collections.swarm.cluster.plugins.module_utils._shared import assignments
from ansible_collections.swarm.cluster.plugins.module_utils._shared.option_values import Invalid, text_map

LIVE = ("running", "starting", "preparing", "ready")


class NodeModule:
    """Applies the module's options to the node's record."""

    def __init__(self, module):
        self.module = module
        self.params = module.params
        self.client = _client.Client.of(module)

    def run(self):
        labels = text_map(self.params["labels"], "labels") if self.params["labels"] is not None else None
        info = _client.require_manager(self.client)
        who = self.params["node"] or info["Swarm"]["NodeID"]
        if self.params["state"] == "absent":
            return _client.undisturbed(lambda: self.absent(who))
        return _client.undisturbed(lambda: self.present(who, labels))

    def find(self, who):
        """A node by id or host name. If several nodes have this name, it is the one that is not down."""
        nodes = self.client.get("/nodes")
        found = [n for n in nodes if n["ID"] == who] or [n for n in nodes if n["Description"]["Hostname"] == who]
        if len(found) > 1:
            found = [n for n in found if n["Status"]["State"] != "down"] or found
        if len(found) > 1:
            raise Invalid("node", "%d nodes are called %s: name one by its id (%s)" % (len(found), who, ", ".join(n["ID"] for n in found)))
        return found[0] if found else None

    def absent(self, who):
        node = self.find(who)
        result = {"changed": node is not None, "changes": [], "node": {}}
        if node is not None:
            result["diff"] = {"before": {"node": node["Description"]["Hostname"]}, "after": {}}
            self.client.change("DELETE", "/nodes/" + node["ID"], {"force": "1"} if self.params["force"] else None)
        return result

    def wanted(self, spec, labels):
        found = [
            assignments.FieldAssignment((key,), self.params[option])
            for option, key in (("role", "Role"), ("availability", "Availability"))
            if self.params[option] is not None
        ]
        if labels is not None:
            kept = {*labels, *self.params["keep_labels"], _maintenance.AVAILABILITY_LABEL, "swarm-agent.docker-node-id"}
            gone = set(spec.get("Labels") or ()) - kept if self.params["labels_mode"] == "replace" else ()
            # A label may have an empty value, which is not the same as no label.
            found += [assignments.FieldAssignment(("Labels", key), value, lambda v: v) for key, value in sorted(labels.items())]
            found += [assignments.FieldAssignment(("Labels", key), None, lambda v: v) for key in sorted(gone)]
        return found

    def present(self, who, labels):
        node = self.find(who)
        if node is None:
            raise Invalid("node", "the swarm has no node %s" % who)
        before = node["Spec"]
        changed = assignments.difference(before, self.wanted(before, labels))
        after = assignments.apply(before, changed)
        result = {
            "changed": bool(changed),
            "changes": [".".join(a.path) for a in changed],
            "diff": assignments.diff(before, after, changed),
            "node": dict(node, Spec=after),
        }
        if changed:
            query = {"version": node["Version"]["Index"], **({"force": "1"} if self.params["force"] else {})}
            is_drain = after["Availability"] == "drain" != before["Availability"]
            outage = self.describe_outage(node) if is_drain and not self.params["accept_outage"] else ""
            self.client.change("POST", "/nodes/%s/update" % node["ID"], query, after)
            if outage:
                self.module.warn(outage)
        if self.params["wait"] and not self.module.check_mode:
            result["node"], awaited = self.settle(node["ID"], changed, result)
            if awaited:
                said = "swarm_node: node %s: timed out (wait_timeout) waiting until %s" % (node["Description"]["Hostname"], awaited)
                self.module.fail_json(**dict(result, msg=said, awaited=awaited))
        return result

    def describe_outage(self, node):
        """The warning about replicas that a drain leaves down, or "". An error does not prevent the drain."""
        host = node["Description"]["Hostname"]
        try:
            plan = self.client.get(_maintenance.DRAIN_PLAN, {"nodes": node["ID"]})
        except _client.ApiError as error:
            return "Could not check whether the drain of %s leaves replicas down: %s" % (host, error)
        if not plan["Down"]:
            return ""
        text = "The drain of %s leaves replicas down: %s." % (host, "; ".join(one["Text"] for one in plan["Down"]))
        if any(one["Action"] == "move_data" for one in plan["Remedies"]):
            text += " To take the data along, run the playbook swarm.cluster.drain with --extra-vars cluster_move_data=true."
        return text

    def settle(self, node_id, changed, result):
        """The node, and what is still awaited when the time has run out; None if nothing is."""
        deadline = time.monotonic() + self.params["wait_timeout"]
        keys = {a.path[0] for a in changed}
        while True:
            node = self.client.get("/nodes/" + node_id)
            self.fail_if_superseded(node, result)
            awaited = self.role_pending(node, keys) or self.drain_pending(node)
            if awaited is None or time.monotonic() > deadline:
                return node, awaited
            time.sleep(0.3)

    def fail_if_superseded(self, node, result):
        for option in ("role", "availability"):
            wanted, found = self.params[option], node["Spec"][option.title()]
            if wanted not in (None, found):
                cause = "the %s %s was superseded: another client has set it to %s" % (option, wanted, found)
                self.module.fail_json(**dict(result, node=node, msg="swarm_node: node %s: %s" % (node["Description"]["Hostname"], cause)))

    def role_pending(self, node, keys):
        """Also if an earlier run set the role and did not wait to the end. A manager that has become unreachable since is not awaited."""
        status = node.get("ManagerStatus")
        if self.params["role"] == "manager":
            is_done = status and ("Role" not in keys or status.get("Reachability") == "reachable")
            return None if is_done else "it is reachable as a manager"
        return "it is no longer a manager" if status and self.params["role"] == "worker" else None

    def drain_pending(self, node):
        # Also if it was drained before: an earlier run may not have waited to the end.
        if self.params["availability"] != "drain" or node["Status"]["State"] != "ready":
            return None
        for volume in self.client.get("/swarm-agent/volumes"):
            if volume["OwnerID"] == node["ID"] and _maintenance.moves_on_drain(volume, node):
                errors = [r["Error"] for r in volume["Results"] if r["Kind"] == "move" and r["Error"]]
                cause = " (last attempt: %s)" % errors[0] if errors else ""
                return "volume %s has moved%s" % (volume["Name"], cause)
        tasks = self.client.get("/tasks", {"filters": {"node": {node["ID"]: True}}}) or ()
        left = [t for t in tasks if t["Status"]["State"] in LIVE]
        if not left:
            return None
        return "its last task has stopped" if len(left) == 1 else "its last %d tasks have stopped" % len(left)


def main():
    spec = dict(
        _client.ARGUMENTS,
        node={"type": "str"},
        state={"type": "str", "choices": ["present", "absent"], "default": "present"},
        role={"type": "str", "choices": ["manager", "worker"]},
        availability={"type": "str", "choices": ["active", "pause", "drain"]},
        accept_outage={"type": "bool", "default": False},
        labels={"type": "dict"},
        labels_mode={"type": "str", "choices": ["merge", "replace"], "default": "merge"},
        keep_labels={"type": "list", "elements": "str", "default": []},
        force={"type": "bool", "default": False},
        wait={"type": "bool", "default": True},
        wait_timeout={"type": "int", "default": 120},
    )
    module = PrivateOptionsModule(argument_spec=spec, supports_check_mode=True, required_if=[("state", "absent", ("node",))])
    _outcome.finish(module, "swarm_node", NodeModule(module).run)


if __name__ == "__main__":
    main()
