# SPDX-License-Identifier: Apache-2.0
"""Read ``swarm_node_state``, which marks the hosts that leave the swarm.

1. The variable is read from each host's inventory variables, also outside ``--limit``.
2. A host that is not ``present`` stays in its groups, but the collection leaves it out of them.
3. A variable that ``swarm_allowed_variables`` lists is the user's own.
"""

from __future__ import annotations

import difflib
from collections.abc import Iterable, Mapping

from ansible.errors import AnsibleError
from ansible.template import Templar
from ansible_collections.swarm.cluster.plugins.plugin_utils import inventory_groups
from ansible_collections.swarm.cluster.plugins.plugin_utils.inventory_groups import (
    GroupNames,
    Groups,
    Variables,
)

VARIABLE = "swarm_node_state"
PRESENT, ABSENT, LOST = "present", "absent", "lost"


def read_state(templar: Templar, own: Variables) -> str:
    """Return the state in one host's variables. Raises AnsibleError if it is invalid."""
    if VARIABLE not in own or VARIABLE in inventory_groups.read_allowed(templar, own):
        return PRESENT
    state = templar.copy_with_new_env(available_variables=own).template(own[VARIABLE])
    if state not in (PRESENT, ABSENT, LOST):
        problem = (
            f"{VARIABLE} of {own.get('inventory_hostname')} must be present, absent or lost, not {state!r}"
        )
        if similar := difflib.get_close_matches(str(state).lower(), (PRESENT, ABSENT, LOST), 1, 0.75):
            raise AnsibleError(f"{problem}. Did you mean {similar[0]}?")
        raise AnsibleError(
            f"{problem}. If this is a variable of your own, list it in {inventory_groups.ALLOWED}"
        )
    return str(state)


def read_leaving(templar: Templar, variables: Variables, hosts: Iterable[str]) -> dict[str, str]:
    """Return the state of each host that is not present. Before the first play, none is known."""
    if "hostvars" not in variables:
        return {}
    hostvars = variables["hostvars"]
    states = {
        host: read_state(templar, {**own, "hostvars": hostvars})
        for host in hosts
        if VARIABLE in (own := hostvars.raw_get(host))
    }
    return {host: state for host, state in states.items() if state != PRESENT}


def select_hosts(templar: Templar, variables: Variables, hosts: list[str], state: str = PRESENT) -> list[str]:
    leaving = read_leaving(templar, variables, hosts)
    return [host for host in hosts if leaving.get(host, PRESENT) == state]


def omit_hosts(groups: Groups, names: GroupNames, hosts: Iterable[str]) -> Groups:
    """Return the inventory's groups, without these hosts in those of the swarm."""
    omitted = set(hosts)
    own = {name: [host for host in groups[name] if host not in omitted] for name in names if name in groups}
    return {**groups, **own}


def list_problems(names: GroupNames, groups: Groups, leaving: Mapping[str, str]) -> list[str]:
    managers = groups.get(names.managers, ())
    if not managers or any(host not in leaving for host in managers):
        return []
    problem = (
        f"no manager would remain, because {VARIABLE} is absent or lost on {', '.join(managers)}. Set it "
        f"only on the hosts that leave, and add their replacements to {names.managers}. To remove the whole "
        "swarm, unset it and run the playbook swarm.cluster.reset"
    )
    return [problem]
