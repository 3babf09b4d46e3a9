# SPDX-License-Identifier: Apache-2.0
"""The base of the actions that make the decisions of ``site.yml``, from the results of its earlier tasks."""

from __future__ import annotations

from abc import abstractmethod
from functools import cached_property
from typing import Any

from ansible.plugins.action import ActionBase
from ansible.template import Templar
from ansible_collections.swarm.cluster.plugins.plugin_utils import inventory_groups, node_states
from ansible_collections.swarm.cluster.plugins.plugin_utils.run_facts import Variables

Json = dict[str, Any]


class SiteRun:
    """The variables and hosts of a run, for a task that runs once."""

    def __init__(self, templar: Templar, variables: Variables) -> None:
        self.templar, self.variables = templar, variables

    def get(self, name: str, default: Any = None) -> Any:
        return self.templar.template(self.variables.get(name, default))

    def get_own(self, host: str) -> Variables:
        """Return a host's variables, without evaluating their templates."""
        own: Variables = self.variables["hostvars"].raw_get(host)
        return own

    @cached_property
    def playbook(self) -> str:
        """``site``, or the collection's playbook that has imported it."""
        return str(self.get("cluster_playbook", "site"))

    @property
    def is_check(self) -> bool:
        return bool(self.variables["ansible_check_mode"])

    @property
    def active_hosts(self) -> list[str]:
        """The play's hosts that have not failed."""
        return list(self.variables["ansible_play_hosts"])

    @cached_property
    def names(self) -> inventory_groups.GroupNames:
        return inventory_groups.read_names(self.templar, self.variables)

    def list_group(self, *kinds: str) -> list[str]:
        """Return the hosts of the swarm's groups, also those that leave and those outside ``--limit``."""
        groups = self.variables["groups"]
        return [host for kind in kinds for host in groups.get(getattr(self.names, kind), ())]

    def read_hosts(self, *kinds: str) -> dict[str, Variables]:
        """Return the variables of the play's present hosts in these groups, also of failed ones."""
        selected = set(self.variables["ansible_play_hosts_all"])
        present = node_states.select_hosts(self.templar, self.variables, self.list_group(*kinds))
        return {host: self.get_own(host) for host in present if host in selected}

    @property
    def named_nodes(self) -> list[str]:
        """The nodes that ``scale.yml`` removes after this playbook."""
        named = (self.playbook == "scale" and self.get("cluster_remove")) or []
        entries = [named] if isinstance(named, str | int) else named
        return [name.strip() for entry in entries for name in str(entry).split(",") if name.strip()]


class DecidingAction(ActionBase):
    """Returns a decision as the task's result, and contacts no host."""

    _requires_connection = False
    _supports_check_mode = True

    def run(self, tmp: None = None, task_vars: Json | None = None) -> Json:
        result = super().run(tmp, task_vars)
        return {**result, "changed": False, **self.decide(SiteRun(self._templar, task_vars or {}))}

    @abstractmethod
    def decide(self, run: SiteRun) -> Json: ...
