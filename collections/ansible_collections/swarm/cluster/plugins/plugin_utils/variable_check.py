# SPDX-License-Identifier: Apache-2.0
"""Report the settings that a run would ignore, as soon as that is known.

1. Before any connection: undefined names, unused files beside the user's playbook, and the pinned
   version. The result is registered as ``cluster_variable_check``. With such files,
   hosts keep their settings.
2. After Ansible has gathered facts, if a setting needs them: the names that are still undefined.
3. After the hosts' inspection: the unused files again, which stop the creation of a swarm.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

from ansible import constants
from ansible.errors import AnsibleError
from ansible.template import Templar
from ansible.utils.vars import load_extra_vars
from ansible_collections.swarm.cluster.plugins.action.swarm_program import compute_version, find_source
from ansible_collections.swarm.cluster.plugins.plugin_utils import (
    inventory_groups,
    node_states,
    playbook_variables,
    run_facts,
    variable_references,
    version_pin,
    workload_variables,
)
from ansible_collections.swarm.cluster.plugins.plugin_utils.inventory_groups import GroupNames, Variables
from ansible_collections.swarm.cluster.plugins.plugin_utils.unread_variables import Unread, UnreadSearch
from ansible_collections.swarm.cluster.plugins.plugin_utils.variable_references import UndefinedReference

RESULT = "cluster_variable_check"
_KEEP = "swarm_keep_settings"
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
        roles = variable_references.select_roles(playbook, self._variables, self._play.tags)
        settings = self._list_settings(playbook, roles)
        undefined = self._find_undefined(settings)
        errors = {one: hosts for one, hosts in undefined.items() if not (one.may_be_fact and roles)}
        # The unused files may be those that name the groups.
        hosts = self._hosts or self._variables["ansible_play_hosts"]
        hostvars = self._variables["hostvars"]
        unread = UnreadSearch(self._templar, self._loader, hostvars, playbook, self._overrides).find(hosts)
        warnings = [*unread.unreadable, *unread.messages, *self._warn_of_import_variables()]
        may_create = playbook != "restore" and playbook_variables.list_given_playbooks()
        if not undefined:
            warnings += _warn_of_values(settings)
        return {
            "problems": _describe(errors) or self._check_version(playbook, unread),
            "warnings": warnings,
            "playbook": playbook,
            "roles": sorted(roles),
            "needs_facts": bool(undefined),
            "unused": unread.messages if may_create else [],
            "unread": sorted(unread.names) or (["an unreadable file"] if unread.has_any else []),
            "lacks_workloads": unread.has_workloads,
            "lacks_identities": unread.has_identities,
            "keeping_hosts": self._list_undecided(hosts) if unread.has_any else [],
        }

    def _check_version(self, playbook: str, unread: Unread) -> list[str]:
        """Refuse to install another version than the pinned one."""
        found = []
        for host in node_states.select_hosts(self._templar, self._variables, self._hosts):
            own = {**self._variables["hostvars"].raw_get(host), **self._overrides}
            is_pinned = version_pin.VARIABLE in own or version_pin.VARIABLE in unread.settings
            if not is_pinned or not self._installs_agent(playbook, own):
                continue
            if version_pin.VARIABLE in unread.settings:
                return [f"this run cannot check {version_pin.VARIABLE}", *unread.messages]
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

    def _list_undecided(self, hosts: Sequence[str]) -> list[str]:
        """Return the hosts for which the user has not set ``swarm_keep_settings``."""
        if _KEEP in self._overrides:
            return []
        return [host for host in hosts if _KEEP not in self._variables["hostvars"].raw_get(host)]

    def check_gathered(self) -> list[str]:
        """A host without facts is one that a release could not reach."""
        if not self._earlier.get("needs_facts"):
            return []
        settings = self._list_settings(self._earlier["playbook"], set(self._earlier["roles"]))
        problems = _describe(self._find_undefined([one for one in settings if one[1]["ansible_facts"]]))
        note = "facts were gathered from the swarm's reachable hosts within --limit"
        return [*problems, note] if problems else []

    def check_inspected(self, *, is_new: bool = False) -> list[str]:
        """``is_new``: the caller has found no swarm, also on the managers outside this run."""
        if not self._earlier.get("unused"):
            return []
        facts = {host: run_facts.get_facts(self._variables["hostvars"][host]) for host in self._members}
        has_member = any(one["stored"]["node_id"] or one["swarm"]["node_id"] for one in facts.values() if one)
        if is_new or (not has_member and all(facts[host] for host in self._managers)):
            return [
                "no swarm was created, because it would lack some of your settings",
                *self._earlier["unused"],
            ]
        return []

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
