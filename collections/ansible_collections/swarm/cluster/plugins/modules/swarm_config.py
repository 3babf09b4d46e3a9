#!/usr/bin/python
# SPDX-License-Identifier: Apache-2.0
"""Declare a config."""

from __future__ import annotations

DOCUMENTATION = r"""
module: swarm_config
short_description: Manage swarm configs
version_added: 0.1.0
description:
  - Creates, updates or removes a config.
  - Changed content is stored as a new version. Services with the label C(swarm-agent.configs=track) are updated with it at once. Others keep the
    version that they have, also when they are updated, unless the label C(swarm-agent.config.NAME) selects another version.
  - They get the current version from the task of M(swarm.cluster.swarm_service) or M(swarm.cluster.swarm_stack) that names the config.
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
  idempotent:
    support: full
options:
  name:
    description:
      - Name of the config.
    type: str
    required: true
requirements:
  - swarm-agent 0.14 or later on the manager
seealso:
  - module: swarm.cluster.swarm_config_info
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
- name: Store a configuration file that is on the host
  swarm.cluster.swarm_config:
    name: nginx
    data_src: /srv/nginx/nginx.conf

- name: Create a templated config
  swarm.cluster.swarm_config:
    name: motd
    data: This is {% raw %}{{ .Node.Hostname }}{% endraw %}
    template_driver: golang
"""

RETURN = r"""
config_id:
  description: Its id; empty if it is absent, or would be created.
  returned: success
  type: str
config_name:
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
