# SPDX-License-Identifier: Apache-2.0
"""Render a template of a role."""

from __future__ import annotations

DOCUMENTATION = r"""
name: swarm_template
short_description: (Internal) Render a template of a role
version_added: 0.14.0
description:
  - Unlike P(ansible.builtin.template#lookup), it does not copy all variables, which is slow.
  - Internal to this collection's roles.
options:
  _terms:
    description: The names of files in the role's folder C(templates).
    required: true
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
- name: Show the agent's configuration
  ansible.builtin.debug:
    msg: "{{ lookup('swarm.cluster.swarm_template', 'agent.toml.j2') }}"
"""

RETURN = r"""
_list:
  description: The rendered texts.
  type: list
  elements: str
"""

from typing import Any

from ansible.plugins.lookup import LookupBase
from ansible.template import trust_as_template


class LookupModule(LookupBase):
    def run(self, terms: list[str], variables: Any = None, **_options: Any) -> list[str]:
        paths = (self.find_file_in_search_path(variables, "templates", name) for name in terms)
        texts = (trust_as_template(self._loader.get_text_file_contents(path)) for path in paths)
        return [self._templar.template(text, escape_backslashes=False) for text in texts]
