#!/usr/bin/python
# SPDX-License-Identifier: Apache-2.0
"""Make a host create, join or leave a swarm."""

from __future__ import annotations

DOCUMENTATION = r"""
module: swarm_member
short_description: Initialize, join or leave a swarm
version_added: 0.1.0
description:
  - Equivalent to C(docker swarm init), C(join), C(unlock) or C(leave) on the target host.
  - A host that is already a member is left unchanged. Change its role from a manager, with M(swarm.cluster.swarm_node).
extends_documentation_fragment:
  - swarm.cluster.connection
  - swarm.cluster.attributes
attributes:
  check_mode:
    support: full
  diff_mode:
    support: full
  idempotent:
    support: full
options:
  state:
    description:
      - V(present) makes the host a member, V(absent) makes it leave.
    type: str
    choices: [present, absent]
    default: present
  remote_addrs:
    description:
      - Addresses of managers to join through, such as V(10.0.0.11:2377). If omitted or empty, a host that is not a member creates a new swarm.
    type: list
    elements: str
  join_token:
    description:
      - The token to join with. It decides whether the host becomes a manager or a worker.
    type: str
  advertise_addr:
    description:
      - Address advertised to other nodes.
    type: str
  listen_addr:
    description:
      - Address and port to listen on.
    type: str
    default: 0.0.0.0:2377
  data_path_addr:
    description:
      - Address for overlay traffic. Defaults to O(advertise_addr).
    type: str
  default_addr_pool:
    description:
      - Default address pools for the networks of a new swarm.
    type: list
    elements: str
  subnet_size:
    description:
      - Prefix length of these subnets.
    type: int
  node_network:
    description:
      - Internal node network of a new swarm, /8 to /20. Each node uses a /22.
      - If omitted, V(10.240.0.0/12), or another private range if this host uses addresses of that one itself.
    type: str
  data_path_port:
    description:
      - VXLAN port (UDP) of a new swarm; 4789 if omitted.
    type: int
  encrypt_networks:
    description:
      - Whether a new swarm encrypts all traffic between its nodes. It does if this is omitted.
    type: bool
  signing_ca_cert:
    description:
      - The certificate of your own root CA, PEM, for a new swarm. If omitted, a root CA is generated.
    type: str
  signing_ca_key:
    description:
      - Its private key, PEM, not encrypted.
    type: str
  unlock_key:
    description:
      - The key that unlocks a locked manager (C(docker swarm unlock-key)).
    type: str
  force:
    description:
      - Leave even if the host is a manager, and even if it is the last one.
    type: bool
    default: false
  state_dir:
    description:
      - Where C(swarm-agent) keeps its state. In check mode, this shows whether the host is a member even if the agent is stopped.
    type: path
    default: /var/lib/swarm-agent
  wait_timeout:
    description:
      - Seconds to wait until the host is an active member.
    type: int
    default: 60
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
- name: Create a swarm
  swarm.cluster.swarm_member:
    advertise_addr: 10.0.0.11

- name: Join it
  swarm.cluster.swarm_member:
    remote_addrs: ["10.0.0.11:2377"]
    join_token: "{{ token }}"

- name: Leave it
  swarm.cluster.swarm_member:
    state: absent
    force: true
"""

RETURN = r"""
action:
  description: The action that was taken, or would be.
  returned: success
  type: str
  sample: join
node_id:
  description: The host's node id; empty if it is not in a swarm.
  returned: success
  type: str
manager:
  description: Whether it is a manager.
  returned: success
  type: bool
"""

import os
import time

from ansible_collections.swarm.cluster.plugins.module_utils import _client, _encryption
from ansible_collections.swarm.cluster.plugins.module_utils._client import ApiError, Unreachable
from ansible_collections.swarm.cluster.plugins.module_utils._private_options import PrivateOptionsModule

# A member has a certificate.
TRACE = os.path.join("certificates", "swarm-node.pem")


class MemberModule:
    """Applies the module's options to the host's membership."""

    def __init__(self, module):
        self.module = module
        self.params = module.params
        self.client = _client.Client.of(module)

    def look(self):
        """The Swarm section of /info. In check mode, a stopped agent or engine is not an error, because a real run would start it."""
        try:
            return self.client.get("/info")["Swarm"]
        except ApiError as error:
            stopped = isinstance(error, Unreachable) or error.status == 503
            if not self.module.check_mode or not stopped:
                raise
            member = os.path.exists(os.path.join(self.params["state_dir"], TRACE))
            return {"LocalNodeState": "active" if member else "inactive"}

    def result(self, action, swarm):
        before, after = {"state": "member"}, {"state": "member"}
        if action in ("init", "join"):
            before = {"state": "no member"}
        elif action == "unlock":
            before = {"state": "locked"}
        elif action == "leave":
            after = {"state": "no member"}
        return {
            "changed": action != "none",
            "action": action,
            "node_id": swarm.get("NodeID") or "",
            "manager": bool(swarm.get("ControlAvailable")),
            "diff": {"before": before, "after": after},
        }

    def run(self):
        swarm = self.look()
        state = swarm.get("LocalNodeState") or "inactive"
        if self.params["state"] == "absent":
            return self.leave(swarm, state)
        if state == "locked":
            return self.unlock(swarm)
        if state == "error":
            raise ApiError(
                "this host cannot take part in its swarm: %s. %s" % (swarm.get("Error") or "no reason given", _client.BROKEN)
            )
        if state != "inactive":
            return self.result("none", self.settle() if not self.module.check_mode else swarm)
        action = "join" if self.params["remote_addrs"] else "init"
        if self.module.check_mode:
            return self.result(action, swarm)
        _client.require_release(self.client)
        if action == "join" and not self.params["join_token"]:
            raise ApiError("joining needs a join_token (docker swarm join-token worker, on a manager)")
        try:
            self.join() if action == "join" else self.init()
        except ApiError as error:
            # A join that takes longer than the API waits continues in the background.
            if error.cause != "join_continues":
                raise
        return self.result(action, self.settle(is_new=True))

    def unlock(self, swarm):
        if not self.params["unlock_key"]:
            raise ApiError("this manager is locked: set unlock_key, or run docker swarm unlock")
        if self.module.check_mode:
            return self.result("unlock", swarm)
        self.client.call("POST", "/swarm/unlock", body={"UnlockKey": self.params["unlock_key"]})
        return self.result("unlock", self.settle())

    def common(self):
        return {
            "ListenAddr": self.params["listen_addr"],
            "AdvertiseAddr": self.params["advertise_addr"] or "",
            "DataPathAddr": self.params["data_path_addr"] or "",
            "Availability": "",
        }

    def init(self):
        ca = {"SigningCACert": self.params["signing_ca_cert"] or "", "SigningCAKey": self.params["signing_ca_key"] or ""}
        encrypts = self.params["encrypt_networks"]
        labels = {} if encrypts is None else {_encryption.LABEL: str(encrypts).lower()}
        body = dict(self.common(), ForceNewCluster=False, Spec={"CAConfig": ca, "Labels": labels}, AutoLockManagers=False)
        body["DefaultAddrPool"] = self.params["default_addr_pool"] or []
        body["SubnetSize"] = self.params["subnet_size"] or 0
        body["NodeNetwork"] = self.params["node_network"] or ""
        body["DataPathPort"] = self.params["data_path_port"] or 0
        self.client.call("POST", "/swarm/init", body=body)

    def join(self):
        addresses = [a if ":" in a else a + ":2377" for a in self.params["remote_addrs"]]
        body = dict(self.common(), RemoteAddrs=addresses, JoinToken=self.params["join_token"])
        try:
            answer = self.client.call("POST", "/swarm/join", body=body)
        except ApiError as error:
            raise ApiError("could not join through %s: %s" % (", ".join(addresses), error), error.status) from error
        for text in (answer or {}).get("Warnings") or []:
            self.module.warn(text)

    def settle(self, is_new=False):
        """Wait until the host is an active member and, on a manager, lists itself as ready; a new one also as a manager."""
        deadline = time.monotonic() + self.params["wait_timeout"]
        while True:
            swarm = self.client.get("/info")["Swarm"]
            state = swarm.get("LocalNodeState")
            if state == "active" and (not swarm.get("ControlAvailable") or self.known(swarm["NodeID"], is_new)):
                return swarm
            if state == "error" or time.monotonic() > deadline:
                raise ApiError(
                    "the host is not an active member after %d s, its state is %s%s"
                    % (self.params["wait_timeout"], state, ": " + swarm["Error"] if swarm.get("Error") else "")
                )
            time.sleep(0.2)

    def known(self, node_id, as_manager):
        try:
            node = self.client.get("/nodes/" + node_id)
        except ApiError:
            return False
        return node["Status"]["State"] == "ready" and (not as_manager or "ManagerStatus" in node)

    def leave(self, swarm, state):
        if state == "inactive":
            return self.result("none", swarm)
        if not self.module.check_mode:
            self.client.call("POST", "/swarm/leave", {"force": "1"} if self.params["force"] else None)
        return self.result("leave", swarm)


def main():
    spec = dict(
        _client.ARGUMENTS,
        state={"type": "str", "choices": ["present", "absent"], "default": "present"},
        remote_addrs={"type": "list", "elements": "str"},
        join_token={"type": "str", "no_log": True},
        advertise_addr={"type": "str"},
        listen_addr={"type": "str", "default": "0.0.0.0:2377"},
        data_path_addr={"type": "str"},
        default_addr_pool={"type": "list", "elements": "str"},
        subnet_size={"type": "int"},
        node_network={"type": "str"},
        data_path_port={"type": "int"},
        encrypt_networks={"type": "bool"},
        signing_ca_cert={"type": "str"},
        signing_ca_key={"type": "str", "no_log": True},
        unlock_key={"type": "str", "no_log": True},
        force={"type": "bool", "default": False},
        state_dir={"type": "path", "default": "/var/lib/swarm-agent"},
        wait_timeout={"type": "int", "default": 60},
    )
    module = PrivateOptionsModule(argument_spec=spec, supports_check_mode=True)
    try:
        module.exit_json(**MemberModule(module).run())
    except ApiError as error:
        module.fail_json(msg="swarm_member: %s" % error, status=error.status)


if __name__ == "__main__":
    main()
