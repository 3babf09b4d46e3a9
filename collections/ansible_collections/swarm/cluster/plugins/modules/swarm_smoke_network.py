#!/usr/bin/python
# SPDX-License-Identifier: Apache-2.0
# ruff: noqa: EXE001 - Ansible requires this shebang, and a file that is not executable
"""Create or remove the temporary network of a run's smoke tests."""

from __future__ import annotations

DOCUMENTATION = r"""
module: swarm_smoke_network
short_description: (Internal) Create or remove the temporary network of a run's smoke tests
version_added: 0.12.0
description:
  - Each run has its own network, so that it cannot remove that of a simultaneous run.
  - The creation also removes the networks that interrupted runs have left, once they are ten minutes old.
  - Internal to this collection's playbooks.
extends_documentation_fragment:
  - swarm.cluster.connection
  - swarm.cluster.attributes
attributes:
  check_mode:
    support: none
  diff_mode:
    support: none
  idempotent:
    support: full
options:
  run_id:
    description: Any text that identifies the run.
    type: str
    required: true
  state:
    description: Whether the network must exist. The removal waits up to 30 s for its containers.
    type: str
    choices: [present, absent]
    default: present
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
- name: Create a temporary overlay network
  swarm.cluster.swarm_smoke_network:
    run_id: "{{ ansible_facts.cluster_host.run_id }}"
"""

RETURN = r"""
name:
  description: The network's name.
  returned: success
  type: str
"""

import contextlib
import hashlib
import re
import time
from datetime import datetime, timedelta
from http import HTTPStatus
from typing import Any

from ansible_collections.swarm.cluster.plugins.module_utils import _client
from ansible_collections.swarm.cluster.plugins.module_utils._client import ApiError
from ansible_collections.swarm.cluster.plugins.module_utils._private_options import PrivateOptionsModule

PREFIX = "swarm-agent-smoke-test-"
# A batch of smoke tests has reached all its timeouts by then.
LIFETIME = timedelta(minutes=10)
REMOVAL_TIMEOUT_S = 30
POLL_INTERVAL_S = 0.5


def list_leftovers(networks: list[dict[str, Any]], own: str) -> list[str]:
    """Return the test networks that have outlived any run. All creation times are from the leader's clock."""
    created = {
        network["Name"]: datetime.fromisoformat(network["Created"][:19])
        for network in networks
        if re.fullmatch(PREFIX + "[0-9a-f]{12}", network["Name"])
    }
    return [name for name, moment in created.items() if own in created and created[own] - moment > LIFETIME]


def create(client: _client.Client, name: str) -> None:
    try:
        client.call("POST", "/networks/create", body={"Name": name, "Driver": "overlay", "Attachable": True})
    except ApiError as error:
        if error.status != HTTPStatus.CONFLICT:
            raise
    for leftover in list_leftovers(client.get("/networks"), name):
        with contextlib.suppress(
            ApiError
        ):  # it may still have a container, which its host's next test removes
            client.call("DELETE", f"/networks/{leftover}")


def remove(client: _client.Client, name: str) -> None:
    deadline = time.monotonic() + REMOVAL_TIMEOUT_S
    while True:
        try:
            client.call("DELETE", f"/networks/{name}")
        except ApiError as error:
            if error.status == HTTPStatus.NOT_FOUND:
                return
            if error.status != HTTPStatus.BAD_REQUEST or time.monotonic() >= deadline:
                raise
            time.sleep(POLL_INTERVAL_S)
        else:
            return


def main() -> None:
    spec = {
        **_client.ARGUMENTS,
        "run_id": {"type": "str", "required": True},
        "state": {"type": "str", "choices": ["present", "absent"], "default": "present"},
    }
    module = PrivateOptionsModule(argument_spec=spec)
    name = PREFIX + hashlib.sha256(module.params["run_id"].encode()).hexdigest()[:12]
    try:
        (create if module.params["state"] == "present" else remove)(_client.Client.of(module), name)
    except ApiError as error:
        module.fail_json(msg=f"swarm_smoke_network: {name}: {error}")
    module.exit_json(changed=False, name=name)


if __name__ == "__main__":
    main()
