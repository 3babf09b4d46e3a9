# SPDX-License-Identifier: Apache-2.0
"""Report the settings that a run would ignore, as soon as that is known.

1. Before any connection: the files beside the user's playbook, undefined names, the pinned version,
   and the settings that declarations imply. The result is registered as ``cluster_variable_check``.
2. After Ansible has gathered facts, if a setting needs them: the names that are still undefined.
3. After the hosts' inspection: the settings that an earlier run took from files which this one lacks.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

from ansible import constants
from ansible.errors import AnsibleError
from ansible.module_utils.parsing.convert_bool import boolean
from ansible.template import Templar
from ansible.utils.vars import load_extra_vars
from ansible_collections.swarm.cluster.plugins.action.swarm_program import compute_version, find_source
from ansible_collections.swarm.cluster.plugins.filter.swarm_implied import derive_implied
from ansible_collections.swarm.cluster.plugins.plugin_utils import (
    inventory_groups,
    node_states,
    playbook_settings,
    playbook_variables,
    run_facts,
    variable_references,
    version_pin,
    workload_variables,
)
from ansible_collections.swarm.cluster.plugins.plugin_utils.inventory_groups import GroupNames, Variables
from ansible_collections.swarm.cluster.plugins.plugin_utils.variable_references import UndefinedReference

RESULT = "cluster_variable_check"
_KEEP = "swarm_keep_settings"
_VOLUMES, _ACCOUNT = "swarm_agent_volumes", "swarm_agent_ssh_account"
Settings = list[tuple[str, Variables, str]]  # a host, its variables, and the name of one


class VariableCheck:
    """The checks, for a task that runs once in ``play``."""

    def __init__(self, templar: Templar, loader: Any, variables: Variables, play: Any, names: GroupNames):
        self._templar, self._loader, self._variables, self._play = templar, loader, variables, play
        self._overrides = {**play.get_vars(), **load_extra_vars(loader)}
        self._managers = variables["groups"].get(names.managers, ())
        self._members = names.list_members(variables["groups"])
        self._hosts = [host for host in self._members if host in variables["ansible_play_hosts"]]
        self._earlier = variables.get(RESULT) or {}

    def check_offline(self, playbook: str) -> dict[str, Any]:
        """Return the task's result, with ``problems`` and ``warnings``."""
        try:
            from_playbook = self._find_playbook_settings(playbook)
        except AnsibleError as error:
            return {"problems": [error.message], "warnings": [], "lacks_files": True}
        roles = variable_references.select_roles(playbook, self._variables, self._play.tags)
        settings = self._list_settings(playbook, roles)
        undefined = self._find_undefined(settings)
        errors = {one: hosts for one, hosts in undefined.items() if not (one.may_be_fact and roles)}
        warnings = list(self._warn_of_import_variables())
        if not undefined:
            warnings += _warn_of_values(settings)
        implied = self._derive_implied() if "swarm_agent" in roles or playbook == "migrate" else {}
        contradictions = self._list_contradictions(implied) if "swarm_manager" in roles else []
        return {
            "problems": _describe(errors) or self._check_version(playbook) or contradictions,
            "implied": implied,
            "warnings": warnings,
            "playbook": playbook,
            "roles": sorted(roles),
            "needs_facts": bool(undefined),
            "from_playbook": sorted(from_playbook & variable_references.load_role_options().keys()),
        }

    def _find_playbook_settings(self, playbook: str) -> set[str]:
        """Also of hosts outside ``--limit``, to which tasks are delegated. The files may name the groups."""
        hosts = self._members or self._variables["ansible_play_hosts"]
        options = {
            *variable_references.load_role_options(),
            *variable_references.load_playbook_options()[playbook],
        }.difference(inventory_groups.read_allowed(self._templar, self._variables))
        return playbook_settings.find_dependent(
            self._loader, self._variables["hostvars"], hosts, self._overrides, options
        )

    def _evaluate(self, host: str, name: str, default: Any = None) -> Any:
        hostvars = self._variables["hostvars"]
        own = {**hostvars.raw_get(host), **self._overrides, "hostvars": hostvars}
        return self._templar.copy_with_new_env(available_variables=own).template(own.get(name, default))

    def _derive_implied(self) -> dict[str, Any]:
        """Return what the managers' declarations imply, because workers may lack these variables.

        It is empty if a value needs facts or is invalid. The role then uses each host's own variables.
        """
        for host in node_states.select_hosts(self._templar, self._variables, self._managers)[:1]:
            with contextlib.suppress(AnsibleError, TypeError):
                targets = self._evaluate(host, "swarm_backup_targets")
                implied = derive_implied(targets, self._evaluate(host, "swarm_identities"))
                implied[_VOLUMES] |= boolean(self._evaluate(host, "cluster_move_data"), strict=False)
                return implied
        return {}

    def _list_contradictions(self, implied: Variables) -> list[str]:
        """Single hosts may opt out of an implied setting, but not all that could serve the declaration."""

        def list_values(hosts: list[str], name: str) -> list[Any]:
            with contextlib.suppress(AnsibleError):  # a value may need facts
                present = node_states.select_hosts(self._templar, self._variables, hosts)
                return [self._evaluate(host, name, implied[name]) for host in present]
            return [implied[name]]

        found = []
        if implied.get(_VOLUMES) and not any(
            boolean(one, strict=False) for one in list_values(self._members, _VOLUMES)
        ):
            found.append(
                f"swarm_backup_targets needs {_VOLUMES}, which is false on all hosts, and so does "
                "cluster_move_data: remove that variable, or what needs it"
            )
        if implied.get(_ACCOUNT) and not any(list_values(self._managers, _ACCOUNT)):
            found.append(
                f"the ssh_keys in swarm_identities need {_ACCOUNT}, which is empty on all managers: "
                "remove that variable, or the keys"
            )
        return found

    def _check_version(self, playbook: str) -> list[str]:
        """Refuse to install another version than the pinned one."""
        found = []
        for host in node_states.select_hosts(self._templar, self._variables, self._hosts):
            own = {**self._variables["hostvars"].raw_get(host), **self._overrides}
            if version_pin.VARIABLE not in own or not self._installs_agent(playbook, own):
                continue
            if version_pin.VARIABLE not in inventory_groups.read_allowed(self._templar, own):
                found.append(self._compare_version({**own, "hostvars": self._variables["hostvars"]}))
        return list(filter(None, dict.fromkeys(found)))

    def _installs_agent(self, playbook: str, own: Variables) -> bool:
        if playbook == "migrate":
            return self._templar.template(own.get("cluster_step")) in ("install", "finish")
        if playbook in ("site", "scale"):
            return bool(variable_references.select_tags(["agent"], self._variables, self._play.tags))
        return playbook in ("upgrade", "restore", "readdress")

    def _compare_version(self, own: Variables) -> str:
        try:
            evaluate = self._templar.copy_with_new_env(available_variables=own).template
            pin, source = evaluate(own[version_pin.VARIABLE]), evaluate(own.get("swarm_agent_source"))
        except AnsibleError:
            return ""  # the value needs facts, and the role compares it
        version = compute_version(str(source or find_source()), Path(constants.DEFAULT_LOCAL_TMP))
        return version_pin.describe_mismatch(pin, version)

    def check_gathered(self) -> list[str]:
        """A host without facts is one that a release could not reach."""
        if not self._earlier.get("needs_facts"):
            return []
        settings = self._list_settings(self._earlier["playbook"], set(self._earlier["roles"]))
        problems = _describe(self._find_undefined([one for one in settings if one[1]["ansible_facts"]]))
        note = "facts were gathered from the swarm's reachable hosts within --limit"
        return [*problems, note] if problems else []

    def check_inspected(self) -> list[str]:
        """With ``swarm_keep_settings``, hosts keep the settings that the inventory does not define."""
        if playbook_variables.list_alternatives(self._loader):
            return []
        is_keeping = boolean(self._templar.template(self._variables.get(_KEEP, False)), strict=False)
        if not is_keeping and _KEEP in load_extra_vars(self._loader):
            return []
        missing: set[str] = set()
        for host in self._members:
            own = self._variables["hostvars"].raw_get(host)
            recorded = run_facts.get_facts(own).get("playbook_settings", ())
            missing.update(name for name in recorded if name in own or not is_keeping)
        return [playbook_settings.describe_missing(missing)] if missing else []

    def _list_settings(self, playbook: str, roles: set[str]) -> Settings:
        hostvars = self._variables["hostvars"]
        found: Settings = []
        for index, host in enumerate(node_states.select_hosts(self._templar, self._variables, self._hosts)):
            own = {"ansible_host": host, **hostvars.raw_get(host), **self._overrides, "hostvars": hostvars}
            names = variable_references.select_settings(
                playbook, roles, is_manager=host in self._managers, is_first=not index
            )
            names.difference_update(inventory_groups.read_allowed(self._templar, own))
            found += [(host, own, name) for name in sorted(names) if name in own]
        return found

    def _find_undefined(self, settings: Settings) -> dict[UndefinedReference, list[str]]:
        found: dict[UndefinedReference, list[str]] = {}
        for host, own, name in settings:
            for one in set(variable_references.list_undefined(self._templar, self._loader, own, name)):
                found.setdefault(one, []).append(host)
        return found

    def _warn_of_import_variables(self) -> Iterator[str]:
        """The check of names reads ``hostvars``, which lacks the ``vars`` of an ``import_playbook``."""
        known = variable_references.load_role_options().keys() - {node_states.VARIABLE}
        for name in sorted(self._play.get_vars().keys() - known):
            if name.startswith("swarm_") and name not in inventory_groups.read_allowed(
                self._templar, self._variables
            ):
                advice = f"correct the name, or list it in {inventory_groups.ALLOWED}"
                if name == node_states.VARIABLE:
                    advice = "set it for a host of the inventory"
                yield f"{name} is not a setting that import_playbook can pass in its vars: {advice}"


def _describe(undefined: Mapping[UndefinedReference, Sequence[str]]) -> list[str]:
    return [
        f"{one.setting} cannot be evaluated on {', '.join(hosts)}: {one.cause}"
        for one, hosts in sorted(undefined.items())
    ]


def _warn_of_values(settings: Settings) -> Iterator[str]:
    for _host, own, name in settings:
        if facts := variable_references.list_missing_facts(own, name):
            yield (
                f"no facts are gathered for {name}, because it has a value even without {', '.join(facts)}. "
                "Remove its fallback, or gather facts in an earlier play"
            )
        if name in workload_variables.VARIABLES and own[name] is None:
            yield f"{name} is null, so it is ignored and nothing is pruned: write [] for an empty list"
