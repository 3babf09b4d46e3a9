#!/usr/bin/python
# SPDX-License-Identifier: Apache-2.0
# ruff: noqa: EXE001 - Ansible requires this shebang, and a file that is not executable
"""Back up volumes with restic."""

from __future__ import annotations

DOCUMENTATION = r"""
module: swarm_volume_backup
short_description: Back up volumes with restic
version_added: 0.3.0
description:
  - Makes a backup now, as the service's C(swarm-agent.volume.backup.*) labels configure it.
    With the consistency C(stop), the task is stopped meanwhile.
  - Must run on a manager. Needs C(swarm_agent_volumes) on the nodes involved.
extends_documentation_fragment:
  - swarm.cluster.connection
  - swarm.cluster.attributes
attributes:
  check_mode:
    support: full
    details:
      - Does not open the repository.
  diff_mode:
    support: none
  idempotent:
    support: none
options:
  name:
    description: Name of the volume. If omitted, all volumes that have backup labels.
    type: str
  wait_timeout:
    description: Seconds to wait for each operation. It continues after a timeout.
    type: int
    default: 3600
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
- name: Back up the database before a migration
  swarm.cluster.swarm_volume_backup:
    name: shop_data
"""

RETURN = r"""
volumes:
  description: Names of the volumes that were backed up.
  returned: success
  type: list
  elements: str
  sample: [shop_data]
"""

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.swarm.cluster.plugins.module_utils import _outcome, _volumes


def has_data(volume: _volumes.Json) -> bool:
    """A new volume is listed before its first task has created it."""
    lookup = volume.get("Lookup")
    return not lookup or (bool(volume["Epoch"]) and lookup not in ("due", "found"))


def back_up(volumes: _volumes.VolumeClient, name: str) -> None:
    volumes.wait_until_idle(name)
    volumes.operate(name, "backup", {})


def main() -> None:
    spec = dict(_volumes.ARGUMENTS, name={"type": "str"})
    module = AnsibleModule(argument_spec=spec, supports_check_mode=True)

    def run() -> _volumes.Json:
        volumes = _volumes.VolumeClient(module)
        return volumes.apply("swarm_volume_backup", lambda name: back_up(volumes, name), has_data)

    _outcome.finish(module, "swarm_volume_backup", run)


if __name__ == "__main__":
    main()
