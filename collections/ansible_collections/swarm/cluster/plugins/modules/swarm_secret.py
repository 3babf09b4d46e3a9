#!/usr/bin/python
# SPDX-License-Identifier: Apache-2.0
"""Declare a secret."""

from __future__ import annotations

DOCUMENTATION = r"""
module: swarm_secret
short_description: Manage swarm secrets
version_added: 0.1.0
description:
  - Creates, updates or removes a secret.
  - Changed content is stored as a new version. Services with the label C(swarm-agent.secrets=track) are updated with it at once. Others keep the
    version that they have, also when they are updated, unless the label C(swarm-agent.secret.NAME) selects another version.
  - They get the current version from the task of M(swarm.cluster.swarm_service) or M(swarm.cluster.swarm_stack) that names the secret.
    The module warns about a service that stays behind.
  - Must run on a manager.
extends_documentation_fragment:
  - swarm.cluster.connection
  - swarm.cluster.attributes
  - swarm.cluster.owner
  - swarm.cluster.contents
attributes:
  check_mode:
    support: full
  diff_mode:
    support: full
    details:
      - Shows versions, never contents.
  idempotent:
    support: full
options:
  name:
    description:
      - Name of the secret.
    type: str
    required: true
requirements:
  - swarm-agent 0.14 or later on the manager
seealso:
  - module: swarm.cluster.swarm_secret_info
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
- name: Store a password
  swarm.cluster.swarm_secret:
    name: db-password
    data: "{{ vaulted_db_password }}"

- name: Remove it
  swarm.cluster.swarm_secret:
    name: db-password
    state: absent
"""

RETURN = r"""
secret_id:
  description: Its id; empty if it is absent, or would be created.
  returned: success
  type: str
secret_name:
  description: Its name.
  returned: success
  type: str
version:
  description: Number of the current version of its content; 0 if it is absent.
  returned: success
  type: int
outdated_services:
  description: The services that use an older version, and that the swarm does not update by itself.
  returned: success
  type: list
  elements: str
  sample: ["web"]
  version_added: 0.9.0
changes:
  description: The changes, or the predicted changes in check mode.
  returned: success
  type: list
  elements: str
  sample: ["Data", "Labels"]
"""
