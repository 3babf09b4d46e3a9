#!/usr/bin/python
# SPDX-License-Identifier: Apache-2.0
"""Restore a swarm."""

from __future__ import annotations

DOCUMENTATION = r"""
module: swarm_recover
short_description: Restore a swarm from a backup
version_added: 0.1.0
description:
  - The host becomes the only manager of the swarm that was backed up, whatever its address. Let others join it afterwards, for example with
    C(swarm.cluster.site).
  - Never restore a backup while former managers still run, except with O(rehearsal), because the swarm would exist twice.
  - A host that is in a swarm already is left as it is.
extends_documentation_fragment:
  - swarm.cluster.connection
  - swarm.cluster.attributes
attributes:
  check_mode:
    support: full
  diff_mode:
    support: none
  idempotent:
    support: full
    details:
      - A host that is in a swarm is left as it is.
options:
  path:
    description:
      - The backup, on the host.
    type: path
    required: true
  key_file:
    description:
      - The file with its key, on the host. Either this or O(key) is required.
    type: path
  key:
    description:
      - The key itself, which then is not left on the host.
    type: str
    version_added: 0.13.0
  advertise_addr:
    description:
      - Address advertised to other nodes.
    type: str
  listen_addr:
    description:
      - The address to listen on.
    type: str
  data_path_addr:
    description:
      - Address for overlay traffic. Defaults to O(advertise_addr).
    type: str
  rehearsal:
    description:
      - Restore a rehearsal, which may run beside the original swarm. It runs no backups, schedules, notifications or ACME orders.
    type: bool
    default: false
    version_added: 0.9.0
  allow_calls:
    description:
      - Let the tasks of a rehearsal call outside services.
    type: bool
    default: false
    version_added: 0.9.0
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
- name: Restore the swarm
  swarm.cluster.swarm_recover:
    path: /root/swarm.backup
    key: "{{ lookup('ansible.builtin.file', '~/keys/swarm.key') }}"
    advertise_addr: 10.0.0.21
"""

RETURN = r"""
node_id:
  description: The host's node id; empty in check mode.
  returned: success
  type: str
"""

from ansible_collections.swarm.cluster.plugins.module_utils import _client, _outcome, _swarmctl
from ansible_collections.swarm.cluster.plugins.module_utils._shared import own_files
from ansible_collections.swarm.cluster.plugins.module_utils._client import ApiError, Unreachable
from ansible_collections.swarm.cluster.plugins.module_utils._private_options import PrivateOptionsModule


def must_be_of_the_backup(module, swarm):
    """A host that is in a swarm already is left as it is, if that is the swarm of the backup."""
    try:
        found = own_files.read_cluster_id(module.params["path"])
    except OSError as error:
        if not module.check_mode:  # in check mode, it has not been copied
            module.warn("the host stays in its swarm, which may not be that of the backup: %s" % error)
        return
    if not found:
        raise ApiError("%s is not a backup of a swarm, so nothing was restored" % module.params["path"])
    ours = (swarm.get("Cluster") or {}).get("ID")
    if found != ours:
        raise ApiError(
            "nothing was restored, because the host is in a different swarm than the backup. First run the playbook "
            "swarm.cluster.reset with --limit for this host. That ends its tasks and, on the last manager, destroys that "
            "swarm"
        )


def run(module):
    client = _client.Client.of(module)
    try:
        swarm = client.get("/info")["Swarm"]
    except Unreachable:
        if not module.check_mode:
            raise
        swarm = {}  # a run would have installed the agent before
    state = swarm.get("LocalNodeState") or "inactive"
    mode = "connected" if module.params["allow_calls"] else "isolated"
    if state == "active":
        if (swarm.get("Rehearsal") or "") != (mode if module.params["rehearsal"] else ""):
            raise ApiError("the host is already in a swarm with other values of rehearsal or allow_calls, which cannot be changed: use a blank host")
        must_be_of_the_backup(module, swarm)
        return {"changed": False, "node_id": swarm["NodeID"]}
    if state != "inactive":
        raise ApiError("the host is in a swarm and cannot take part in it (its state is %s); let it leave first" % state)
    if module.check_mode:
        return {"changed": True, "node_id": ""}
    _client.require_release(client)
    words = ["recover", "--key-file", module.params["key_file"] or _swarmctl.STDIN]
    for option in ("advertise_addr", "listen_addr", "data_path_addr"):
        if module.params[option]:
            words += ["--" + option.replace("_", "-"), module.params[option]]
    words += ["--" + option.replace("_", "-") for option in ("rehearsal", "allow_calls") if module.params[option]]
    _swarmctl.must_run(module, [*words, module.params["path"]], data=module.params["key"] or "")
    return {"changed": True, "node_id": client.get("/info")["Swarm"]["NodeID"]}


def main():
    spec = dict(
        _client.ARGUMENTS,
        path={"type": "path", "required": True},
        key_file={"type": "path", "no_log": False},
        key={"type": "str", "no_log": True},
        advertise_addr={"type": "str"},
        listen_addr={"type": "str"},
        data_path_addr={"type": "str"},
        rehearsal={"type": "bool", "default": False},
        allow_calls={"type": "bool", "default": False},
    )
    keys = [("key", "key_file")]
    module = PrivateOptionsModule(argument_spec=spec, required_one_of=keys, mutually_exclusive=keys, supports_check_mode=True)
    _outcome.finish(module, "swarm_recover", lambda: run(module))


if __name__ == "__main__":
    main()
