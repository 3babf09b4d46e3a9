# SPDX-License-Identifier: Apache-2.0
"""Find the variables beside the user's playbook that a run does not get, and that would have changed it.

1. The settings are the roles' options, and the options of the playbook that runs.
2. A setting counts if it has another value with these files. If it is undefined, it has its default.
3. If a value cannot be evaluated yet, the setting counts if its template, or a variable in it, differs.
4. A file that cannot be read may define any setting.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from ansible import constants
from ansible.errors import AnsibleError
from ansible.template import Templar
from ansible_collections.swarm.cluster.plugins.plugin_utils import (
    inventory_groups,
    playbook_variables,
    shared_variables,
    variable_references,
    workload_variables,
)
from ansible_collections.swarm.cluster.plugins.plugin_utils.inventory_groups import Variables

# A template with one of these can read variables that it does not name.
_INDIRECT = frozenset(("lookup", "query", "q", "vars"))
# Their specifications have no default, but false has the same effect as no value.
_OFF_IF_UNSET = (
    "swarm_begin_without_all",
    "swarm_force_init",
    "swarm_keep_settings",
    "swarm_prune_workloads",
    "swarm_source_guard",
)


@dataclass
class Unread:
    """What a run lacks."""

    settings: set[str] = field(default_factory=set)
    names: set[str] = field(default_factory=set)  # the variables that would have changed those
    messages: list[str] = field(default_factory=list)
    unreadable: list[str] = field(default_factory=list)  # a message for each folder with such a file

    @property
    def has_any(self) -> bool:
        return bool(self.settings or self.unreadable)

    @property
    def has_workloads(self) -> bool:
        options = variable_references.load_role_options("swarm_workloads")
        return bool(self.unreadable) or not self.settings.isdisjoint(options)

    @property
    def has_identities(self) -> bool:
        options = ("swarm_identities", "swarm_workloads_owner")
        return bool(self.unreadable) or not self.settings.isdisjoint(options)


def format_advice() -> str:
    plugins = ",".join([*constants.VARIABLE_PLUGINS_ENABLED, playbook_variables.PLUGIN])
    return (
        "To use these files, run the playbook from the directory of your ansible.cfg, which needs this line "
        f"under [defaults]: vars_plugins_enabled = {plugins}"
    )


class UnreadSearch:
    """Compares the variables that hosts have with those that they would have in a play of the user's."""

    def __init__(self, templar: Templar, loader: Any, hostvars: Any, playbook: str, overrides: Variables):
        self._templar, self._loader, self._hostvars, self._overrides = templar, loader, hostvars, overrides
        self._options = {
            **variable_references.load_role_options(),
            **variable_references.load_playbook_options()[playbook],
        }

    def find(self, hosts: Sequence[str]) -> Unread:
        found = Unread()
        if playbook_variables.PLUGIN in constants.VARIABLE_PLUGINS_ENABLED:
            return found
        for folder in sorted(
            {one for way in playbook_variables.list_alternatives(self._loader) for one in way}
        ):
            subject = (
                f"Ansible does not give the group_vars and host_vars in {folder} to the collection's plays"
            )
            names: set[str] = set()
            for host in hosts:
                try:
                    causes = self._compare(host, folder, found.settings)
                except AnsibleError:
                    found.unreadable.append(
                        f"{subject}, and one is invalid or needs a Vault password. {format_advice()}"
                    )
                else:
                    found.settings.update(causes)
                    names.update(*causes.values())
            if names:
                listed = ", ".join(sorted(names))
                found.messages.append(f"{subject}, so the values of {listed} are not used. {format_advice()}")
            found.names |= names
        return found

    def _compare(self, host: str, folder: Path, known: Collection[str]) -> dict[str, set[str]]:
        """Return the variables that would change each setting. ``known`` settings need no evaluation."""
        used = {**self._hostvars.raw_get(host), **self._overrides}
        with workload_variables.use_basedir(self._loader, str(folder)):
            meant = {**self._hostvars.raw_get(host), **self._overrides}
        differing = {
            name
            for name in meant.keys() - {"playbook_dir", "ansible_search_path", "vars"}
            if name not in used or not shared_variables.is_equal(used[name], meant[name])
        }
        settings = (self._options.keys() & meant.keys()).difference(
            inventory_groups.read_allowed(self._templar, meant)
        )
        found = {}
        for setting in settings if differing else ():
            references = variable_references.list_references(meant[setting], meant)
            causes = differing & {setting, *references}
            if causes and (setting in known or self._differs(setting, used, meant) is not False):
                found[setting] = causes
            elif not causes and references & _INDIRECT and self._differs(setting, used, meant):
                found[setting] = {setting}
        return found

    def _differs(self, setting: str, used: Variables, meant: Variables) -> bool | None:
        """Return None if that is unknown: the value needs facts, or changes each time it is evaluated."""
        if setting not in used:
            # Evaluating a template that the run does not use could store a password.
            default = False if setting in _OFF_IF_UNSET else self._options[setting].get("default", ...)
            return not shared_variables.is_equal(meant[setting], default)
        try:
            before, after = (self._evaluate(setting, one) for one in (used, meant))
            if before == after:
                return False
            return True if before == self._evaluate(setting, used) else None
        except AnsibleError:
            return None

    def _evaluate(self, setting: str, variables: Mapping[str, Any]) -> Any:
        own = {**variables, "hostvars": self._hostvars}
        if setting in workload_variables.VARIABLES:
            value = workload_variables.evaluate(self._templar, self._loader, own, own[setting])
        else:
            value = self._templar.copy_with_new_env(available_variables=own).template(own[setting])
        return workload_variables.convert_to_plain(value)
