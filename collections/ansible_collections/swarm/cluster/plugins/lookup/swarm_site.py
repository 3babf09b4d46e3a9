# SPDX-License-Identifier: Apache-2.0
"""Get the decisions of site.yml."""

from __future__ import annotations

DOCUMENTATION = r"""
name: swarm_site
short_description: (Internal) Get the decisions of site.yml
version_added: 0.10.0
description:
  - Evaluates what earlier tasks have found, and contacts no host.
  - Internal to this collection's playbooks.
options:
  _terms:
    description: Dotted paths to properties of C(SiteRun), in C(plugin_utils/site_run.py).
    type: list
    elements: str
    required: true
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
has_joined: "{{ lookup('swarm.cluster.swarm_site', 'has_joined') }}"
"""

RETURN = r"""
_raw:
  description: The value of each property.
  type: list
  elements: raw
"""

from operator import attrgetter
from typing import Any

from ansible.plugins.lookup import LookupBase
from ansible_collections.swarm.cluster.plugins.plugin_utils.site_run import SiteRun


class LookupModule(LookupBase):
    def run(self, terms: list[str], variables: Any = None, **_options: Any) -> list[Any]:
        run = SiteRun(self._templar, self._loader, variables)
        return [attrgetter(term)(run) for term in terms]
