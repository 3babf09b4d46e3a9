# SPDX-License-Identifier: Apache-2.0
"""Declare a service, and show what is still awaited while it converges."""

from __future__ import annotations

from ansible_collections.swarm.cluster.plugins.plugin_utils.asking import AskingAction
from ansible_collections.swarm.cluster.plugins.plugin_utils.declaring import DeclaringAction
from ansible_collections.swarm.cluster.plugins.plugin_utils.stepwise import Stepwise, switch


class ActionModule(Stepwise, DeclaringAction, AskingAction):
    kind = "service"
    wait_s = 600
    has_jobs = True

    def waits(self, arguments):
        return super().waits(arguments) and arguments.get("state", "present") in ("present", "rolled_back") and switch(arguments, "wait", True)
