#!/usr/bin/python
# SPDX-License-Identifier: Apache-2.0
# ruff: noqa: EXE001 - Ansible requires this shebang, and a file that is not executable
"""Move a volume and its task to another node."""

from __future__ import annotations

DOCUMENTATION = r"""
module: swarm_volume_move
short_description: Move a volume and its task to another node, or fail over to a standby
version_added: 0.3.0
description:
  - Copies the volume while its task runs, stops the task, copies the rest and schedules the task on O(node).
    The task's other volumes move with it. The source copy stays until C(swarmctl volume prune).
  - Must run on a manager. Needs C(swarm_agent_volumes) on the nodes involved.
extends_documentation_fragment:
  - swarm.cluster.connection
  - swarm.cluster.attributes
attributes:
  check_mode:
    support: full
    details:
      - Does not check the free space on the target.
  diff_mode:
    support: none
  idempotent:
    support: full
options:
  name:
    description: Name of the volume. Required unless O(stack) is given.
    type: str
  stack:
    description:
      - Move all data of this stack to one node, instead of one volume. Its tasks stop once, for all volumes.
      - Host paths, the volumes of single replicas and those of peers such as etcd's members stay in place.
      - Without O(node), the data goes to the node that has most of it.
    type: str
    version_added: 0.10.0
  node:
    description:
      - ID or host name of the target node.
      - Required unless O(stack) is given.
      - Also optional with O(failover=true), which by default takes the standby with the most recent snapshot.
    type: str
  failover:
    description:
      - Continue on a standby because the owner is lost, or a fault of that node keeps a writer from running.
        This loses the writes since the standby's snapshot.
      - Never moves a volume whose owner is available. Nothing changes then, and the task fails if O(node)
        is another node.
      - The module does not wait for the service's task to start on the standby.
    type: bool
    default: false
    version_added: 0.9.0
  accept_loss:
    description:
      - The period of writes that a failover may lose, such as V(90s). If it is too short, the task fails
        and states the period that is needed.
    type: str
    version_added: 0.9.0
  force:
    description:
      - Confirms for a failover that the unreachable owner is off. Needed unless the volume's writers
        are strict singletons, or its failover is automatic.
    type: bool
    default: false
    version_added: 0.9.0
  source:
    description: The node whose copy to move, if several have one and no service uses it.
    type: str
  wait_timeout:
    description: Seconds to wait for each operation. It continues after a timeout.
    type: int
    default: 3600
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
- name: Keep the database on host-2
  swarm.cluster.swarm_volume_move:
    name: shop_data
    node: host-2

- name: Keep all data of a stack on one node
  swarm.cluster.swarm_volume_move:
    stack: shop

- name: Continue on a standby after the database's host was lost
  swarm.cluster.swarm_volume_move:
    name: shop_data
    failover: true
    accept_loss: 90s
    force: true
"""

RETURN = r"""
volumes:
  description: Names of the volumes that were moved.
  returned: success
  type: list
  elements: str
  sample: [shop_data]
node:
  description: Host name of the volume's owner afterwards.
  returned: success, when O(failover=true) or with O(stack)
  type: str
  version_added: 0.9.0
left:
  description: A sentence for each volume or host path of the stack that stays on another node.
  returned: success, with O(stack)
  type: list
  elements: str
  version_added: 0.10.0
loss_seconds:
  description: The longest period of writes that the failover has lost.
  returned: after a failover, except in check mode
  type: float
  version_added: 0.9.0
"""


from ansible_collections.swarm.cluster.plugins.module_utils import _outcome, _volumes
from ansible_collections.swarm.cluster.plugins.module_utils._private_options import PrivateOptionsModule
from ansible_collections.swarm.cluster.plugins.module_utils._shared.client.requests import build_path
from ansible_collections.swarm.cluster.plugins.module_utils._shared.option_values import Invalid, nanoseconds


def move(volumes: _volumes.VolumeClient, name: str) -> None:
    params = volumes.module.params
    volumes.wait_until_idle(name)
    volumes.operate(name, "move", {"Node": params["node"], "From": params["source"]})


def move_stack(volumes: _volumes.VolumeClient) -> _volumes.Json:
    params = volumes.module.params
    for name in volumes.client.get(build_path("stacks", params["stack"])).get("Data", {}).get("Volumes", ()):
        volumes.wait_until_idle(name)
    started = volumes.start(params["stack"], "move", {"Node": params["node"]}, "stacks")
    volumes.record("move", started)
    return {
        "changed": started["Changed"],
        "volumes": volumes.changed,
        "node": started["Node"],
        "left": started["Left"],
    }


def fail_over(volumes: _volumes.VolumeClient, name: str) -> None:
    params = volumes.module.params
    loss = nanoseconds(params["accept_loss"] or 0, "accept_loss")
    volume = volumes.wait_for_failover(name)
    is_usable = volume.get("OwnerAvailable") and not volume.get("OwnerBroken")
    if is_usable and params["node"] in (None, volume["Owner"], volume["OwnerID"]):
        if params["node"] is None:  # a host that has just died is still available
            volumes.module.warn(f"no failover was made: {name} is available on {volume['Owner']}")
        volumes.details["node"] = volume["Owner"]
        return
    body = {"Node": params["node"], "AcceptLoss": f"{loss}ns", "Force": params["force"]}
    volumes.details["node"] = volumes.operate(name, "failover", body)["Node"]
    if name in volumes.finished.results:
        volumes.details["loss_seconds"] = volumes.finished.results[name]["LossSeconds"]


def check_options(params: _volumes.Json) -> None:
    nanoseconds(params["accept_loss"] or 0, "accept_loss")
    for name in ("node", "stack"):
        if params[name] == "":
            raise Invalid(name, "must not be empty")
    if params["name"] is None and params["stack"] is None:  # Ansible accepts an explicit null
        raise Invalid("name", "is required without stack")
    for name in ("name", "failover", "source") if params["stack"] else ():
        if params[name]:
            raise Invalid(name, "cannot be used with stack")
    if params["failover"] and params["source"]:
        raise Invalid("source", "cannot be used with failover: true")
    for name in ("accept_loss", "force"):
        if params[name] and not params["failover"]:
            raise Invalid(name, "needs failover: true")


def main() -> None:
    spec = dict(
        _volumes.ARGUMENTS,
        name={"type": "str"},
        stack={"type": "str"},
        node={"type": "str"},
        failover={"type": "bool", "default": False},
        accept_loss={"type": "str"},
        force={"type": "bool", "default": False},
        source={"type": "str"},
    )
    module = PrivateOptionsModule(
        argument_spec=spec,
        required_one_of=[("name", "stack")],
        required_if=[("failover", False, ("node", "stack"), True)],
        supports_check_mode=True,
    )

    def run() -> _volumes.Json:
        check_options(module.params)
        volumes = _volumes.VolumeClient(module)
        if module.params["stack"]:
            return move_stack(volumes)
        operate = fail_over if module.params["failover"] else move
        return volumes.apply("swarm_volume_move", lambda name: operate(volumes, name))

    _outcome.finish(module, "swarm_volume_move", run)


if __name__ == "__main__":
    main()
