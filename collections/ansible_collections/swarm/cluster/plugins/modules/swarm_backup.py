#!/usr/bin/python
# SPDX-License-Identifier: Apache-2.0
"""Back up a swarm."""

from __future__ import annotations

DOCUMENTATION = r"""
module: swarm_backup
short_description: Write an encrypted backup of the whole swarm to a file or to its backup target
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
      - If omitted, the state is stored in the backup target that has C(state_secret). Nothing changes if there is none.
    type: path
  key_file:
    description:
      - A file on the host with the key. It is created with a new key if it does not exist. Keep it apart from the backup.
      - Required with O(path).
    type: path
  wait_timeout:
    description:
      - Seconds to wait for the backup. One to the backup target continues after a timeout.
    type: int
    default: 3600
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
- name: Back up the swarm
  swarm.cluster.swarm_backup:
    path: /root/swarm.backup
    key_file: /root/swarm.key

- name: Store the swarm's state in its backup target
  swarm.cluster.swarm_backup:
"""

RETURN = r"""
size:
  description: Size of the backup in bytes; 0 if none was made.
  returned: success
  type: int
cluster_id:
  description: The ID of the swarm.
  returned: when a file was written
  type: str
  version_added: 0.9.0
"""

import os

from ansible_collections.swarm.cluster.plugins.module_utils import _client, _outcome, _swarmctl
from ansible_collections.swarm.cluster.plugins.module_utils._private_options import PrivateOptionsModule

STATE_BACKUP = "/swarm-agent/state-backup"


def store_in_target(module, client):
    labels = client.get("/swarm")["Spec"].get("Labels") or {}
    if not any(key.startswith("swarm-agent.backup-target.") and key.endswith(".state-secret") for key in labels):
        return {"changed": False, "size": 0}
    try:
        client.get(STATE_BACKUP)
    except _client.ApiError as error:
        if error.status != 404:
            raise
        # The backup before an upgrade must not fail for this.
        module.warn("the state was not stored in the backup target, because this manager's release does that only on schedule")
        return {"changed": False, "size": 0}
    if module.check_mode:
        return {"changed": True, "size": 0}
    _swarmctl.must_run(module, ["backup"], module.params["wait_timeout"])
    return {"changed": True, "size": client.get(STATE_BACKUP)["LastBackup"]["Size"]}


def run(module):
    client = _client.Client.of(module)
    info = _client.require_manager(client, any_release=True)
    if module.params["path"] is None:
        return store_in_target(module, client)
    if module.check_mode:
        return {"changed": True, "size": 0}
    _swarmctl.must_run(module, ["backup", "--key-file", module.params["key_file"], module.params["path"]], module.params["wait_timeout"])
    return {"changed": True, "size": os.stat(module.params["path"]).st_size, "cluster_id": (info["Swarm"].get("Cluster") or {}).get("ID", "")}


def main():
    spec = dict(_client.ARGUMENTS, path={"type": "path"}, key_file={"type": "path", "no_log": False}, wait_timeout={"type": "int", "default": 3600})
    module = PrivateOptionsModule(argument_spec=spec, required_together=[("path", "key_file")], supports_check_mode=True)
    _outcome.finish(module, "swarm_backup", lambda: run(module))


if __name__ == "__main__":
    main()
