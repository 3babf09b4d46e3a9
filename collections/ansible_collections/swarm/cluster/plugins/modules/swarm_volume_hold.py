#!/usr/bin/python
# SPDX-License-Identifier: Apache-2.0
# ruff: noqa: EXE001 - Ansible requires this shebang, and a file that is not executable
"""Keep a leader of 0.13 from having volumes deleted during an upgrade."""

from __future__ import annotations

DOCUMENTATION = r"""
module: swarm_volume_hold
short_description: (Internal) Keep a leader of 0.13 from having volumes deleted during an upgrade
version_added: 0.14.0
description:
  - Release 0.13 deletes an anonymous volume that no service has named for seven days.
    While a manager runs that release, services without replicas therefore name those volumes.
  - Once all managers are upgraded, the module removes these services.
  - Internal to this collection's playbooks.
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
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
- name: Keep the volumes that agents of 0.13 would delete
  swarm.cluster.swarm_volume_hold:
"""

RETURN = r"""
volumes:
  description: The volumes that these services name.
  returned: success
  type: list
  elements: str
"""

import itertools
from typing import Any

from ansible_collections.swarm.cluster.plugins.module_utils import _client, _outcome
from ansible_collections.swarm.cluster.plugins.module_utils._private_options import PrivateOptionsModule

Json = dict[str, Any]
PREFIX = "swarm-agent-upgrade-holds-volumes-"
MAX_MOUNTS = 200  # of a service
NO_IMAGE = "sha256:" + "0" * 64  # no registry is asked for an id


def has_older_manager(nodes: list[Json]) -> bool:
    managers = (node for node in nodes if node["Spec"]["Role"] == "manager" or node.get("ManagerStatus"))
    return any(node.get("Description", {}).get("AgentVersion", "").startswith("0.13.") for node in managers)


def list_threatened(volumes: list[Json]) -> set[str]:
    """A manager of 0.13 shows their ``Expiry``, and an upgraded one their ``Origin``."""
    return {one["Name"] for one in volumes for copy in one["Copies"] if "Expiry" in copy or "Origin" in copy}


def build_spec(service: str, names: list[str]) -> Json:
    mounts = [{"Type": "volume", "Source": name, "Target": f"/{name}", "ReadOnly": True} for name in names]
    return {
        "Name": service,
        "Mode": {"Replicated": {"Replicas": 0}},
        "TaskTemplate": {"ContainerSpec": {"Image": NO_IMAGE, "Mounts": mounts}},
    }


def run(client: _client.Client) -> Json:
    listed = client.get("/services") or ()
    services = {one["Spec"]["Name"]: one for one in listed if one["Spec"]["Name"].startswith(PREFIX)}
    if not has_older_manager(client.get("/nodes")):
        for service in services.values():
            client.change("DELETE", f"/services/{service['ID']}")
        return {"changed": bool(services), "volumes": []}
    containers = (one["Spec"]["TaskTemplate"]["ContainerSpec"] for one in services.values())
    held = {mount["Source"] for one in containers for mount in one.get("Mounts") or ()}
    new = sorted(list_threatened(client.get("/swarm-agent/volumes")) - held)
    free = (name for number in itertools.count(1) if (name := f"{PREFIX}{number}") not in services)
    for start in range(0, len(new), MAX_MOUNTS):
        client.change(
            "POST", "/services/create", body=build_spec(next(free), new[start : start + MAX_MOUNTS])
        )
    return {"changed": bool(new), "volumes": sorted(held.union(new))}


def main() -> None:
    module = PrivateOptionsModule(argument_spec=dict(_client.ARGUMENTS), supports_check_mode=True)
    _outcome.finish(module, "swarm_volume_hold", lambda: run(_client.Client.of(module)))


if __name__ == "__main__":
    main()
