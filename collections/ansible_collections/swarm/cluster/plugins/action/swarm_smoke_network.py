# SPDX-License-Identifier: Apache-2.0
"""Run the module of the same name through the launcher."""

from __future__ import annotations

from ansible_collections.swarm.cluster.plugins.plugin_utils.launching import LaunchingAction


class ActionModule(LaunchingAction):
    module = "swarm_smoke_network"
