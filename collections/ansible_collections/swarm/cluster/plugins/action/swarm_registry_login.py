# SPDX-License-Identifier: Apache-2.0
"""Check the spelling of numbers before the module of the same name."""

from __future__ import annotations

from ansible_collections.swarm.cluster.plugins.plugin_utils.spellings import SpellingAction


class ActionModule(SpellingAction):
    pass
