#!/usr/bin/python
# SPDX-License-Identifier: Apache-2.0
# ruff: noqa: EXE001 - Ansible requires this shebang, and a file that is not executable
"""Declare a registry login that all nodes use."""

from __future__ import annotations

DOCUMENTATION = r"""
module: swarm_registry_login
short_description: Manage the registry logins of a swarm
version_added: 0.9.0
description:
  - Stores or removes a login that all nodes use to pull images, as C(swarmctl registry login) does.
  - The leader verifies the login in each run, also in check mode. The task fails if the registry rejects it,
    and warns if the registry is unreachable.
  - Must run on a manager, as an admin.
extends_documentation_fragment:
  - swarm.cluster.connection
  - swarm.cluster.attributes
attributes:
  check_mode:
    support: full
  diff_mode:
    support: full
    details:
      - Never shows passwords.
  idempotent:
    support: full
    details:
      - Some registries exchange the password for a new token at each login. The swarm then stores only
        the token, so each run renews it and reports a change.
options:
  registry:
    description:
      - Host name of the registry, with its port if it has one. Docker Hub is V(docker.io).
      - A path may follow, as in V(registry.example.com/team). The longest match for an image wins.
    type: str
    required: true
  username:
    description:
      - User name at the registry. Required if O(state=present).
    type: str
  password:
    description:
      - Password or access token. Required if O(state=present).
    type: str
  state:
    description:
      - Whether the swarm has the login.
    type: str
    choices: [present, absent]
    default: present
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
- name: Let all nodes pull from a private registry
  swarm.cluster.swarm_registry_login:
    registry: registry.example.com
    username: deploy
    password: "{{ vaulted_registry_password }}"

- name: Remove the login
  swarm.cluster.swarm_registry_login:
    registry: registry.example.com
    state: absent
"""

RETURN = r"""
registry:
  description: The name under which the swarm stores the login.
  returned: success
  type: str
  sample: registry.example.com/team
changes:
  description:
    - The changes, or the predicted changes in check mode.
    - V(login) if it is new or removed, V(Username) if it is another user's, or else V(Password).
  returned: success
  type: list
  elements: str
  sample: ["Password"]
"""

from ansible_collections.swarm.cluster.plugins.module_utils import _outcome, _registry_login
from ansible_collections.swarm.cluster.plugins.module_utils._private_options import PrivateOptionsModule


def main() -> None:
    module = PrivateOptionsModule(
        argument_spec=_registry_login.build_argument_spec(),
        required_if=_registry_login.REQUIRED_IF,
        supports_check_mode=True,
    )
    label = f"swarm_registry_login {module.params['registry'].rpartition('@')[2]}"
    _outcome.finish(module, label, lambda: _registry_login.RegistryLogin(module).run())


if __name__ == "__main__":
    main()
