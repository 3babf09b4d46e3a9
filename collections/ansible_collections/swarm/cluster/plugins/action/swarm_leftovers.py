# SPDX-License-Identifier: Apache-2.0
"""Pass to the module what this run has declared, and what it may have left out."""

from __future__ import annotations

from typing import Any

from ansible import context
from ansible.errors import AnsibleActionFail
from ansible_collections.swarm.cluster.plugins.plugin_utils import completeness, run_record
from ansible_collections.swarm.cluster.plugins.plugin_utils.declaring import DeclaringAction
from ansible_collections.swarm.cluster.plugins.plugin_utils.stepwise import switch

Json = dict[str, Any]
_IN_LOCKSTEP = ("linear", "debug", "mitogen_linear")


class ActionModule(DeclaringAction):
    """In check mode, its base gives the module the draft with the changes of the earlier tasks."""

    kind = "leftovers"
    _supports_async = False

    def _execute_module(self, module_args: Json | None = None, **more: Any) -> Json:
        declarations = [one for one in run_record.read() if one.kind != self.kind]
        gaps = [
            *completeness.list_selections(context.CLIARGS),
            *self._list_observed(),
            *self._list_lagging(more["task_vars"]),
            *completeness.list_unconfirmed(declarations),
        ]
        run = {
            "gaps": list(dict.fromkeys(gaps)),
            "declared": [[one.swarm, one.kind, one.name, one.owner] for one in declarations],
        }
        result = super()._execute_module({**(module_args or self._task.args), "run": run}, **more)
        topic = "would change" if self._task.check_mode else "change"
        for change in () if self._task.no_log else result.get("changes", ()):
            self._display.display(f"{topic}: [{more['task_vars']['inventory_hostname']}] {change}")
        return result

    def _list_observed(self) -> list[str]:
        observed = completeness.read_observed(self._task._uuid)
        if observed is None and switch(self._task.args, "prune", False):
            raise AnsibleActionFail(
                "prune: nothing has observed whether this run skipped a declaration. "
                f"Add callbacks_enabled = {completeness.CALLBACK} to the section [defaults] of ansible.cfg"
            )
        return [f"the callback {completeness.CALLBACK} is not enabled"] if observed is None else observed

    def _list_lagging(self, variables: Json) -> list[str]:
        """Return a gap if other hosts of the play may still have declarations ahead."""
        hosts, strategy = variables["ansible_play_hosts_all"], str(self._task.get_play().strategy)
        if len(hosts) > 1 and strategy.rpartition(".")[2] not in _IN_LOCKSTEP:
            return [f"this play has the strategy {strategy}"]
        if len(variables["ansible_play_batch"]) < len(hosts):
            return ["not all hosts of this play have reached this task"]
        return []
