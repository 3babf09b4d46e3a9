# SPDX-License-Identifier: Apache-2.0
"""Find the inventory groups that hold the swarm of a run.

1. A task uses the names in its host's variables.
2. A play's ``hosts`` has no host, so it uses the names of the hosts within ``--limit``. They must name
   one swarm. A host with the default names counts only if it is in their groups and they have a manager.
   An inventory without any swarm has the default names.
3. All hosts of the swarm, also outside ``--limit``, must have the same names, so rules 1 and 2 agree.
4. If the managers' group is renamed, a workers' group with hosts must be named in the same place.
   Otherwise it may belong to another swarm.
"""

from __future__ import annotations

import contextlib
import re
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Any, NamedTuple

from ansible.errors import AnsibleError
from ansible.module_utils.common.validation import check_type_list
from ansible.template import Templar

Variables = Mapping[str, Any]
Groups = Mapping[str, Sequence[str]]
ALLOWED = "swarm_allowed_variables"


class GroupNames(NamedTuple):
    managers: str
    workers: str
    proxies: str

    def list_members(self, groups: Groups) -> list[str]:
        return [*groups.get(self.managers, ()), *groups.get(self.workers, ())]


DEFAULTS = GroupNames("managers", "workers", "swarm_proxies")
VARIABLES = GroupNames("swarm_managers_group", "swarm_workers_group", "swarm_proxies_group")


def read_allowed(templar: Templar, variables: Variables) -> list[str]:
    """Return the names of the user's own variables."""
    value = templar.copy_with_new_env(available_variables=variables).template(variables.get(ALLOWED))
    return list(check_type_list(value or []))


def read_names(templar: Templar, variables: Variables) -> GroupNames:
    defined = {name for name in VARIABLES if name in variables}
    if not defined:
        return DEFAULTS
    defined.difference_update(read_allowed(templar, variables))
    resolve = templar.copy_with_new_env(available_variables=variables).template
    values = [str(resolve(variables[name])) if name in defined else None for name in VARIABLES]
    return GroupNames(*(DEFAULTS[index] if value is None else value for index, value in enumerate(values)))


def read_names_by_host(
    templar: Templar, hostvars: Any, hosts: Iterable[str], play: Variables
) -> dict[str, GroupNames]:
    """Return the names that each host has in a play with the variables ``play``."""
    found = {}
    for host in hosts:
        # An unrelated host may lack a variable of the template, or have a Vault that this run cannot open.
        with contextlib.suppress(AnsibleError):
            found[host] = read_names(templar, {**hostvars.raw_get(host), **play})
    return found


def list_swarms(by_host: Mapping[str, GroupNames], groups: Groups) -> list[GroupNames]:
    usual = set(DEFAULTS.list_members(groups)) if groups.get(DEFAULTS.managers) else set()
    return sorted({names for host, names in by_host.items() if names != DEFAULTS or host in usual})


def select_names(by_host: Mapping[str, GroupNames], groups: Groups) -> GroupNames | None:
    """Return the names of the one swarm that the hosts name, if any."""
    swarms = list_swarms(by_host, groups)
    if len(swarms) > 1:
        first = {names: host for host, names in reversed(list(by_host.items()))}
        described = " and ".join(f"{first[names]} has ({', '.join(names)})" for names in swarms)
        raise AnsibleError(
            f"the hosts of this run name the groups of several swarms: {described}. Select one swarm with "
            f"--limit, and give all its hosts the same {', '.join(VARIABLES)}"
        )
    return swarms[0] if swarms else None


def resolve_names(templar: Templar, variables: Variables) -> GroupNames | None:
    """Return the names for a task, or for a keyword of a play; None if the run has no host of a swarm."""
    # Ansible provides hostvars only after the first play, and never for --list-hosts.
    if "inventory_hostname" in variables or "hostvars" not in variables:
        return read_names(templar, variables)
    hostvars, groups = variables["hostvars"], variables["groups"]
    selected = read_names_by_host(templar, hostvars, variables["ansible_play_batch"], variables)
    if names := select_names(selected, groups):
        return names
    everyone = read_names_by_host(templar, hostvars, groups["all"], variables)
    return None if list_swarms(everyone, groups) else DEFAULTS


def list_name_problems(names: GroupNames, by_host: Mapping[str, GroupNames], groups: Groups) -> list[str]:
    found = [
        f"{VARIABLES[index]} must be the name of one group, not {name!r}"
        for index, name in enumerate(names)
        if not re.fullmatch(r"[\w.-]+", name) or (name not in groups and name in groups.get("all", ()))
    ]
    others = [host for host in names.list_members(groups) if by_host.get(host) != names]
    if others:
        found.append(
            f"the groups {names.managers} and {names.workers} would mix two swarms, because other group "
            f"names apply to {', '.join(others)}: give all hosts of a swarm the same {', '.join(VARIABLES)}"
        )
    return found


def list_manager_problems(playbook: str, names: GroupNames, groups: Groups) -> list[str]:
    """Refuse an inventory without managers, unless the playbook can work on its workers alone."""
    is_optional = playbook == "prune" or (playbook == "reset" and names.managers in groups)
    if groups.get(names.managers) or (is_optional and groups.get(names.workers)):
        return []
    return [describe_missing_managers(names, groups)]


def list_source_problems(
    names: GroupNames, groups: Groups, defined: Collection[str], of_play: Collection[str]
) -> list[str]:
    """Apply rule 4. A manager has the variables ``defined``; ``of_play`` are those outside the inventory."""
    if names.managers == DEFAULTS.managers or not groups.get(names.workers):
        return []
    if VARIABLES.workers in defined and (VARIABLES.managers in of_play) == (VARIABLES.workers in of_play):
        return []
    problem = (
        f"the group {names.workers} may not belong to the swarm of {names.managers}: set "
        f"{VARIABLES.managers} and {VARIABLES.workers} in the same place. The workers' group may be empty"
    )
    return [problem]


def describe_missing_managers(names: GroupNames, groups: Groups) -> str:
    similar = sorted(name for name in groups if groups[name] and re.search("manager|master", name.lower()))
    hint = f" (the inventory has {', '.join(similar)})" if similar else ""
    cause = f"the group {names.managers} is missing or empty"
    if not names.list_members(groups):
        cause = f"the inventory has no host in the groups {names.managers} and {names.workers}"
    return f"{cause}: check --inventory, or set {VARIABLES.managers} and {VARIABLES.workers}{hint}"


def warn_of_missing_groups(names: GroupNames, groups: Groups) -> list[str]:
    """Describe the named groups that do not exist. Dynamic inventories omit empty ones, so it is no error."""
    return [
        f"{VARIABLES[index]} is {name}, but the inventory has no such group, so it counts as empty"
        for index, name in enumerate(names)
        if name != DEFAULTS[index] and name not in groups
    ]
