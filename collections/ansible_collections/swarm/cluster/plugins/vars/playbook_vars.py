# SPDX-License-Identifier: Apache-2.0
"""Give the collection's plays the variables beside the user's playbook."""

from __future__ import annotations

DOCUMENTATION = r"""
name: playbook_vars
short_description: Use the C(group_vars) and C(host_vars) beside your playbook
version_added: 0.11.0
description:
  - Ansible reads C(group_vars) and C(host_vars) beside the file that has a play. The plays of an imported
    C(swarm.cluster.site) therefore lack the files beside your own playbook. This plugin gives them these
    variables, with the precedence that they have in your own plays.
  - Other enabled vars plugins, such as that for SOPS, read the same folders.
  - A playbook of the collection that is run by its name gets them too, if your playbook is in the project's
    folder or in its folder C(playbooks). Otherwise, name the folder in Ansible's setting C(playbook_dir).
requirements:
  - C(vars_plugins_enabled = host_group_vars,swarm.cluster.playbook_vars) in C(ansible.cfg)
options:
  stage:
    description: When the plugin runs. This cannot be set, because only tasks have a playbook.
    type: str
    default: task
author:
  - The swarm-agent authors (@swarm-agent)
"""

from typing import Any

from ansible.plugins.vars import BaseVarsPlugin
from ansible.utils.vars import combine_vars
from ansible.vars.plugins import get_vars_from_path
from ansible_collections.swarm.cluster.plugins.plugin_utils import playbook_variables


class VarsModule(BaseVarsPlugin):
    is_stateless = True

    def get_vars(self, loader: Any, path: str, entities: Any) -> dict[str, Any]:
        found: dict[str, Any] = {}
        if playbook_variables.is_in_collection(path):
            for folder in playbook_variables.select_folders(loader):
                found = combine_vars(found, get_vars_from_path(loader, str(folder), entities, "task"))
        return found
