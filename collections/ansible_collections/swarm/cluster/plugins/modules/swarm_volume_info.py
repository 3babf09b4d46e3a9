#!/usr/bin/python
# SPDX-License-Identifier: Apache-2.0
"""Get information about volumes."""

from __future__ import annotations

DOCUMENTATION = r"""
module: swarm_volume_info
short_description: Get information about the volumes of a host or the swarm
version_added: 0.1.0
description:
  - Returns the volumes that the host's own engine has. A volume of the same name on another host is another volume.
extends_documentation_fragment:
  - swarm.cluster.connection
  - swarm.cluster.attributes
  - swarm.cluster.attributes.read_only
options:
  name:
    description:
      - Name of the volume. All volumes, if omitted.
    type: str
  scope:
    description:
      - V(swarm) returns the volumes of all nodes as C(swarmctl volume inspect) does, with owner, copies,
        sizes and last backup. It must run on a manager.
    type: str
    choices: [host, swarm]
    default: host
    version_added: 0.3.0
  backups:
    description:
      - With O(scope=swarm), read each volume's repository and add its C(Backups), oldest first.
    type: bool
    default: false
    version_added: 0.3.0
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
- name: Find the hosts that have the volume
  swarm.cluster.swarm_volume_info:
    name: db-data
  register: volume

- name: Show the result
  ansible.builtin.debug:
    msg: "{{ inventory_hostname }} has it"
  when: volume.exists

- name: Get a volume's node, size and backups
  swarm.cluster.swarm_volume_info:
    name: db-data
    scope: swarm
    backups: true
"""

RETURN = r"""
exists:
  description: Whether any volume was found.
  returned: success
  type: bool
volumes:
  description: The volumes, ordered by name.
  returned: success
  type: list
  elements: dict
  sample: [{"Name": "db-data", "Driver": "local", "Mountpoint": "/var/lib/docker/volumes/db-data/_data"}]
"""

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.swarm.cluster.plugins.module_utils._shared.client.requests import Json, build_path
from ansible_collections.swarm.cluster.plugins.module_utils import _client, _outcome
from ansible_collections.swarm.cluster.plugins.module_utils._private_options import PrivateOptionsModule


def list_swarm_volumes(module: AnsibleModule) -> list[Json]:
    client, name = _client.Client.of(module), module.params["name"]
    _client.require_manager(client)
    try:
        found = client.get(build_path("volumes", name) if name else "/swarm-agent/volumes", {"size": 1})
    except _client.ApiError as error:
        if error.status != 404 or not name:
            raise
        return []
    found = [found] if name else found
    for volume in found if module.params["backups"] else ():
        path = build_path("volumes", volume["Name"], "backups")
        volume["Backups"] = client.get(path) if volume.get("Backup") else []
    return found


def main():
    spec = dict(
        _client.ARGUMENTS,
        name={"type": "str"},
        scope={"type": "str", "choices": ["host", "swarm"], "default": "host"},
        backups={"type": "bool", "default": False},
    )
    module = PrivateOptionsModule(argument_spec=spec, supports_check_mode=True)

    def run():
        if module.params["scope"] == "swarm":
            found = list_swarm_volumes(module)
        elif module.params["backups"]:
            raise _client.ApiError("backups needs scope=swarm")
        else:
            found = _client.Client.of(module).get("/volumes")["Volumes"] or ()
        found = sorted((v for v in found if module.params["name"] in (None, v["Name"])), key=lambda v: v["Name"])
        return {"changed": False, "exists": bool(found), "volumes": found}

    _outcome.finish(module, "swarm_volume_info", run)


if __name__ == "__main__":
    main()
