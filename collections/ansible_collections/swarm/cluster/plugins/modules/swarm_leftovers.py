#!/usr/bin/python
# SPDX-License-Identifier: Apache-2.0
# ruff: noqa: EXE001 - Ansible requires this shebang, and a file that is not executable
"""Report and prune what the tasks of a run no longer declare."""

from __future__ import annotations

DOCUMENTATION = r"""
module: swarm_leftovers
short_description: Report or prune the objects that no task declares any more
version_added: 0.13.0
description:
  - Finds the services, stacks, secrets, configs and networks that a task with the same O(owner) has declared
    in an earlier run, and that no task of this run has named. It warns of them, or prunes them.
  - Must run on a manager, after all declarations.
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
  owner:
    description: The C(owner) of the tasks.
    type: str
    required: true
  prune:
    description:
      - Remove the objects. This needs the callback P(swarm.cluster.completeness#callback).
      - A run that may have left out a declaration removes nothing, and names the cause in a warning.
        Examples are tags, a limit, a skipped declaration or include, and any failure.
      - Volumes are never deleted, and anything stays that a service, a route or a backup target uses.
    type: bool
    default: false
  run:
    description: Internal. What the run has declared, from the action plugin.
    type: dict
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
- name: Remove what has left the roles
  swarm.cluster.swarm_leftovers:
    owner: shop
    prune: true
"""

RETURN = r"""
changes:
  description: The removals, or the predicted removals in check mode.
  returned: always
  type: list
  elements: str
  sample: ["remove service cron"]
gaps:
  description: Why the run may have left out a declaration. Nothing is pruned unless this is empty.
  returned: always
  type: list
  elements: str
  sample: ["it uses --tags"]
undeclared:
  description: The owner's objects that the run has not declared, and that stay in the swarm.
  returned: always
  type: list
  elements: str
  sample: ["service cron"]
"""

from ansible_collections.swarm.cluster.plugins.module_utils import _client
from ansible_collections.swarm.cluster.plugins.module_utils._leftovers import Leftovers
from ansible_collections.swarm.cluster.plugins.module_utils._ownership import PlaybookModule
from ansible_collections.swarm.cluster.plugins.module_utils._shared.option_values import Invalid


def main() -> None:
    spec = {
        **_client.ARGUMENTS,
        "owner": {"type": "str", "required": True},
        "prune": {"type": "bool", "default": False},
        "run": {"type": "dict"},
    }
    module = PlaybookModule({}, argument_spec=spec, supports_check_mode=True)
    if module.params["run"] is None:
        module.fail_json("swarm_leftovers needs its action plugin: call it as a task of a playbook")
    leftovers = Leftovers(module)
    try:
        leftovers.run()
    except (Invalid, _client.ApiError) as error:
        leftovers.report.errors.append(f"swarm_leftovers: {error}")
    result = {**leftovers.report.build_result((), "prune"), "gaps": leftovers.gaps}
    del result["awaited"]
    for warning in result.pop("warnings"):
        module.warn(warning)
    if leftovers.report.errors:
        module.fail_json(**result)
    module.exit_json(**result)


if __name__ == "__main__":
    main()
