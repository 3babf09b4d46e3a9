#!/usr/bin/python
# SPDX-License-Identifier: Apache-2.0
# ruff: noqa: EXE001 - Ansible requires this shebang, and a file that is not executable
"""List the services that will begin to wait for their data after an upgrade."""

from __future__ import annotations

DOCUMENTATION = r"""
module: swarm_upgrade_info
short_description: (Internal) List the services that will begin to wait for their data
version_added: 0.13.0
description:
  - Applies the new version's rules to the services and containers of a swarm below feature level 15.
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
- name: Find the services that will begin to wait for their data
  swarm.cluster.swarm_upgrade_info:
  register: upgrade
"""

RETURN = r"""
waiting:
  description: The data for which each of these services will wait, by the service's name.
  returned: success
  type: dict
lines:
  description: The same as text, with the way to opt out. Empty if there is no such service.
  returned: success
  type: list
  elements: str
"""

import base64
import json
import tempfile
from collections.abc import Iterator
from http import HTTPStatus
from typing import Any

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.swarm.cluster.plugins.module_utils import _client, _commands, _release_check
from ansible_collections.swarm.cluster.plugins.module_utils._client import ApiError
from ansible_collections.swarm.cluster.plugins.module_utils._private_options import PrivateOptionsModule

HEADING = "After the upgrade, these services wait for the node with their data, and no longer start empty:"
ADVICE = (
    "If a service's data is only a cache, give it the label swarm-agent.volume-affinity=prefer "
    "(in a Compose file, under deploy.labels). This restarts no task. "
    "An empty volume, or a host directory on a network file system, needs no label."
)


def is_upgraded(client: _client.Client) -> bool:
    level = _client.require_manager(client, any_release=True)["Swarm"]["FeatureLevel"]
    return bool(level > _release_check.PREVIOUS)


def list_containers(module: AnsibleModule, client: _client.Client) -> Iterator[dict[str, Any]]:
    """Yield the containers of all nodes. Only they show the volumes of images."""
    for node in client.get("/nodes"):
        if node["Status"]["State"] != "ready":
            continue
        try:
            yield from client.get(f"/swarm-agent/nodes/{node['ID']}/engine/containers", {"all": "1"}) or ()
        except ApiError as error:
            module.warn(
                f"cannot list the containers on {node['Description']['Hostname']}, so services with "
                f"anonymous volumes there also begin to wait for their data, but are not listed: {error}"
            )


def list_volumes(client: _client.Client) -> list[dict[str, Any]]:
    try:
        return list(client.get("/swarm-agent/volumes"))
    except ApiError as error:
        if error.status != HTTPStatus.NOT_FOUND:  # the first releases track no volumes
            raise
        return []


def find_waiting(module: AnsibleModule, client: _client.Client) -> dict[str, list[str]]:
    responses = {
        "services": client.get("/services"),
        "containers": list(list_containers(module, client)),
        "listed": list_volumes(client),
    }
    with tempfile.NamedTemporaryFile(suffix=".zip") as program:
        program.write(base64.b64decode(module.params["program"]))
        program.flush()
        done = _commands.run([module.params["python"], "-I", "-B", program.name], data=json.dumps(responses))
    if done.returncode:
        raise OSError(done.stderr.strip().rpartition("\n")[2] or f"exit code {done.returncode}")
    return dict(json.loads(done.stdout))


def format_lines(waiting: dict[str, list[str]]) -> list[str]:
    rows = [f"  {name}: {', '.join(data)}" for name, data in waiting.items()]
    return [HEADING, *rows, ADVICE] if rows else []


def main() -> None:
    spec = {
        **_client.ARGUMENTS,
        "python": {"type": "path", "default": "/opt/swarm-agent/current/bin/python3"},
        "source": {"type": "str"},
        "program": {"type": "str", "no_log": True},
    }
    module = PrivateOptionsModule(argument_spec=spec, supports_check_mode=True)
    client, waiting = _client.Client.of(module), {}
    try:
        if module.params["program"]:
            waiting = find_waiting(module, client)
        elif not is_upgraded(client):
            module.exit_json(changed=False, waiting={}, lines=[], needs_program=True)
    except (ApiError, OSError) as error:
        module.warn(f"cannot list the services that will begin to wait for their data: {error}")
    module.exit_json(changed=False, waiting=waiting, lines=format_lines(waiting))


if __name__ == "__main__":
    main()
