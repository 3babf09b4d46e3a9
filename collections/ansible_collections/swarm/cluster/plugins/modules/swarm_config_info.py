#!/usr/bin/python
# SPDX-License-Identifier: Apache-2.0
"""Get information about configs."""

from __future__ import annotations

DOCUMENTATION = r"""
module: swarm_config_info
short_description: Get information about configs of the swarm
version_added: 0.1.0
description:
  - Returns configs as the swarm's API returns them, each with the versions of its content and the services that use them.
  - Must run on a manager.
extends_documentation_fragment:
  - swarm.cluster.connection
  - swarm.cluster.attributes
  - swarm.cluster.attributes.read_only
options:
  name:
    description:
      - Name of the config. All configs, if omitted.
    type: str
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
- name: Find out which services use a config
  swarm.cluster.swarm_config_info:
    name: nginx
  register: found

- name: Show them
  ansible.builtin.debug:
    msg: "{{ found.configs[0].Versions | map(attribute='Services') | flatten | unique }}"
"""

RETURN = r"""
exists:
  description: Whether any config was found.
  returned: success
  type: bool
configs:
  description: The configs, ordered by name.
  returned: success
  type: list
  elements: dict
  sample: [{"ID": "k55byvyv9qp3vxxh3m1tlyhdz", "Spec": {"Name": "nginx"}, "Versions": [{"Number": 1, "Current": true, "Services": []}]}]
"""

from ansible_collections.swarm.cluster.plugins.module_utils import _content_info


def main():
    _content_info.main("config")


if __name__ == "__main__":
    main()
