# SPDX-License-Identifier: Apache-2.0
"""Decide what ``site.yml`` does to which host. Pure.

1. A host is converged if its roles' steps would change it in check mode, or if it is no running member.
2. While a node awaits its removal, running members are converged only afterwards, because a restart may cost
   the quorum.
3. The role of a manager or worker runs if the host is converged, or its node differs from the inventory.
4. A host is tested if it is converged, or has not passed since its processes started.
5. Every other task runs only if the inventory or a host calls for it, and the tags select it.
6. Ansible ends a playbook when all hosts of a play have failed. A play therefore also gets one host that has
   nothing to do in it, so that a broken host does not hold up the settings and workloads.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any

from ansible_collections.swarm.cluster.plugins.module_utils._shared import option_values
from ansible_collections.swarm.cluster.plugins.plugin_utils.port_plan import is_new
from ansible_collections.swarm.cluster.plugins.plugin_utils.run_facts import is_running_member

Json = dict[str, Any]
RELAY_LEVEL = 16  # agents of the previous release do not probe ports
PREPARATIONS = ("checks", "check_encryption", "ports", "metadata_list", "release_heartbeat", "extras")
# The last tasks that need more hosts than one manager.
ON_ALL_HOSTS = frozenset(("proxy", "other_nodes", "removal", "close_ports", "postponed", "verify_encryption"))


@dataclass(frozen=True)
class InspectedHost:
    facts: Json
    own: Json  # the result of ``swarm_host_plan``
    is_manager: bool = False
    is_proxy: bool = False


@dataclass(frozen=True)
class SiteSurvey:
    hosts: Mapping[str, InspectedHost]  # the present hosts within --limit that have not failed
    parts: Collection[str]  # the selected tags
    manager: str = ""  # the one that has listed the nodes
    manager_stays: bool = True  # the inventory neither removes nor demotes it
    nodes: Sequence[Json] = ()
    encryption: Json = field(default_factory=dict)  # the plan of ``swarm_encryption_plan``
    leaving: Sequence[str] = ()  # the absent and lost hosts within --limit
    postpones_restarts: bool = False
    removes_later: bool = False  # the importing playbook removes nodes afterwards
    keeps_nodes: bool = False  # the importing playbook handles the nodes without a host
    is_check: bool = False
    declares: Collection[str] = ()  # settings, images, workloads
    outside_nodes: Mapping[str, str] = field(
        default_factory=dict
    )  # the ready ones' IDs, by host outside --limit


def list_node_differences(record: Json | None, desired: Json, role: str) -> list[str]:
    """List what ``swarm_member`` and ``swarm_node`` would change or await."""
    if record is None:
        return ["no manager has listed its node"]
    spec, status, availability = record["Spec"], record["Status"], desired.get("availability")
    labels = spec.get("Labels") or {}
    try:
        stated = option_values.text_map(desired["labels"], "labels") if "labels" in desired else labels
    except option_values.Invalid as error:
        return [str(error)]  # swarm_node reports it
    kept = {key: value for key, value in labels.items() if key in desired["keep_labels"]}
    differences = {
        "its node is not ready": status["State"] != "ready",
        "its node is being removed": status.get("Departure"),
        "its role differs": spec["Role"] != role or bool(record.get("ManagerStatus")) != (role == "manager"),
        "its availability differs": availability not in (None, spec["Availability"]),
        "an earlier run may not have waited for the end of its drain": availability == "drain",
        "its labels differ": labels != {**kept, **stated},
    }
    return [text for text, differs in differences.items() if differs]


class SitePlanner:
    def __init__(self, survey: SiteSurvey) -> None:
        self._survey, self._hosts = survey, survey.hosts
        self._records = {node["ID"]: node for node in survey.nodes}
        self._new = [name for name, host in self._hosts.items() if is_new(host.facts)]

    def _selects(self, *parts: str) -> bool:
        return any(part in self._survey.parts for part in parts)

    def _get_record(self, name: str) -> Json | None:
        return self._records.get(self._hosts[name].facts["swarm"]["node_id"])

    @cached_property
    def reasons(self) -> dict[str, list[str]]:
        """Why each host needs any role."""
        found = {}
        for name, host in self._hosts.items():
            role = "manager" if host.is_manager else "worker"
            differences = list_node_differences(self._get_record(name), host.own["node"], role)
            differences += [] if self._survey.manager_stays else ["it must use another manager"]
            found[name] = ["it is new"] if name in self._new else [*host.own["reasons"], *differences]
        return {name: reasons for name, reasons in found.items() if reasons}

    @cached_property
    def _changed(self) -> list[str]:
        differing = [name for name, host in self._hosts.items() if host.own["reasons"]]
        return differing if self._selects("engine", "agent") else []

    @cached_property
    def _postponed(self) -> list[str]:
        running = [name for name in self._changed if is_running_member(self._hosts[name].facts)]
        return running if self._survey.postpones_restarts else []

    @cached_property
    def _members(self) -> list[str]:
        """The hosts that are members once the hosts have joined."""
        return [name for name in self._hosts if name not in self._new or self._selects("membership")]

    def _needs_proxy_work(self, name: str) -> bool:
        host = self._hosts[name]
        if not host.is_proxy:
            return bool(host.facts["proxy"]["installed"])
        labels = (self._get_record(name) or {}).get("Spec", {}).get("Labels") or {}
        is_running = host.facts["proxy"]["configured"] and labels.get("swarm-agent.proxy") == "true"
        return bool(
            not is_running or host.own["reasons"] or host.own["proxy_reasons"] or self._opens_ports(name)
        )

    def _has_passed(self, name: str) -> bool:
        return name not in self._new and bool(self._hosts[name].facts["smoke_test"]["passed"])

    def _opens_ports(self, name: str) -> bool:
        """The firewall's module compares its rules itself."""
        host = self._hosts[name]
        return bool(host.own["opens_ports"] and host.facts["firewall"]["active"])

    def _select_hosts(self) -> dict[str, list[str]]:
        converged = [name for name in self._changed if name not in self._postponed]
        unchanged = [name for name, host in self._hosts.items() if not host.own["reasons"]]
        joining = list(self.reasons) if self._selects("membership") else []
        tested = [
            name for name in self._members if self._selects("smoke_test") and self._hosts[name].own["tests"]
        ]
        return {
            "new": self._new,
            "converging": converged,
            "postponed": self._postponed,
            "leaving": list(self._survey.leaving),
            "joining": joining,
            "managers": [name for name in joining if self._hosts[name].is_manager],
            "workers": [name for name in joining if not self._hosts[name].is_manager],
            "untested": [name for name in tested if name in converged or not self._has_passed(name)],
            "firewalls": list(filter(self._opens_ports, self._hosts)),
            "extras": [name for name in unchanged if any(self._hosts[name].own["extras"].values())],
            "proxies": list(filter(self._needs_proxy_work, self._members)),
        }

    def _select_tasks(self, hosts: Mapping[str, list[str]]) -> list[str]:
        survey, facts = self._survey, [host.facts for host in self._hosts.values()]
        is_foreign = any(
            is_running_member(host.facts) and not self._get_record(name) for name, host in self._hosts.items()
        )
        has_membership, replaces_agents = (
            self._selects("membership"),
            self._selects("agent") and self._changed,
        )
        objects = any(any(host.own["objections"].values()) for host in self._hosts.values())
        has_others = has_membership and not survey.keeps_nodes and self._may_have_other_nodes()
        removes = has_membership and survey.leaving
        due = {
            "checks": objects or (is_foreign and survey.nodes),
            "check_encryption": survey.encryption.get("checks_nodes") or survey.encryption.get("opts_out"),
            "ports": has_membership and (self._new or hosts["firewalls"]),
            "metadata_list": replaces_agents and any(one["metadata"]["is_open"] for one in facts),
            "release_heartbeat": replaces_agents and any(one["unfinished_upgrade"] for one in facts),
            "extras": self._selects("engine", "agent") and hosts["extras"],
            "settings": has_membership and "settings" in survey.declares,
            "proxy": self._selects("proxy") and hosts["proxies"],
            "other_nodes": has_others,
            "removal": removes,
            "close_ports": (removes or has_others) and hosts["firewalls"] and not survey.is_check,
            "postponed": self._postponed and not survey.removes_later,
            "verify_encryption": survey.encryption.get("verifies")
            and not survey.encryption["verifies_later"],
            "workloads": self._selects("workloads") and "workloads" in survey.declares,
        }
        return [name for name, is_due in due.items() if is_due]

    def _may_have_other_nodes(self) -> bool:
        """Whether a node may belong to no host, or its absence may cost the quorum."""
        if not self._records:
            return len(self._new) < len(self._hosts)  # the run may start the managers
        own = {host.facts["swarm"]["node_id"] for host in self._hosts.values()}
        known = own.union(self._survey.outside_nodes.values())
        return any(
            node["ID"] not in known or node["Status"]["State"] != "ready" for node in self._survey.nodes
        )

    def _select_relay(self) -> Json:
        """Return the members whose agents can probe ports, and the manager that passes their steps on."""
        survey = self._survey
        if (survey.encryption.get("level") or 0) < RELAY_LEVEL:
            return {}
        able = {
            node["ID"]
            for node in survey.nodes
            if node["Status"]["State"] == "ready"
            and node["Description"].get("FeatureLevel", 0) >= RELAY_LEVEL
        }
        own = {name: host.facts["swarm"]["node_id"] for name, host in self._hosts.items()}
        nodes = {name: node for name, node in {**survey.outside_nodes, **own}.items() if node in able}
        return {"manager": survey.manager, "nodes": nodes}

    def _add_bystander(self, names: list[str]) -> list[str]:
        """Apply rule 6."""
        return [*names, *[name for name in self._hosts if name not in names][:1]] if names else []

    def plan(self) -> Json:
        """Return the hosts by their work, the optional ``tasks``, and the hosts of the ``plays``."""
        hosts, survey = self._select_hosts(), self._survey
        tasks = self._select_tasks(hosts)
        managers = [name for name, host in self._hosts.items() if host.is_manager]
        is_finishing = not set(tasks).issubset(PREPARATIONS)
        needs_all = bool(ON_ALL_HOSTS.intersection(tasks))
        preparations, relay = set(tasks).intersection(PREPARATIONS), self._select_relay()
        prepared = list(self._hosts) if preparations else []
        if preparations == {"ports"} and relay and not hosts["firewalls"]:
            prepared = self._add_bystander(self._new)
        return {
            **hosts,
            "relay": relay,
            "reasons": self.reasons,
            "tasks": tasks,
            "may_change_nodes": bool(self.reasons or needs_all or "workloads" in tasks),
            "finishes_on_one": not needs_all and "images" not in survey.declares,
            "plays": {
                "prepare": prepared,
                "converge": self._add_bystander(hosts["converging"]),
                "managers": self._add_bystander(hosts["managers"]),
                "workers": self._add_bystander(hosts["workers"]),
                "test": [] if survey.is_check else hosts["untested"],
                "finish": ([*self._hosts, *survey.leaving] if needs_all else managers)
                if is_finishing
                else [],
            },
        }
