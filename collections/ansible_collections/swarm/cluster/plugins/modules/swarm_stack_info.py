#!/usr/bin/python
# SPDX-License-Identifier: Apache-2.0
"""Get information about stacks."""

from __future__ import annotations

DOCUMENTATION = r"""
module: swarm_stack_info
short_description: Get information about stacks of the swarm
version_added: 0.1.0
description:
  - Returns stacks with the progress of their services, their latest deployments, and any drift since.
  - Must run on a manager.
extends_documentation_fragment:
  - swarm.cluster.connection
  - swarm.cluster.attributes
  - swarm.cluster.attributes.read_only
options:
  name:
    description:
      - Name of the stack. All stacks, if omitted.
    type: str
  show_values:
    description:
      - Show the values of variables, commands and driver options in the drift. They may be secret.
    type: bool
    default: false
    version_added: 0.8.0
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
- name: Look for manual changes
  swarm.cluster.swarm_stack_info:
    name: shop
  register: shop

- name: Fail if there are any
  ansible.builtin.assert:
    that: shop.stacks[0].Drift == []
"""

RETURN = r"""
exists:
  description: Whether any stack was found.
  returned: success
  type: bool
results:
  description: The name of each stack and the number of its services, as C(docker_stack_info) returns them.
  returned: success
  type: list
  elements: dict
  sample: [{"Name": "shop", "Services": "2"}]
  version_added: 0.14.0
stacks:
  description: The stacks, ordered by name.
  returned: success
  type: list
  elements: dict
  sample: [{"Name": "shop", "Services": [], "Networks": ["shop_default"], "Deployments": [], "Drift": []}]
"""

from urllib.parse import quote

from ansible_collections.swarm.cluster.plugins.module_utils import _client, _outcome
from ansible_collections.swarm.cluster.plugins.module_utils._shared import hidden_values
from ansible_collections.swarm.cluster.plugins.module_utils._private_options import PrivateOptionsModule


def main():
    spec = dict(_client.ARGUMENTS, name={"type": "str"}, show_values={"type": "bool", "default": False})
    module = PrivateOptionsModule(argument_spec=spec, supports_check_mode=True)

    def run():
        client = _client.Client.of(module)
        _client.require_manager(client)
        names = [stack["Name"] for stack in client.get("/swarm-agent/stacks") if module.params["name"] in (None, stack["Name"])]
        found = [client.get("/swarm-agent/stacks/" + quote(name, safe="")) for name in names]
        for entry in (entry for stack in found for entry in stack["Drift"]):
            if "Changes" in entry and not module.params["show_values"]:
                entry["Changes"] = hidden_values.hide_fields(entry["Changes"])
        results = [{"Name": stack["Name"], "Services": str(len(stack["Services"]))} for stack in found]
        return {"changed": False, "exists": bool(found), "stacks": found, "results": results}

    _outcome.finish(module, "swarm_stack_info", run)


if __name__ == "__main__":
    main()
