# SPDX-License-Identifier: Apache-2.0
"""The nodes of a swarm as hosts."""

from __future__ import annotations

DOCUMENTATION = r"""
name: swarm
short_description: The nodes of a swarm as hosts
version_added: 0.1.0
description:
  - Queries a manager for the swarm's nodes. Host names match C(docker node ls).
  - They are in the groups C(managers) and C(workers), so that C(swarm.cluster.site) and other playbooks of this collection can use them, and in groups for
    their state (C(state_ready), C(state_down)), availability (C(availability_drain)), engine (C(engine_26_1_5)) and labels (C(label_zone_a) for the label
    C(zone=a)).
  - Nodes with the label C(swarm-agent.proxy=true) are also in C(swarm_proxies).
  - The groups C(managers) and C(workers) have C(swarm_keep_settings=true), so hosts keep each setting whose variable you do not define.
  - The variable C(cluster_node) of each host has its C(id), C(role), C(leader), C(state), C(availability), C(engine) and C(labels).
  - The file's name must end with C(swarm.yml) or C(swarm.yaml).
extends_documentation_fragment:
  - constructed
  - inventory_cache
options:
  plugin:
    description: Must be V(swarm.cluster.swarm).
    type: str
    required: true
    choices: [swarm.cluster.swarm]
  managers:
    description:
      - Managers, such as V(ssh://root@10.0.0.11). The first reachable one is used.
      - Other forms are V(unix:///run/swarm-agent/docker.sock), on a manager itself, and V(tcp://10.0.0.11:2376), with O(certificates).
    type: list
    elements: str
    required: true
  managers_group:
    description: The group of the managers. Hosts get any other name than the default as C(swarm_managers_group).
    type: str
    default: managers
    version_added: 0.9.0
  workers_group:
    description: The group of the workers. Hosts get any other name than the default as C(swarm_workers_group).
    type: str
    default: workers
    version_added: 0.9.0
  proxies_group:
    description: The group of the proxy hosts. Hosts get any other name than the default as C(swarm_proxies_group).
    type: str
    default: swarm_proxies
    version_added: 0.9.0
  use_ssh_client:
    description:
      - Connect with the C(ssh) program instead of Paramiko. It reads all of your SSH configuration.
      - Set this if a manager is a C(Host) alias with capital letters, which the Docker SDK otherwise looks up in lower case.
    type: bool
    default: false
  certificates:
    description:
      - Directory with C(ca.pem), C(cert.pem) and C(key.pem), for addresses with C(tcp).
    type: path
  timeout:
    description: Timeout for each manager, in seconds.
    type: int
    default: 30
requirements:
  - docker 7 or newer, and paramiko, on the controller
notes:
  - Of several nodes with one host name, only the newest that is not down becomes a host. A warning names the others.
  - C(ansible-playbook) uses the cache only if no manager is reachable, because an outdated list would undo promotions and
    removals of nodes. This collection's playbooks then refuse to run.
  - Install the requirements into Ansible's own environment, with C(pip install docker paramiko) or
    C(pipx inject ansible-core docker paramiko).
  - With SSH, the manager's host key must be in C(~/.ssh/known_hosts), and C(docker node ls) must work for
    the user without C(sudo).
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
# inventories/live/swarm.yml
plugin: swarm.cluster.swarm
managers:
  - ssh://root@10.0.0.11
  - ssh://root@10.0.0.12
compose:
  ansible_user: "'root'"
groups:
  old_engines: cluster_node.engine is version('26', '<')
"""

import importlib.util
import os

from ansible import context
from ansible.errors import AnsibleParserError
from ansible.module_utils.basic import missing_required_lib
from ansible.module_utils.common.text.converters import to_native
from ansible.plugins.inventory import BaseInventoryPlugin, Cacheable, Constructable
from ansible_collections.swarm.cluster.plugins.plugin_utils.inventory_groups import DEFAULTS, VARIABLES, GroupNames

try:
    import docker
    import docker.errors
    import docker.tls

    MISSING = None
except ImportError as error:
    MISSING = error

VERSION = "1.41"


class InventoryModule(BaseInventoryPlugin, Constructable, Cacheable):
    NAME = "swarm.cluster.swarm"

    def verify_file(self, path):
        return super().verify_file(path) and path.endswith(("swarm.yml", "swarm.yaml"))

    def parse(self, inventory, loader, path, cache=True):
        super().parse(inventory, loader, path, cache)
        if MISSING is not None:
            raise AnsibleParserError(missing_required_lib("docker")) from MISSING
        self._read_config_data(path)
        key = self.get_cache_key(path)
        has_cache = self.get_option("cache")
        nodes = self._cache.get(key) if cache and has_cache else None
        # Only ansible-playbook has this option.
        if nodes is None or "start_at_task" in context.CLIARGS:
            try:
                nodes = self.ask()
            except AnsibleParserError as error:
                if nodes is None:
                    raise
                self.display.warning("using the cached nodes, because %s" % error)
                self.inventory.set_variable("all", "cluster_inventory_cached", True)
            if has_cache:
                self._cache[key] = nodes
        names = GroupNames(*(self._sanitize_group_name(self.get_option(kind + "_group")) for kind in GroupNames._fields))
        for group in (names.managers, names.workers):
            self.inventory.add_group(group)
            for variable, name in zip(VARIABLES, names) if names != DEFAULTS else ():
                self.inventory.set_variable(group, variable, name)
            self.inventory.set_variable(group, "swarm_keep_settings", True)
        for node in current(nodes):
            self.add(node)
            for other in list_namesakes(node, nodes):
                self.display.warning(
                    "the inventory leaves out node %s (%s), because node %s (%s) also has the host name %s: rename one of the hosts, "
                    "or remove the node of a host that is gone"
                    % (other["ID"], other["Status"]["Addr"], node["ID"], node["Status"]["Addr"], node["Description"]["Hostname"])
                )

    def ask(self):
        """The nodes, from the first manager that answers."""
        reasons = []
        for url in self.get_option("managers"):
            try:
                return self.nodes_of(url)
            # Whatever goes wrong with one manager, there is the next one; Paramiko and requests have many exceptions.
            except Exception as error:
                reasons.append("%s: %s" % (url, to_native(error) or type(error).__name__))
        raise AnsibleParserError("no manager of the swarm is reachable. " + "; ".join(reasons))

    def nodes_of(self, url):
        if url.startswith("ssh://") and not importlib.util.find_spec("paramiko"):
            raise AnsibleParserError(missing_required_lib("paramiko", reason="for ssh:// addresses"))
        tls = False
        if self.get_option("certificates"):
            ca, cert, key = (os.path.join(self.get_option("certificates"), name) for name in ("ca.pem", "cert.pem", "key.pem"))
            tls = docker.tls.TLSConfig(client_cert=(cert, key), ca_cert=ca, verify=True)
        client = docker.APIClient(
            base_url=url, version=VERSION, timeout=self.get_option("timeout"), tls=tls, use_ssh_client=self.get_option("use_ssh_client")
        )
        try:
            return client.nodes()
        finally:
            client.close()

    def add(self, node):
        name, spec = node["Description"]["Hostname"], node["Spec"]
        about = {
            "id": node["ID"],
            "role": spec["Role"],
            "leader": bool((node.get("ManagerStatus") or {}).get("Leader")),
            "state": node["Status"]["State"],
            "availability": spec["Availability"],
            "engine": node["Description"]["Engine"]["EngineVersion"],
            "labels": spec.get("Labels") or {},
        }
        self.inventory.add_host(name)
        self.inventory.set_variable(name, "ansible_host", node["Status"]["Addr"])
        self.inventory.set_variable(name, "cluster_node", about)
        groups = [self.get_option(spec["Role"] + "s_group")] + ["%s_%s" % (key, about[key]) for key in ("state", "availability", "engine")]
        groups += ["label_%s_%s" % pair if pair[1] else "label_" + pair[0] for pair in about["labels"].items()]
        if about["labels"].get("swarm-agent.proxy") == "true":
            groups.append(self.get_option("proxies_group"))
        for group in groups:
            self.inventory.add_host(name, self.inventory.add_group(self._sanitize_group_name(group)))
        strict = self.get_option("strict")
        variables = self.inventory.get_host(name).get_vars()
        self._set_composite_vars(self.get_option("compose"), variables, name, strict=strict)
        self._add_host_to_composed_groups(self.get_option("groups"), variables, name, strict=strict)
        self._add_host_to_keyed_groups(self.get_option("keyed_groups"), variables, name, strict=strict)


def list_namesakes(node, nodes):
    """Return the other nodes with this one's host name, except for former nodes at the same address."""
    named = [one for one in nodes if one is not node and one["Description"]["Hostname"] == node["Description"]["Hostname"]]
    return [one for one in named if one["Status"]["State"] != "down" or one["Status"]["Addr"] != node["Status"]["Addr"]]


def current(nodes):
    """One node for each host name: a host that joined again has left a node that is down behind."""
    found = {}
    for node in sorted(nodes, key=lambda node: (node["Status"]["State"] != "down", node["CreatedAt"])):
        found[node["Description"]["Hostname"]] = node
    return [found[name] for name in sorted(found)]
