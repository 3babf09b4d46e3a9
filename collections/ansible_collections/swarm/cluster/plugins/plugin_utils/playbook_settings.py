# SPDX-License-Identifier: Apache-2.0
"""Stop a run that lacks the settings beside the user's playbook.

1. A setting or a connection variable depends on these files if they change it, or a variable that it names.
   One with a lookup may read any variable. Nothing is evaluated, because a lookup could store a password.
2. Without the vars plugin, such a dependence stops the run before any connection.
3. With it, the role ``swarm_agent`` records the settings' names on the hosts. That record stops a later run
   which finds no such files, as one from another directory does.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from pathlib import Path
from typing import Any

from ansible import constants
from ansible.errors import AnsibleError
from ansible_collections.swarm.cluster.plugins.plugin_utils import (
    playbook_variables,
    shared_variables,
    variable_references,
    workload_variables,
)
from ansible_collections.swarm.cluster.plugins.plugin_utils.inventory_groups import Variables

_INDIRECT = frozenset(("lookup", "query", "q", "vars", "hostvars"))
_OF_FOLDER = frozenset(("playbook_dir", "ansible_search_path", "vars"))
_WITHOUT_VARIABLES = Path(__file__).parent


def list_dependent(without: Variables, within: Variables, settings: Collection[str]) -> Iterator[str]:
    """Yield the settings and connection variables of a host that rule 1 selects."""
    differing = {
        name
        for name in within.keys() - _OF_FOLDER
        if name not in without or not shared_variables.is_equal(without[name], within[name])
    }
    for name in within.keys() - _OF_FOLDER if differing else ():
        if name in settings or name.startswith("ansible_"):
            references = variable_references.list_references(within[name], within)
            if name in differing or references & (differing | _INDIRECT):
                yield name


def find_dependent(
    loader: Any, hostvars: Any, hosts: Iterable[str], overrides: Variables, settings: Collection[str]
) -> set[str]:
    """Return the names that depend on the files. Raises AnsibleError if the run does not apply them."""

    def read(host: str, folder: Path) -> Variables:
        with workload_variables.use_basedir(loader, str(folder)):
            return {**hostvars.raw_get(host), **overrides}

    found: set[str] = set()
    for folder in sorted({one for way in playbook_variables.list_alternatives(loader) for one in way}):
        try:
            for host in hosts:
                found.update(list_dependent(read(host, _WITHOUT_VARIABLES), read(host, folder), settings))
        except AnsibleError:
            _require_plugin(folder, "one of them is invalid or needs a Vault password")
            raise
        if found:
            _require_plugin(folder, f"they affect {', '.join(sorted(found))}")
    return found


def _require_plugin(folder: Path, reason: str) -> None:
    if playbook_variables.PLUGIN not in constants.VARIABLE_PLUGINS_ENABLED:
        plugins = ",".join([*constants.VARIABLE_PLUGINS_ENABLED, playbook_variables.PLUGIN])
        raise AnsibleError(
            f"Ansible does not give the group_vars and host_vars in {folder} to the collection's plays, and "
            f"{reason}. Run the playbook from the directory of your ansible.cfg, which needs this line under "
            f"[defaults]: vars_plugins_enabled = {plugins}"
        ) from None


def describe_missing(recorded: Collection[str]) -> str:
    return (
        f"an earlier run took {', '.join(sorted(recorded))} from the group_vars and host_vars beside your "
        "playbook. This run finds no such files, and would reset these settings: start it in the directory "
        "of your playbook. If you have moved or deleted the files, run swarm.cluster.site once with "
        "--extra-vars swarm_keep_settings=false"
    )
