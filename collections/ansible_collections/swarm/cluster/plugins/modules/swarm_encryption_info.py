#!/usr/bin/python
# SPDX-License-Identifier: Apache-2.0
# ruff: noqa: EXE001 - Ansible requires this shebang, and a file that is not executable
"""Report whether the swarm encrypts the traffic between its nodes, and wait until its tunnels work."""

from __future__ import annotations

DOCUMENTATION = r"""
module: swarm_encryption_info
short_description: (Internal) Report whether the swarm encrypts, and wait until its tunnels work
version_added: 0.13.0
description:
  - Must run on a manager.
  - Internal to this collection's playbooks.
extends_documentation_fragment:
  - swarm.cluster.connection
  - swarm.cluster.attributes
  - swarm.cluster.attributes.read_only
options:
  wait_timeout:
    description:
      - Seconds to wait until the swarm encrypts and packets pass between its nodes, before failing.
      - It does not wait for a swarm that has opted out.
      - With V(0), it only reports the state.
    type: int
    default: 0
  partial:
    description: Whether the run omits hosts. If so, it does not wait while the nodes differ in version.
    type: bool
    default: false
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
- name: Wait until the encrypted tunnels work
  swarm.cluster.swarm_encryption_info:
    wait_timeout: 120
"""

RETURN = r"""
encryption:
  description:
    - The C(state), the swarm's feature C(level), and the C(reason) for which it waits.
    - The state is V(on), V(off), V(pending), or V(unsupported) if the manager's release has no default.
  returned: success
  type: dict
summary:
  description: The outcome of the wait, as a sentence.
  returned: with O(wait_timeout)
  type: str
"""

import time
from typing import Any

from ansible_collections.swarm.cluster.plugins.module_utils import _client, _encryption, _outcome
from ansible_collections.swarm.cluster.plugins.module_utils._private_options import PrivateOptionsModule

Json = dict[str, Any]
INTERVAL_S = 1.0
MAX_LISTED = 6
ENCRYPTED = "All traffic between the nodes is encrypted."
UNENCRYPTED = "The traffic between the nodes is not encrypted"


def describe_lost_paths(report: Json, ready: set[str]) -> str:
    """Return what keeps the doctor's report from proving that packets pass between the ready nodes."""
    lost = [
        f"from {path['From']} to {path['To']}"
        for path in report["Paths"]
        if path["LatencyMs"] is None and {path["From"], path["To"]} <= ready
    ]
    if lost:
        return "packets are lost in the encrypted tunnels " + ", ".join(lost[:MAX_LISTED])
    if len(ready) > 1 and (report["Examined"] < len(ready) or not report["Measured"]):
        return "not all nodes have tested their encrypted tunnels"
    return ""


def judge(client: _client.Client, encryption: Json, *, is_partial: bool) -> tuple[str, str]:
    """Return either the outcome, or what is still awaited."""
    if encryption["state"] == "off":
        return f"{UNENCRYPTED}, because the swarm has opted out.", ""
    nodes = client.get("/nodes")
    ready = [node["Description"] for node in nodes if node["Status"]["State"] == "ready"]
    if encryption["state"] == "on":
        awaited = describe_lost_paths(client.get("/swarm-agent/doctor"), {one["Hostname"] for one in ready})
        return "" if awaited else ENCRYPTED, awaited
    # A node that is down may be among those that the run leaves out.
    compared = [node["Description"] for node in nodes] if is_partial else ready
    if len({one.get("AgentVersion") for one in compared}) > 1:
        if is_partial:
            return f"{UNENCRYPTED} yet. Encryption begins when all nodes are upgraded.", ""
        return "", f"encryption has not begun: {encryption['reason'] or 'not all nodes are upgraded'}"
    return "", f"encryption has not begun: {encryption['reason'] or 'the leader has not switched yet'}"


def inspect(client: _client.Client, wait_s: float, *, is_partial: bool = False) -> Json:
    deadline = time.monotonic() + wait_s
    while True:
        # Without a wait, this is the check before an upgrade.
        swarm = _client.require_manager(client, any_release=not wait_s)["Swarm"]
        encryption = _encryption.read_state(client, swarm)
        if not wait_s:
            return {"changed": False, "encryption": encryption}
        summary, awaited = judge(client, encryption, is_partial=is_partial)
        if summary:
            return {"changed": False, "encryption": encryption, "summary": summary}
        if time.monotonic() >= deadline:
            raise _client.ApiError(
                f"after {wait_s} s, {awaited}. Correct what `swarmctl doctor` reports, and run the playbook "
                f"again. {_encryption.OPT_OUT}"
            )
        time.sleep(INTERVAL_S)


def main() -> None:
    spec = {
        **_client.ARGUMENTS,
        "wait_timeout": {"type": "int", "default": 0},
        "partial": {"type": "bool", "default": False},
    }
    module = PrivateOptionsModule(argument_spec=spec, supports_check_mode=True)
    client = _client.Client.of(module)
    _outcome.finish(
        module,
        "swarm_encryption_info",
        lambda: inspect(client, module.params["wait_timeout"], is_partial=module.params["partial"]),
    )


if __name__ == "__main__":
    main()
