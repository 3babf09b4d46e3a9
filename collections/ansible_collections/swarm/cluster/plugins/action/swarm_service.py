# SPDX-License-Identifier: Apache-2.0
"""Declare a service, and say while it converges what is still awaited."""

from __future__ import annotations

from ansible_collections.swarm.cluster.plugins.plugin_utils.declaring import DeclaringAction
from ansible_collections.swarm.cluster.plugins.plugin_utils.stepwise import Stepwise, switch


class ActionModule(Stepwise, DeclaringAction):
    """Runs the module of the same name."""

    kind = "service"
    wait_s = 600
    has_jobs = True

    def waits(self, arguments):
        return super().waits(arguments) and arguments.get("state", "present") in ("present", "rolled_back") and switch(arguments, "wait", True)
