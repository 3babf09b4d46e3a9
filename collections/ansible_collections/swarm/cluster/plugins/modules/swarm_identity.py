#!/usr/bin/python
# SPDX-License-Identifier: Apache-2.0
# ruff: noqa: EXE001 - Ansible requires this shebang, and a file that is not executable
"""Create, change, revoke or remove identities of API clients."""

from __future__ import annotations

DOCUMENTATION = r"""
module: swarm_identity
short_description: Manage identities with limited, revocable access to the swarm
version_added: 0.6.0
description:
  - An identity has a role, stacks, an expiry and keys. C(swarmctl identity issue) makes its client
    certificates, which this module leaves alone unless it revokes or removes the identity.
  - A revoked SSH key stays revoked. Declaring it only causes a warning.
  - Must run on a manager, or with an admin's O(context).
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
  name:
    description: Name of the identity. Either this or O(identities) is required.
    type: str
  state:
    description:
      - V(present), the default, creates the identity or changes the options that are given.
      - V(revoked) revokes all its keys for good. V(absent) also removes it.
    type: str
    choices: [present, revoked, absent]
  role:
    description: What it may do. Required for a new identity.
    type: str
    choices: [viewer, deployer, admin]
  stacks:
    description: Names of its stacks. A viewer may have V(*) for all, and an admin has none.
    type: list
    elements: str
  expires:
    description: A date, which means its start in UTC, or an RFC 3339 time. Required for a new identity.
    type: str
  ssh_keys:
    description: Public keys, each a line of a C(.pub) file. They replace its SSH keys.
    type: list
    elements: str
  identities:
    description:
      - Several identities by name, each with the options above. Here, one without C(ssh_keys) has none.
      - Identities of the swarm that are not listed stay, and cause a warning.
    type: dict
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
- name: Let the support team read the shop's logs
  swarm.cluster.swarm_identity:
    name: support
    role: viewer
    stacks: [shop]
    expires: "2030-06-30"
    ssh_keys: ["{{ lookup('ansible.builtin.file', 'keys/support.pub') }}"]
"""

RETURN = r"""
changes:
  description: What was changed.
  returned: success
  type: list
  elements: str
  sample: ["support: role: viewer -> deployer"]
"""

import time
from typing import Any
from urllib.parse import quote

from ansible.module_utils.basic import AnsibleModule
from ansible.module_utils.common.arg_spec import ArgumentSpecValidator
from ansible_collections.swarm.cluster.plugins.module_utils import _client, _outcome
from ansible_collections.swarm.cluster.plugins.module_utils._private_options import PrivateOptionsModule

PATH = "/swarm-agent/identities"
LEVEL = 8
LEVEL_TIMEOUT_S = 15
OPTIONS = {
    "state": {"type": "str", "choices": ["present", "revoked", "absent"]},
    "role": {"type": "str", "choices": ["viewer", "deployer", "admin"]},
    "stacks": {"type": "list", "elements": "str"},
    "expires": {"type": "str"},
    "ssh_keys": {"type": "list", "elements": "str", "no_log": False},
}


def list_wanted(params: dict[str, Any]) -> dict[str, dict[str, Any]]:
    if params["identities"] is None:
        return {params["name"]: params}
    wanted = {}
    for name, given in params["identities"].items():
        if not isinstance(given, dict):
            raise _client.ApiError(f"identity {name} must be a mapping with role, stacks and expires")
        result = ArgumentSpecValidator(OPTIONS).validate(given)
        if result.error_messages:
            raise _client.ApiError(f"identity {name}: {'; '.join(result.error_messages)}")
        options = result.validated_parameters
        wanted[str(name)] = {**options, "ssh_keys": options["ssh_keys"] or []}
    return wanted


def wait_for_level(client: _client.Client) -> None:
    """The level rises shortly after the last manager's upgrade."""
    deadline = time.monotonic() + LEVEL_TIMEOUT_S
    while _client.require_manager(client)["Swarm"].get("FeatureLevel", 1) < LEVEL:
        if time.monotonic() > deadline:
            raise _client.ApiError(f"identities need feature level {LEVEL}: upgrade all managers", 501)
        time.sleep(0.5)


def apply(client: _client.Client, name: str, options: dict[str, Any], found: Any) -> Any:
    """``found``: the identity as the swarm has it, or None."""
    path, state = f"{PATH}/{quote(name, safe='')}", options["state"] or "present"
    if state == "present":
        fields = {"Role": "role", "Stacks": "stacks", "Expires": "expires", "SSHKeys": "ssh_keys"}
        return client.change("POST", path, body={field: options[key] for field, key in fields.items()})
    if found is None:
        return {"Changes": [], "Warnings": [f"there is no identity {name}"] if state == "revoked" else []}
    if state == "absent":
        return client.change("DELETE", path)
    if client.check_mode:
        return {"Changes": [f"revoked key {key['Fingerprint']}" for key in found["Keys"]], "Warnings": []}
    return client.call("POST", f"{path}/revoke", body={})


def settle(module: AnsibleModule) -> dict[str, Any]:
    client, wanted = _client.Client.of(module), list_wanted(module.params)
    if any(not name for name in wanted):
        raise _client.ApiError("the name of an identity is empty")
    wait_for_level(client)
    found = {one["Name"]: one for one in client.get(PATH)}
    changes, errors = [], []
    for name, options in wanted.items():
        try:
            answer = apply(client, name, options, found.get(name))
        except _client.Unreachable:
            raise
        except _client.ApiError as error:  # a mistake in one entry must not delay another's revocation
            errors.append(f"identity {name}: {error}")
            continue
        changes += [f"{name}: {change}" for change in answer["Changes"]]
        for warning in answer["Warnings"]:
            module.warn(warning)
    if errors:
        module.fail_json(msg=f"swarm_identity: {'; '.join(errors)}", changed=bool(changes), changes=changes)
    if module.params["identities"] is not None and (others := sorted(found.keys() - wanted.keys())):
        module.warn(
            f"these identities are not declared, and keep their access: {', '.join(others)}. "
            "Declare them, with state absent to remove them"
        )
    return {"changed": bool(changes), "changes": changes}


def main() -> None:
    module = PrivateOptionsModule(
        argument_spec={
            **_client.ARGUMENTS,
            **OPTIONS,
            "name": {"type": "str"},
            "identities": {"type": "dict"},
        },
        required_one_of=[("name", "identities")],
        mutually_exclusive=[("identities", option) for option in ("name", *OPTIONS)],
        supports_check_mode=True,
    )
    _outcome.finish(module, "swarm_identity", lambda: settle(module))


if __name__ == "__main__":
    main()
