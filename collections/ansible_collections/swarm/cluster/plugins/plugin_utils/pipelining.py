# SPDX-License-Identifier: Apache-2.0
"""Decide whether the collection's plays turn on pipelining for a host.

1. The user's setting stays: a variable, ``ansible.cfg`` or the environment.
2. Only SSH connections are changed.
3. Without privilege escalation, pipelining is on.
4. Otherwise it is on once a probe in this run has passed, because sudo's ``requiretty`` rules it out.
   A host's first module sends the probe, so a host that the run does not need is never contacted.
"""

from __future__ import annotations

from typing import Any

from ansible import constants, context
from ansible.module_utils.parsing.convert_bool import boolean
from ansible.plugins.action import ActionBase, normal
from ansible.plugins.loader import connection_loader
from ansible.template import Templar
from ansible_collections.swarm.cluster.plugins.plugin_utils.run_facts import Variables, get_run_id

Json = dict[str, Any]
_FACT = "cluster_pipelining"
_VARIABLES = ("ansible_pipelining", "ansible_ssh_pipelining")
_SSH = ("ssh", "smart", "ansible.builtin.ssh", "ansible.legacy.ssh")
_PROBE = 'test ! -t 0 && read -r line && echo "$line"'
_ECHO = "pipelining works"


def should_enable(templar: Templar, variables: Variables) -> bool:
    """Apply the rules to a host, or to a task's delegate. Ansible has applied the user's variables."""
    if not _is_left_open(templar, variables):
        return False
    if boolean(_read_setting(templar, variables, "become"), strict=False):
        return bool(_get_probe(variables).get("passed"))
    return True


def probe(action: ActionBase, variables: Variables) -> Json:
    """Apply rule 4 to the action's connection. Returns the facts that apply it to later tasks."""
    connection, task = action._connection, action._task
    is_our_default = "swarm_pipelining" in str(variables.get("ansible_pipelining"))
    if not is_our_default or task.delegate_to or not connection.become or _get_probe(variables):
        return {}
    stated = {*variables["hostvars"].raw_get(variables["inventory_hostname"]), *task.get_play().get_vars()}
    if stated.intersection(_VARIABLES) or not _is_left_open(action._templar, variables):
        return {}
    has_passed = False
    if connection.become.pipelining:
        response = action._low_level_execute_command(_PROBE, in_data=f"{_ECHO}\n".encode())
        has_passed = response["rc"] == 0 and _ECHO in response["stdout"]
    connection.set_option("pipelining", has_passed)
    return {_FACT: {"run_id": get_run_id(), "passed": has_passed}}


def _get_probe(variables: Variables) -> Variables:
    """A fact cache may have the result of an earlier run."""
    found = (variables.get("ansible_facts") or {}).get(_FACT) or {}
    return found if found.get("run_id") == get_run_id() else {}


def _is_left_open(templar: Templar, variables: Variables) -> bool:
    if _read_setting(templar, variables, "connection") not in _SSH:
        return False
    connection_loader.get("ssh", class_only=True)  # declares the plugin's options
    _value, origin = constants.config.get_config_value_and_origin(
        "pipelining", plugin_type="connection", plugin_name="ssh"
    )
    return bool(origin == "default")


def _read_setting(templar: Templar, variables: Variables, name: str) -> Any:
    """The defaults of the command's options come from ``ansible.cfg`` and the environment."""
    value = templar.template(variables.get(f"ansible_{name}"))
    return context.CLIARGS.get(name) if value is None else value


class ProbingAction(normal.ActionModule):
    """Runs the module of the same name, which may be a playbook's first on a host."""

    def run(self, tmp: None = None, task_vars: Json | None = None) -> Json:
        facts = probe(self, task_vars or {})
        result: Json = super().run(tmp, task_vars)
        if facts:
            result.setdefault("ansible_facts", {}).update(facts)
        return result
