# SPDX-License-Identifier: Apache-2.0
"""Find out why a host needs the roles, by running their steps in check mode."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from typing import Any

from ansible.errors import AnsibleError
from ansible.module_utils.common.arg_spec import ArgumentSpecValidator
from ansible.plugins.action import ActionBase
from ansible_collections.swarm.cluster.plugins.action import swarm_program
from ansible_collections.swarm.cluster.plugins.action.swarm_converge import list_changes, select_calls
from ansible_collections.swarm.cluster.plugins.module_utils._stale_units import list_stale
from ansible_collections.swarm.cluster.plugins.plugin_utils import launching, run_facts, variable_references
from ansible_collections.swarm.cluster.plugins.plugin_utils.launching import ModuleCall
from ansible_collections.swarm.cluster.plugins.plugin_utils.site_run import SiteRun

Json = dict[str, Any]


def list_differences(results: list[Json]) -> list[str]:
    """A step that has failed counts too, so that the role reports its error."""
    failures = (f"cannot compare: {one['msg']}" for one in results if one.get("failed"))
    return [*list_changes(results), *failures]


def list_reasons(calls: list[ModuleCall], results: list[Json], units: Json) -> Iterator[str]:
    """``results`` begin with that of the program. ``units``: the agent's, from the host's facts."""
    yield from list_differences(results)
    if any(one.get("is_unproven") for one in results):
        yield "record that the installed version works"
    if not any(one.get("failed") for one in results):
        files = [item for call in calls if call.module == "swarm_files" for item in call.arguments["files"]]
        yield from (f"restart {name}" for name in list_stale(units, results[0]["wanted"], files))


def list_due(work: Json) -> list[str]:
    return [f"{name} is due" for name, is_due in work.items() if is_due]


def list_invalid(run: SiteRun) -> list[str]:
    """Validate the roles' variables again, because facts and the play's variables are known only now."""
    is_manager = run.variables["inventory_hostname"] in run.list_group("managers")
    unused = {"swarm_workloads", "swarm_worker" if is_manager else "swarm_manager"}
    roles = set(run.variables["cluster_variable_check"]["roles"]) - unused
    options = {
        name: one for role in roles for name, one in variable_references.load_role_options(role).items()
    }
    values = {}
    for name in options.keys() & run.variables.keys():
        with contextlib.suppress(AnsibleError):  # the task that needs the value reports it
            values[name] = run.get(name)
    return list(ArgumentSpecValidator(options).validate(values).error_messages)


class ActionModule(ActionBase):
    _supports_check_mode = True
    _VALID_ARGS = frozenset(("program", "steps", "due", "proxy_steps", "proxy_due", "wishes"))

    def run(self, tmp: None = None, task_vars: Json | None = None) -> Json:
        result: Json = super().run(tmp, task_vars)
        arguments, variables = self._task.args, task_vars or {}
        if problems := list_invalid(SiteRun(self._templar, variables)):
            return {**result, "failed": True, "msg": "invalid variables: " + "; ".join(problems)}
        facts = run_facts.get_facts(variables)
        program = ModuleCall("swarm_program", swarm_program.prepare(arguments["program"])[0])
        reasons, proxy_reasons = ["it is not a running member"], ["it is not a running member"]
        if run_facts.is_running_member(facts):
            calls, proxy = (
                [program, *select_calls(arguments["steps"])],
                select_calls(arguments["proxy_steps"]),
            )
            result |= launching.launch(self, [*calls, *proxy], check_mode=True, task_vars=task_vars)
            self._remove_tmp_path(self._connection._shell.tmpdir)
            if result.get("failed"):
                return result
            results = result.pop("steps")
            reasons = [
                *list_due(arguments["due"]),
                *list_reasons(calls, results[: len(calls)], facts["units"]),
            ]
            proxy_reasons = [*list_due(arguments["proxy_due"]), *list_differences(results[len(calls) :])]
            if not reasons:  # no later task would show them
                result["warnings"] = [text for one in (result, *results) for text in one.get("warnings", ())]
        return {
            **result,
            **arguments["wishes"],
            "changed": False,
            "reasons": reasons,
            "proxy_reasons": proxy_reasons,
        }
