# SPDX-License-Identifier: Apache-2.0
"""Declare a network, and record that for the later tasks of the run."""

from __future__ import annotations

from ansible_collections.swarm.cluster.plugins.plugin_utils.asking import AskingAction
from ansible_collections.swarm.cluster.plugins.plugin_utils.declaring import DeclaringAction


class ActionModule(DeclaringAction, AskingAction):
    kind = "network"
