#!/usr/bin/python
# SPDX-License-Identifier: Apache-2.0
# ruff: noqa: EXE001 - Ansible requires this shebang, and a file that is not executable
"""List the required actions of an upgrade that concern this swarm."""

from __future__ import annotations

DOCUMENTATION = r"""
module: swarm_upgrade_info
short_description: (Internal) List the required actions of an upgrade that concern this swarm
version_added: 0.13.0
description:
  - Applies the new version's rules to the state of a swarm at the previous feature level.
  - It reads that state as a backup, which the audit log records, and which it writes to no file.
  - Must run on a manager. What cannot be read gets a warning, so that it does not prevent an upgrade.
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
options:
  python:
    description: The installed agent's Python, which has the packages that the rules need.
    type: path
    default: /opt/swarm-agent/current/bin/python3
  source:
    description: A checkout or wheel of swarm-agent on the controller. By default, the collection's own.
    type: str
  program:
    description: Set by the action plugin.
    type: str
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
- name: Find the required actions that concern this swarm
  swarm.cluster.swarm_upgrade_info:
  register: upgrade
"""

RETURN = r"""
actions:
  description: The services or volumes that each action concerns, by its title.
  returned: success
  type: dict
lines:
  description: The same as text, with the steps to take. Empty at any other level, or after a failure.
  returned: success
  type: list
  elements: str
"""

import base64
import json
import os
import tempfile
from collections.abc import Iterator
from typing import Any

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.swarm.cluster.plugins.module_utils import (
    _client,
    _commands,
    _metadata,
)
from ansible_collections.swarm.cluster.plugins.module_utils._client import ApiError
from ansible_collections.swarm.cluster.plugins.module_utils._private_options import PrivateOptionsModule
from ansible_collections.swarm.cluster.plugins.module_utils._shared.client import release_check

WHAT_IF_TIMEOUT_S = 330  # the agent's own timeout is shorter


def is_at_previous_level(client: _client.Client) -> bool:
    level = _client.require_manager(client, any_release=True)["Swarm"]["FeatureLevel"]
    return bool(level == release_check.PREVIOUS)


def list_containers(module: AnsibleModule, client: _client.Client, nodes: list[Any]) -> Iterator[Any]:
    """Yield the containers of all nodes. Only they show the volumes of images."""
    for node in nodes:
        if node["Status"]["State"] != "ready":
            continue
        try:
            yield from client.get(f"/swarm-agent/nodes/{node['ID']}/engine/containers", {"all": "1"}) or ()
        except ApiError as error:
            module.warn(
                f"cannot list the containers on {node['Description']['Hostname']}, so the required "
                f"actions may omit services with anonymous volumes there: {error}"
            )


def simulate_losses(module: AnsibleModule, client: _client.Client) -> list[dict[str, Any]]:
    """Return what the old leader would do after the loss of each host."""
    patient = _client.Client(client.path, timeout=max(client.timeout, WHAT_IF_TIMEOUT_S))
    try:
        return list(patient.get("/swarm-agent/what-if"))
    except ApiError as error:
        module.warn(f"cannot simulate lost hosts, so the listed services may wait already: {error}")
        return []


def fetch_report(module: AnsibleModule, client: _client.Client) -> dict[str, Any]:
    """Run the new rules on a backup of the state, which stays in this host's memory."""
    key = "SWMBAK-1-" + base64.b64encode(os.urandom(32)).decode().rstrip("=")
    backup = client.call("POST", "/swarm-agent/backup", body={"Key": key}, raw=True)
    responses = {
        "key": key,
        "backup": base64.b64encode(backup).decode(),
        "volumes": client.get("/swarm-agent/volumes"),
        "containers": list(list_containers(module, client, client.get("/nodes"))),
        "losses": simulate_losses(module, client),
        "cloud": _metadata.find_cloud(),
    }
    with tempfile.NamedTemporaryFile(suffix=".zip") as program:
        program.write(base64.b64decode(module.params["program"]))
        program.flush()
        done = _commands.run([module.params["python"], "-I", "-B", program.name], data=json.dumps(responses))
    if done.returncode:
        raise OSError(done.stderr.strip().rpartition("\n")[2] or f"exit code {done.returncode}")
    return dict(json.loads(done.stdout))


def main() -> None:
    spec = {
        **_client.ARGUMENTS,
        "python": {"type": "path", "default": "/opt/swarm-agent/current/bin/python3"},
        "source": {"type": "str"},
        "program": {"type": "str", "no_log": True},
    }
    module = PrivateOptionsModule(argument_spec=spec, supports_check_mode=True)
    client = _client.Client.of(module)
    report: dict[str, Any] = {"actions": {}, "lines": []}
    try:
        if module.params["program"]:
            report = fetch_report(module, client)
        elif is_at_previous_level(client):
            module.exit_json(changed=False, needs_program=True, **report)
    except (ApiError, OSError) as error:
        module.warn(
            f"cannot list the required actions, so read them with swarmctl help changelog.md: {error}"
        )
    module.exit_json(changed=False, **report)


if __name__ == "__main__":
    main()
