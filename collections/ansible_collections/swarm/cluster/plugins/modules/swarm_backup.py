#!/usr/bin/python
# SPDX-License-Identifier: Apache-2.0
"""Back up a swarm."""

from __future__ import annotations

DOCUMENTATION = r"""
module: swarm_backup
short_description: Write an encrypted backup of the whole swarm to a file
version_added: 0.1.0
description:
  - The backup contains the swarm's state, including the CA key, secrets and tokens, but no volume data. It can only be restored with
    the key.
  - Must run on a manager.
extends_documentation_fragment:
  - swarm.cluster.connection
  - swarm.cluster.attributes
attributes:
  check_mode:
    support: full
    details:
      - Writes nothing.
  diff_mode:
    support: none
  idempotent:
    support: none
    details:
      - Every backup is a new one.
options:
  path:
    description:
      - The file on the host. An existing one is replaced once the new backup is complete.
    type: path
    required: true
  key_file:
    description:
      - A file on the host with the key. It is created with a new key if it does not exist. Keep it apart from the backup.
    type: path
    required: true
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
- name: Back up the swarm
  swarm.cluster.swarm_backup:
    path: /root/swarm.backup
    key_file: /root/swarm.key
"""

RETURN = r"""
size:
  description: Size of the backup in bytes; 0 in check mode.
  returned: success
  type: int
"""

import os

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.swarm.cluster.plugins.module_utils import _client, _outcome, _swarmctl


def run(module):
    client = _client.Client.of(module)
    _client.require_manager(client)
    if module.check_mode:
        return {"changed": True, "size": 0}
    _swarmctl.must_run(module, ["backup", "--key-file", module.params["key_file"], module.params["path"]])
    return {"changed": True, "size": os.stat(module.params["path"]).st_size}


def main():
    spec = dict(_client.ARGUMENTS, path={"type": "path", "required": True}, key_file={"type": "path", "required": True, "no_log": False})
    module = AnsibleModule(argument_spec=spec, supports_check_mode=True)
    _outcome.finish(module, "swarm_backup", lambda: run(module))


if __name__ == "__main__":
    main()
