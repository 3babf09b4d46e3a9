#!/usr/bin/python
# SPDX-License-Identifier: Apache-2.0
"""Get information about secrets."""

from __future__ import annotations

DOCUMENTATION = r"""
module: swarm_secret_info
short_description: Get information about secrets of the swarm
version_added: 0.1.0
description:
  - Returns secrets as the swarm's API returns them, each with the versions of its content and the services that use them.
  - Must run on a manager.
extends_documentation_fragment:
  - swarm.cluster.connection
  - swarm.cluster.attributes
  - swarm.cluster.attributes.read_only
options:
  name:
    description:
      - Name of the secret. All secrets, if omitted.
    type: str
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
- name: Find out which services use a secret
  swarm.cluster.swarm_secret_info:
    name: db-password
  register: found

- name: Show them
  ansible.builtin.debug:
    msg: "{{ found.secrets[0].Versions | map(attribute='Services') | flatten | unique }}"
"""

RETURN = r"""
exists:
  description: Whether any secret was found.
  returned: success
  type: bool
secrets:
  description: The secrets, ordered by name. Their contents are never returned.
  returned: success
  type: list
  elements: dict
  sample: [{"ID": "k55byvyv9qp3vxxh3m1tlyhdz", "Spec": {"Name": "db-password"}, "Versions": [{"Number": 1, "Current": true, "Services": []}]}]
"""

from ansible_collections.swarm.cluster.plugins.module_utils import _content_info


def main():
    _content_info.main("secret")


if __name__ == "__main__":
    main()
