#!/usr/bin/python
# SPDX-License-Identifier: Apache-2.0
"""Get information about networks."""

from __future__ import annotations

DOCUMENTATION = r"""
module: swarm_network_info
short_description: Get information about networks of the swarm
version_added: 0.1.0
description:
  - Returns the swarm's networks as its API returns them, with the attached nodes and the services and addresses on each.
  - Local-scope networks are not included.
  - Must run on a manager.
extends_documentation_fragment:
  - swarm.cluster.connection
  - swarm.cluster.attributes
  - swarm.cluster.attributes.read_only
options:
  name:
    description:
      - Name of the network. All networks, if omitted.
    type: str
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
- name: Find out a network's subnet
  swarm.cluster.swarm_network_info:
    name: front
  register: front

- name: Show it
  ansible.builtin.debug:
    msg: "{{ front.networks[0].IPAM.Config[0].Subnet }}"
"""

RETURN = r"""
exists:
  description: Whether any network was found.
  returned: success
  type: bool
networks:
  description: The networks, ordered by name.
  returned: success
  type: list
  elements: dict
  sample: [{"Name": "front", "Driver": "overlay", "Peers": [], "Services": {}}]
"""

from ansible_collections.swarm.cluster.plugins.module_utils import _client, _outcome
from ansible_collections.swarm.cluster.plugins.module_utils._private_options import PrivateOptionsModule


def look(client, name):
    known = client.get("/networks", {"filters": {"scope": {"swarm": True}}}) or ()
    found = sorted((n["Name"], n["Id"]) for n in known if n.get("Scope") == "swarm" and name in (None, n["Name"]))
    return [client.get("/networks/" + id_, {"scope": "swarm", "verbose": "1"}) for _name, id_ in found]


def main():
    module = PrivateOptionsModule(argument_spec=dict(_client.ARGUMENTS, name={"type": "str"}), supports_check_mode=True)

    def run():
        client = _client.Client.of(module)
        _client.require_manager(client)
        found = look(client, module.params["name"])
        return {"changed": False, "exists": bool(found), "networks": found}

    _outcome.finish(module, "swarm_network_info", run)


if __name__ == "__main__":
    main()
