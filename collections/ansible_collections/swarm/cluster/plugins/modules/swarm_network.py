#!/usr/bin/python
# SPDX-License-Identifier: Apache-2.0
"""Declare a network."""

from __future__ import annotations

DOCUMENTATION = r"""
module: swarm_network
short_description: Manage swarm networks
version_added: 0.1.0
description:
  - Creates or removes a network that services on all hosts can use.
  - A network's settings cannot be changed while it exists. If they differ from the options, the module fails and lists them, unless
    O(force=true).
  - Options that are omitted are not compared.
  - Must run on a manager.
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
  name:
    description:
      - Name of the network.
    type: str
    required: true
    aliases: [network_name]
  scope:
    description:
      - Accepted for tasks that were written for C(community.docker.docker_network). Both values give a network of the whole swarm.
    type: str
    choices: [swarm, global]
    version_added: 0.9.0
  state:
    description:
      - Whether the network should exist. It cannot be removed while a service or container uses it.
    type: str
    choices: [present, absent]
    default: present
  driver:
    description:
      - Driver. V(overlay) connects containers on different hosts. V(macvlan), V(ipvlan) and V(bridge) need O(config_from).
      - The default for a new network is V(overlay).
    type: str
    choices: [overlay, macvlan, ipvlan, bridge]
  driver_options:
    description:
      - Options of the driver. Booleans become V(true) and V(false).
    type: dict
  attachable:
    description:
      - Allow standalone containers to attach.
    type: bool
  internal:
    description:
      - Restrict external access to and from the network.
    type: bool
  ingress:
    description:
      - Create the routing-mesh network. Remove the existing one first.
    type: bool
  enable_ipv6:
    description:
      - Whether tasks get IPv6 addresses, too.
    type: bool
  ipam_config:
    description:
      - The subnets. If omitted, the swarm chooses one.
    type: list
    elements: dict
    suboptions:
      subnet:
        description: The subnet, such as V(10.20.0.0/24).
        type: str
        required: true
      iprange:
        description: The part of the subnet from which addresses are assigned.
        type: str
      gateway:
        description: Address of the gateway.
        type: str
      aux_addresses:
        description: Addresses that are not assigned, by name.
        type: dict
  config_from:
    description:
      - Name of the configuration network that each host has (C(docker network create --config-only)).
    type: str
  labels:
    description:
      - Labels.
    type: dict
  force:
    description:
      - Remove a network whose settings differ, and create it again. This is refused while it is in use.
      - The new network has only the specified settings. The diff shows those that are lost.
    type: bool
    default: false
seealso:
  - module: swarm.cluster.swarm_network_info
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
- name: Create a network
  swarm.cluster.swarm_network:
    name: front

- name: Create an attachable network with a fixed subnet
  swarm.cluster.swarm_network:
    name: back
    attachable: true
    ipam_config:
      - subnet: 10.20.0.0/24
"""

RETURN = r"""
network:
  description: The network as the API returns it; empty if it is absent, or would be created.
  returned: success
  type: dict
  sample: {"Name": "front", "Driver": "overlay"}
changes:
  description: The settings that changed, or would change.
  returned: success
  type: list
  elements: str
  sample: ["Internal"]
"""

from ansible_collections.swarm.cluster.plugins.module_utils import _client, _community_options, _compare, _outcome
from ansible_collections.swarm.cluster.plugins.module_utils._client import ApiError
from ansible_collections.swarm.cluster.plugins.module_utils._units import Invalid, text_map

SUBNET = {"subnet": "Subnet", "iprange": "IPRange", "gateway": "Gateway", "aux_addresses": "AuxiliaryAddresses"}
SETTINGS = (
    "Driver", "Attachable", "Internal", "Ingress", "EnableIPv6", "Labels", "Options", "ConfigFrom", "IPAM"
)


def stated(wanted):
    """Normalises a map of which only the keys in ``wanted`` count, because the swarm adds others."""
    return lambda value: {key: (value or {}).get(key) for key in wanted}


def subnets(wanted):
    """Likewise, for a list of subnets in any order."""
    keys = {config["Subnet"]: config for config in wanted}

    def normal(value):
        return sorted(
            ([config["Subnet"], sorted((key, str(config.get(key))) for key in keys.get(config["Subnet"], ()))] for config in value or ()),
            key=str,
        )

    return normal


def assignments(params):
    """The stated options as assignments to the network, in the form that the API shows."""
    found = []
    for option, key in (
        ("driver", "Driver"),
        ("attachable", "Attachable"),
        ("internal", "Internal"),
        ("ingress", "Ingress"),
        ("enable_ipv6", "EnableIPv6"),
    ):
        if params[option] is not None:
            found.append(_compare.Assignment((key,), params[option]))
    if params["labels"] is not None:
        found.append(_compare.Assignment(("Labels",), text_map(params["labels"], "labels")))
    if params["driver_options"] is not None:
        options = text_map({key: str(one).lower() if isinstance(one, bool) else one for key, one in params["driver_options"].items()}, "driver_options")
        found.append(_compare.Assignment(("Options",), options, stated(options)))
    if params["config_from"] is not None:
        found.append(_compare.Assignment(("ConfigFrom", "Network"), params["config_from"]))
    if params["ipam_config"]:
        configs = [{SUBNET[key]: value for key, value in config.items() if value is not None} for config in params["ipam_config"]]
        found.append(_compare.Assignment(("IPAM", "Config"), configs, subnets(configs)))
    return found


def replacement_diff(before, after):
    """All settings of both networks: the new one does not inherit those that the options omit."""
    return {
        side: {key: network[key] for key in SETTINGS if network.get(key)}
        for side, network in (("before", before), ("after", after))
    }


class NetworkModule:
    """Applies the module's options to one network."""

    def __init__(self, module):
        self.module = module
        self.params = module.params
        self.client = _client.Client.of(module)
        self.name = module.params["name"]

    def run(self):
        wanted = assignments(self.params)
        _client.require_manager(self.client)
        network = self.find()
        if self.params["state"] == "absent":
            return self.absent(network)
        if network is None:
            return self.create(wanted, {}, wanted)
        changed = _compare.difference(network, wanted)
        if not changed:
            return {"changed": False, "changes": [], "network": network, "diff": {"before": {}, "after": {}}}
        if not self.params["force"]:
            raise Invalid(
                "name",
                "the network exists with other settings (%s), and these cannot be changed. Set force to remove it and create it again"
                % ", ".join("%s is %s" % (".".join(a.path), a.now(network) or "not set") for a in changed),
            )
        self.client.remove("/networks/" + network["Id"], self.module)
        try:
            return self.create(wanted, network, changed)
        except ApiError as error:
            if self.module.check_mode:
                raise
            cause = "the network was removed, but could not be created again: %s" % error
            return self.module.fail_json(msg="swarm_network %s: %s" % (self.name, cause), changed=True, status=error.status)

    def find(self):
        try:
            found = self.client.get("/networks/" + self.name, {"scope": "swarm"})
        except ApiError as error:
            if error.status != 404:
                raise
            return None
        return found if found["Name"] == self.name else None  # an id would match, too

    def create(self, wanted, before, changed):
        """``changed``: what to show of it; all of it, if there was none."""
        spec = _compare.apply({"Name": self.name, "Driver": "overlay", "Scope": "swarm"}, wanted)
        if before and self.client.check_mode:
            network = {}  # the API would refuse the name and the subnets of the one that is still there
        else:
            answer = self.client.change("POST", "/networks/create", body=spec)
            network = {} if self.client.check_mode else self.client.get("/networks/" + answer["Id"], {"scope": "swarm"})
        return {
            "changed": True,
            "changes": [".".join(a.path) for a in changed] if before else ["network"],
            "network": network,
            "diff": replacement_diff(before, spec) if before else _compare.diff(before, spec, changed),
        }

    def absent(self, network):
        result = {"changed": network is not None, "changes": [], "network": {}}
        if network is not None:
            self.client.remove("/networks/" + network["Id"], self.module)
            result.update(changes=["network"], diff={"before": {"network": self.name}, "after": {}})
        return result


def build_argument_spec():
    return dict(
        _client.ARGUMENTS,
        name={"type": "str", "required": True, "aliases": ["network_name"]},
        scope={"type": "str", "choices": ["swarm", "global"]},
        state={"type": "str", "choices": ["present", "absent"], "default": "present"},
        driver={"type": "str", "choices": ["overlay", "macvlan", "ipvlan", "bridge"]},
        driver_options={"type": "dict"},
        attachable={"type": "bool"},
        internal={"type": "bool"},
        ingress={"type": "bool"},
        enable_ipv6={"type": "bool"},
        ipam_config={
            "type": "list",
            "elements": "dict",
            "options": {
                "subnet": {"type": "str", "required": True},
                "iprange": {"type": "str"},
                "gateway": {"type": "str"},
                "aux_addresses": {"type": "dict"},
            },
        },
        config_from={"type": "str"},
        labels={"type": "dict"},
        force={"type": "bool", "default": False},
    )


def main():
    module = _community_options.CompatibleModule((), _community_options.NETWORK, argument_spec=build_argument_spec(), supports_check_mode=True)
    _outcome.finish(module, "swarm_network " + module.params["name"], NetworkModule(module).run, assignments)


if __name__ == "__main__":
    main()
