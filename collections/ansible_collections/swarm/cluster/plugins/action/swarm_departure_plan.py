# SPDX-License-Identifier: Apache-2.0
"""Return the plan for absent and lost hosts, as far as it is known."""

from __future__ import annotations

from ansible_collections.swarm.cluster.plugins.plugin_utils.departure_plan import NO_MATCHES, DeparturePlanner
from ansible_collections.swarm.cluster.plugins.plugin_utils.site_run import DecidingAction, Json, SiteRun


class ActionModule(DecidingAction):
    _VALID_ARGS = frozenset(("nodes", "earlier", "obstacles"))

    def decide(self, run: SiteRun) -> Json:
        planner, arguments = DeparturePlanner(run), self._task.args
        matches = (
            planner.match_nodes(arguments["nodes"])
            if "nodes" in arguments
            else arguments.get("earlier", NO_MATCHES)
        )
        return planner.plan(matches, [obstacle["Code"] for obstacle in arguments.get("obstacles", ())])
