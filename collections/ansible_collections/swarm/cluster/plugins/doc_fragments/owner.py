# SPDX-License-Identifier: Apache-2.0
"""The option of all modules that declare an object."""

from __future__ import annotations


class ModuleDocFragment:
    DOCUMENTATION = r"""
options:
  owner:
    description:
      - With this name, M(swarm.cluster.swarm_leftovers) finds the object once no task declares it.
      - Set it for all such tasks with C(group/swarm.cluster.owned) in C(module_defaults).
        It must differ from the owner of the inventory's lists.
      - An existing service is adopted by a task with C(image), unless C(exclusive=false). A secret or config
        needs C(data) or C(data_src), and a stack C(state=present). The ingress network is never adopted.
      - The config C(swarm-workloads-OWNER) records it, so it restarts nothing.
        Recording it does not count as a change.
    type: str
    version_added: 0.13.0
"""
