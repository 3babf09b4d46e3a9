#!/usr/bin/python
# SPDX-License-Identifier: Apache-2.0
# ruff: noqa: EXE001 - Ansible requires this shebang, and a file that is not executable
"""Move a volume and its task to another node."""

from __future__ import annotations

DOCUMENTATION = r"""
module: swarm_volume_move
short_description: Move a volume and its task to another node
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
    description: Name of the volume.
    type: str
    required: true
  node:
    description: ID or host name of the target node.
    type: str
    required: true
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
"""

RETURN = r"""
volumes:
  description: Names of the volumes that were moved.
  returned: success
  type: list
  elements: str
  sample: [shop_data]
"""

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.swarm.cluster.plugins.module_utils import _outcome, _volumes


def move(volumes: _volumes.VolumeClient, name: str) -> None:
    params = volumes.module.params
    volumes.wait_until_idle(name)
    volumes.operate(name, "move", {"Node": params["node"], "From": params["source"]})


def main() -> None:
    spec = dict(
        _volumes.ARGUMENTS,
        name={"type": "str", "required": True},
        node={"type": "str", "required": True},
        source={"type": "str"},
    )
    module = AnsibleModule(argument_spec=spec, supports_check_mode=True)

    def run() -> _volumes.Json:
        volumes = _volumes.VolumeClient(module)
        return volumes.apply("swarm_volume_move", lambda name: move(volumes, name))

    _outcome.finish(module, "swarm_volume_move", run)


if __name__ == "__main__":
    main()
