# SPDX-License-Identifier: Apache-2.0
"""The base of the actions that declare an object: each adds its outcome to the record of the run."""

from __future__ import annotations

import json
from typing import Any

from ansible_collections.swarm.cluster.plugins.module_utils._declaration import KEY
from ansible_collections.swarm.cluster.plugins.plugin_utils import run_record
from ansible_collections.swarm.cluster.plugins.plugin_utils.owning import OwningAction
from ansible_collections.swarm.cluster.plugins.plugin_utils.private_results import hide_raw_output

Json = dict[str, Any]
_CONNECTION = ("socket", "context", "docker_host", "docker_url", "cli_context")


class DeclaringAction(OwningAction):
    """Runs the module of the same name, which is a ``DeclaringModule``."""

    kind = ""

    def run(self, tmp: None = None, task_vars: Json | None = None) -> Json:
        self._report: Json = {}
        result: Json = {"failed": True}  # if the connection fails
        try:
            result = dict(super().run(tmp, task_vars))
        finally:
            run_record.append(self._describe(result, task_vars or {}))
        return result

    def _execute_module(self, module_args: Json | None = None, **more: Any) -> Json:
        arguments = self._task.args if module_args is None else module_args
        if more.get("wrap_async") or more.get("module_name"):
            return dict(super()._execute_module(module_args=arguments, **more))
        if not self._task.check_mode:
            return self._exchange(arguments, {}, more)
        with hide_raw_output(self):  # a predicted service has its variables
            entries, route = run_record.read(), self._format_route(more.get("task_vars") or {})
            swarm = next((one.swarm for one in entries if one.route == route and one.swarm), None)
            # A host must not get the predictions for another swarm.
            if swarm is None and any(one.predicted for one in entries):
                if (result := self._exchange(arguments, {"identify": True}, more)).get("failed"):
                    return result
                swarm = self._report["swarm"]
            earlier = run_record.collect_predictions(entries, swarm or route)
            return self._exchange(arguments, {"earlier": earlier}, more)

    def _exchange(self, arguments: Json, request: Json, more: Json) -> Json:
        result: Json = super()._execute_module(module_args={**arguments, KEY: request}, **more)
        for report in result.pop(KEY, ()):
            self._report = json.loads(report)
        return result

    def _format_route(self, variables: Json) -> str:
        host = self._task.delegate_to or variables.get("inventory_hostname")
        options = [self._task.args.get(name) for name in _CONNECTION]
        return json.dumps(
            [host, self._play_context.remote_addr, self._task.environment, *options], default=str
        )

    def _describe(self, result: Json, variables: Json) -> run_record.Declaration:
        arguments = self._task.args
        outcome = "unknown" if self._task.async_val else "changed" if result.get("changed") else "ok"
        return run_record.Declaration(
            task=self._task._uuid,
            host=str(variables.get("inventory_hostname")),
            route=self._format_route(variables),
            swarm=self._report.get("swarm", ""),
            kind=self.kind,
            name=str(arguments.get("name", arguments.get("network_name"))),
            state=str(arguments.get("state") or "present"),
            owner=str(arguments.get("owner") or ""),
            outcome="failed" if result.get("failed") else outcome,
            is_check=bool(self._task.check_mode),
            predicted=self._report.get("predicted", {}),
        )
