#!/usr/bin/python
# SPDX-License-Identifier: Apache-2.0
"""Get information about volumes."""

from __future__ import annotations

DOCUMENTATION = r"""
module: swarm_volume_info
short_description: Get information about the volumes of a host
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
from ansible_collections.swarm.cluster.plugins.module_utils import _client, _outcome


def main():
    module = AnsibleModule(argument_spec=dict(_client.ARGUMENTS, name={"type": "str"}), supports_check_mode=True)

    def run():
        found = _client.Client.of(module).get("/volumes")["Volumes"] or ()
        found = sorted((v for v in found if module.params["name"] in (None, v["Name"])), key=lambda v: v["Name"])
        return {"changed": False, "exists": bool(found), "volumes": found}

    _outcome.finish(module, "swarm_volume_info", run)


if __name__ == "__main__":
    main()
