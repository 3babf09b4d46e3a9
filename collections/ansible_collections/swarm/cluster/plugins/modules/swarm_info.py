#!/usr/bin/python
# SPDX-License-Identifier: Apache-2.0
"""Get information about the swarm."""

from __future__ import annotations

DOCUMENTATION = r"""
module: swarm_info
short_description: Get information about the swarm from one of its hosts
version_added: 0.1.0
description:
  - Returns the host's membership and, on a manager, the swarm's nodes.
  - A host without a running C(swarm-agent) is not an error; RV(state) is C(absent) then.
extends_documentation_fragment:
  - swarm.cluster.connection
  - swarm.cluster.attributes
  - swarm.cluster.attributes.read_only
options:
  join_tokens:
    description:
      - Also return the join tokens and the unlock key. In this case, set C(no_log) on the task.
    type: bool
    default: false
  count_services:
    description:
      - Also return the number of services.
    type: bool
    default: false
    version_added: 0.11.0
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
- name: Get information about the swarm
  swarm.cluster.swarm_info:
  register: swarm

- name: Check that all nodes are ready
  ansible.builtin.assert:
    that: swarm.nodes | rejectattr('Status.State', 'equalto', 'ready') | length == 0
"""

RETURN = r"""
state:
  description: The host's own state; C(absent) if C(swarm-agent) does not respond.
  returned: success
  type: str
  sample: active
reason:
  description: Why C(swarm-agent) does not respond.
  returned: when RV(state=absent)
  type: str
manager:
  description: Whether the host is a manager.
  returned: success
  type: bool
member:
  description: Whether the host belongs to a swarm. If C(swarm-agent) does not respond, whether the host has a stored membership.
  returned: success
  type: bool
  version_added: 0.9.0
node_id:
  description: The host's node id; empty outside a swarm.
  returned: success
  type: str
cluster_id:
  description: The swarm's id; empty on workers.
  returned: success
  type: str
rehearsal:
  description: On a manager of a rehearsal, V(isolated) or V(connected); otherwise empty.
  returned: success
  type: str
managers:
  description: Addresses of the swarm's managers.
  returned: success
  type: list
  elements: str
nodes:
  description: The nodes as the API returns them; empty on workers.
  returned: success
  type: list
  elements: dict
root_ca:
  description: The swarm's root CA, with C(certificate) (PEM), and whether it is C(rotating) or signs through C(external) CAs.
  returned: on a manager
  type: dict
  version_added: 0.12.0
encryption:
  description: The C(state) of the encryption between the nodes, the C(reason) why it is pending, and the feature C(level).
  returned: on a manager
  type: dict
  version_added: 0.14.0
service_count:
  description: The number of services.
  returned: when O(count_services=true), on a manager
  type: int
  version_added: 0.11.0
tokens:
  description: The join tokens, by role.
  returned: when O(join_tokens=true), on a manager
  type: dict
unlock_key:
  description: The key that unlocks managers; empty if they are not locked when they restart.
  returned: when O(join_tokens=true), on a manager
  type: str
"""

import contextlib
import os

from ansible_collections.swarm.cluster.plugins.module_utils import _client, _encryption
from ansible_collections.swarm.cluster.plugins.module_utils._client import ApiError, Unreachable
from ansible_collections.swarm.cluster.plugins.module_utils._private_options import PrivateOptionsModule

MEMBERSHIP = "/var/lib/swarm-agent/membership.json"


def look(client, with_tokens):
    try:
        info = client.get("/info")
    except Unreachable as error:
        return {"state": "absent", "reason": str(error), "manager": False, "node_id": "", "cluster_id": "", "rehearsal": "", "managers": [], "nodes": []}
    swarm = info.get("Swarm") or {}
    manager = _client.is_manager(info)
    result = {
        "state": swarm.get("LocalNodeState") or "inactive",
        "manager": manager,
        "node_id": swarm.get("NodeID") or "",
        "cluster_id": (swarm.get("Cluster") or {}).get("ID") or "",
        "rehearsal": swarm.get("Rehearsal") or "",
        "managers": [m["Addr"] for m in swarm.get("RemoteManagers") or ()],
        "nodes": client.get("/nodes") if manager else [],
    }
    cluster = swarm.get("Cluster") or {}
    if "TLSInfo" in cluster:
        result["root_ca"] = {
            "certificate": cluster["TLSInfo"]["TrustRoot"],
            "rotating": cluster["RootRotationInProgress"],
            "external": bool(cluster["Spec"]["CAConfig"].get("ExternalCAs")),
        }
    if manager:
        with contextlib.suppress(ApiError):  # an identity may not read it
            result["encryption"] = _encryption.read_state(client, swarm)
    if with_tokens and manager:
        tokens = client.get("/swarm")["JoinTokens"]
        result["tokens"] = {"manager": tokens["Manager"], "worker": tokens["Worker"]}
        result["unlock_key"] = client.get("/swarm/unlockkey")["UnlockKey"]
    return result


def main():
    spec = dict(_client.ARGUMENTS, join_tokens={"type": "bool", "default": False, "no_log": False})
    spec["count_services"] = {"type": "bool", "default": False}
    module = PrivateOptionsModule(argument_spec=spec, supports_check_mode=True)
    try:
        client = _client.Client.of(module)
        result = look(client, module.params["join_tokens"])
        if module.params["count_services"] and result["manager"]:
            result["service_count"] = len(client.get("/services"))
    except ApiError as error:
        module.fail_json(msg="swarm_info: %s" % error, status=error.status)
    member = os.path.exists(MEMBERSHIP) if result["state"] == "absent" else result["state"] != "inactive"
    module.exit_json(changed=False, member=member, **result)


if __name__ == "__main__":
    main()
