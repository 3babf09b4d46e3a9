# SPDX-License-Identifier: Apache-2.0
"""Declare a node's role, availability and labels, and say while a node is drained what is still awaited."""

from __future__ import annotations

from ansible_collections.swarm.cluster.plugins.plugin_utils.stepwise import Stepwise


class ActionModule(Stepwise):
    """Runs the module of the same name."""

    wait_s = 120

    def waits(self, arguments):
        # Only the run that has promoted a node waits until it is reachable.
        return arguments.get("availability") == "drain" and not arguments.get("role")
