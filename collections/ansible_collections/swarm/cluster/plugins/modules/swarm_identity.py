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
  - An identity has a role, stacks or services, an expiry and keys. C(swarmctl identity issue) makes its
    client certificates, which this module leaves alone unless it suspends, revokes or removes the
    identity.
  - A revoked SSH key stays revoked. Declaring it only causes a warning.
  - Must run on a manager, or with an admin's O(context).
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
  services:
    description:
      - Names of its services, in place of O(stacks). They need not exist yet.
      - A deployer may change their images within the present repositories, scale, restart and roll them back.
    type: list
    elements: str
    version_added: 0.13.0
  privileged_services:
    description:
      - Those of O(services) that may get a new image although they have Docker's socket, a system path, a
        device, a host's namespace or added privileges. This makes the identity root on their hosts.
      - With O(services), the default is none.
    type: list
    elements: str
    version_added: 0.13.0
  expires:
    description: A date, which means its start in UTC, or an RFC 3339 time. Required for a new identity.
    type: str
  ssh_keys:
    description: Public keys, each a line of a C(.pub) file. They replace its SSH keys.
    type: list
    elements: str
  confirmed_keys:
    description: Fingerprints of its certificates that may work again after a recovery of the swarm.
    type: list
    elements: str
    version_added: 0.13.0
  identities:
    description:
      - Several identities by name, each with the options above. Here, one without C(ssh_keys) has none.
      - Identities that are not listed and have no owner stay, and cause a warning.
    type: dict
  owner:
    description:
      - A name for the source of O(identities). The identities and SSH keys that it has listed earlier and no
        longer lists are suspended until they return. Those of other owners stay, as do those added by hand.
    type: str
    version_added: 0.13.0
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

- name: Let a CI job release two services
  swarm.cluster.swarm_identity:
    name: ci
    role: deployer
    services: [web, worker]
    expires: "2030-06-30"
    ssh_keys: ["{{ lookup('ansible.builtin.file', 'keys/ci.pub') }}"]
"""

RETURN = r"""
changes:
  description: What was changed.
  returned: success
  type: list
  elements: str
  sample: ["support: role: viewer -> deployer"]
"""

from typing import Any
from urllib.parse import quote

from ansible.module_utils.basic import AnsibleModule
from ansible.module_utils.common.arg_spec import ArgumentSpecValidator
from ansible_collections.swarm.cluster.plugins.module_utils import _client, _outcome, _workload_record
from ansible_collections.swarm.cluster.plugins.module_utils._private_options import PrivateOptionsModule

PATH = "/swarm-agent/identities"
OPTIONS = {
    "state": {"type": "str", "choices": ["present", "revoked", "absent"]},
    "role": {"type": "str", "choices": ["viewer", "deployer", "admin"]},
    "stacks": {"type": "list", "elements": "str"},
    "services": {"type": "list", "elements": "str"},
    "privileged_services": {"type": "list", "elements": "str"},
    "expires": {"type": "str"},
    "ssh_keys": {"type": "list", "elements": "str", "no_log": False},
    "confirmed_keys": {"type": "list", "elements": "str", "no_log": False},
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
        wanted[str(name)]["privileged_services"] = options["privileged_services"] or []
    return wanted


def find_shared_keys(wanted: dict[str, dict[str, Any]]) -> dict[str, str]:
    """Return the entries that have an SSH key of an earlier entry, each with that entry's name."""
    holders: dict[tuple[str, ...], str] = {}
    shared = {}
    for name, options in wanted.items():
        for key in options["ssh_keys"] or () if options["state"] in (None, "present") else ():
            if (first := holders.setdefault(tuple(key.split()[:2]), name)) != name:
                shared[name] = first
    return shared


def locate(name: str) -> str:
    return f"{PATH}/{quote(name, safe='')}"


def declare(client: _client.Client, name: str, options: dict[str, Any], found: Any, owner: str | None) -> Any:
    fields = {"Role": "role", "Stacks": "stacks", "Expires": "expires", "SSHKeys": "ssh_keys"}
    fields |= {"Services": "services", "PrivilegedServices": "privileged_services"}
    body = {field: options[key] for field, key in fields.items()}
    answer = client.change("POST", locate(name), body={**body, "Owner": owner} if owner else body)
    states = {key["Fingerprint"]: key["State"] for key in found["Keys"]} if found else {}
    # In check mode, the swarm has not resumed it, and would refuse the confirmation.
    is_undecided = client.check_mode and owner and found and found["Suspended"]
    for key in () if is_undecided else options["confirmed_keys"] or ():
        if key not in states:
            answer["Warnings"].append(f"identity {name} has no key {key}: delete it from confirmed_keys")
        elif states[key] != "active":
            answer["Changes"] += client.change("POST", f"{locate(name)}/confirm", body={"Key": key})[
                "Changes"
            ]
    return answer


def apply(client: _client.Client, name: str, options: Any, found: Any, owner: str | None) -> Any:
    """``options``: None if the owner no longer lists the identity. ``found``: the stored one, or None."""
    if options is None:
        return client.change("POST", f"{locate(name)}/withdraw", body={"Owner": owner})
    state = options["state"] or "present"
    if state == "present":
        return declare(client, name, options, found, owner)
    if found is None:
        return {"Changes": [], "Warnings": [f"there is no identity {name}"] if state == "revoked" else []}
    if state == "absent":
        return client.change("DELETE", locate(name))
    if client.check_mode:
        return {"Changes": [f"revoked key {key['Fingerprint']}" for key in found["Keys"]], "Warnings": []}
    return client.call("POST", f"{locate(name)}/revoke", body={})


def describe_unlisted(unlisted: list[Any], owner: str | None) -> list[str]:
    """Return warnings about the unlisted identities that keep their access, except those of other owners."""
    warnings = [
        f"identity {one['Name']} keeps its access, because these owners still declare it: {', '.join(others)}"
        for one in unlisted
        if owner in one.get("Owners", ()) and (others := [other for other in one["Owners"] if other != owner])
    ]
    if names := [
        one["Name"] for one in unlisted if not one.get("Suspended") and not (owner and one["Owners"])
    ]:
        warnings.append(
            f"these identities are not declared, and keep their access: {', '.join(names)}. "
            "Declare them, with state absent to remove them"
        )
    return warnings


def settle(module: AnsibleModule) -> dict[str, Any]:
    client, wanted = _client.Client.of(module), list_wanted(module.params)
    if any(not name for name in wanted):
        raise _client.ApiError("the name of an identity is empty")
    if module.params["owner"] is not None:
        _workload_record.check_owner(module.params["owner"])
    _client.require_manager(client)
    owner = module.params["owner"]
    found = {one["Name"]: one for one in client.get(PATH)}
    unlisted = [one for name, one in found.items() if name not in wanted]
    withdrawn = [one["Name"] for one in unlisted if owner and owner in one["Owners"]]
    shared = find_shared_keys(wanted)
    changes = []
    errors = [f"identity {name}: one of its SSH keys is also listed for {shared[name]}" for name in shared]
    for name in (*(one for one in wanted if one not in shared), *withdrawn):
        try:
            answer = apply(client, name, wanted.get(name), found.get(name), owner)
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
    if module.params["identities"] is not None:
        for warning in describe_unlisted(unlisted, owner):
            module.warn(warning)
    return {"changed": bool(changes), "changes": changes, "diff": {"prepared": "\n".join(changes)}}


def main() -> None:
    module = PrivateOptionsModule(
        argument_spec={
            **_client.ARGUMENTS,
            **OPTIONS,
            "name": {"type": "str"},
            "identities": {"type": "dict"},
            "owner": {"type": "str"},
        },
        required_one_of=[("name", "identities")],
        mutually_exclusive=[("owner", "name"), *(("identities", option) for option in ("name", *OPTIONS))],
        supports_check_mode=True,
    )
    _outcome.finish(module, "swarm_identity", lambda: settle(module))


if __name__ == "__main__":
    main()
