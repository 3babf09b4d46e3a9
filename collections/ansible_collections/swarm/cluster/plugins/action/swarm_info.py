# SPDX-License-Identifier: Apache-2.0
"""Probe for pipelining before the module of the same name."""

from __future__ import annotations

from ansible_collections.swarm.cluster.plugins.plugin_utils.launching import LaunchingAction
from ansible_collections.swarm.cluster.plugins.plugin_utils.pipelining import ProbingAction


class ActionModule(ProbingAction, LaunchingAction):
    module = "swarm_info"
