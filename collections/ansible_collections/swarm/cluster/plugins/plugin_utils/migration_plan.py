# SPDX-License-Identifier: Apache-2.0
"""Decide which agents restart together, because their release cannot run beside this one. Pure.

1. All members do if the swarm is below the previous release's feature level. Without a leader, the facts of
   the managers decide that.
2. Otherwise, only the hosts with such a release do, and those that an interrupted run has left stopped.
3. Each such node that is up must be part of the run. So must every manager if all members restart.
4. A task with a lease would be killed, so the user has to accept that.
5. A failure is rolled back only if no manager's log can be ahead of the copies of the others.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, NamedTuple

from ansible_collections.swarm.cluster.plugins.module_utils import _upgrade
from ansible_collections.swarm.cluster.plugins.module_utils._shared.client import release_check

Json = dict[str, Any]


class SteppingRelease(NamedTuple):
    """A release whose playbook upgrades one host at a time, from the release before it or an earlier one."""

    name: str
    commit: str
    level: int


# The first does so from every release after format 1.
STEPS = (
    SteppingRelease("0.12.0", "77386e4f", 14),
    SteppingRelease(_upgrade.PREVIOUS_NAME, _upgrade.PREVIOUS_COMMIT, release_check.PREVIOUS),
)


class SwarmSurvey(NamedTuple):
    """``members``: the facts of the run's hosts that are in a swarm. ``level``: None without a leader."""

    members: Mapping[str, Mapping[str, Any]]
    level: int | None
    nodes: Sequence[Json]

    @property
    def is_old(self) -> bool:
        if self.level is not None:
            return bool(self.level < release_check.PREVIOUS)
        return any(_is_manager(one) and any(one["migration"].values()) for one in self.members.values())

    def list_hosts(self) -> list[str]:
        is_old = self.is_old
        return [host for host, one in self.members.items() if is_old or _needs_restart(one)]

    def list_needed_nodes(self) -> list[Json]:
        if self.is_old:
            return [node for node in self.nodes if _is_up(node) or node["Spec"]["Role"] == "manager"]
        # Only the previous release admits older nodes. Otherwise their state is stale, as after a restore.
        if not any(map(_is_previous_manager, self.nodes)):
            return []
        return [node for node in self.nodes if _is_up(node) and _is_too_old(node)]


def _is_manager(facts: Mapping[str, Any]) -> bool:
    return bool(facts["stored"]["role"] == "manager")


def _needs_restart(facts: Mapping[str, Any]) -> bool:
    migration = facts["migration"]
    return bool(migration["is_due"] or (migration["is_unfinished"] and facts["swarm"]["state"] != "active"))


def _is_up(node: Json) -> bool:
    return bool(node["Status"]["State"] != "down")


def _is_too_old(node: Json) -> bool:
    """The first builds report no version, and a node that has never connected has no description."""
    description = node.get("Description") or {}
    version = description.get("AgentVersion")
    return bool(
        _upgrade.is_too_old(version) if version else description.get("Engine", {}).get("EngineVersion")
    )


def _is_previous_manager(node: Json) -> bool:
    version = (node.get("Description") or {}).get("AgentVersion") or ""
    is_previous = version.split(".")[:2] == _upgrade.PREVIOUS_NAME.split(".")[:2]
    return bool(is_previous and node["Spec"]["Role"] == "manager")


def _get_name(node: Json) -> str:
    return str((node.get("Description") or {}).get("Hostname") or node["ID"])


def describe_obstacle(survey: SwarmSurvey) -> str:
    """Return why agents must not be replaced one at a time; "" if they may."""
    names = [host for host, one in survey.members.items() if any(one["migration"].values())]
    names = names or [_get_name(node) for node in survey.list_needed_nodes()]
    if not names and not survey.is_old:
        return ""
    return (
        f"the upgrade from a release before 0.13 is due or unfinished on {', '.join(names) or 'the managers'}"
        ", so agents cannot be replaced one at a time: run the playbook swarm.cluster.upgrade. It needs "
        f"swarm_agent_feature_level to be unset, or {release_check.PREVIOUS} at least"
    )


def plan(survey: SwarmSurvey) -> Json:
    """Return the ``hosts`` that restart together, their ``nodes``, and which of these are ``running``."""
    hosts = survey.list_hosts()
    facts = [survey.members[host] for host in hosts]
    nodes = [one["stored"]["node_id"] for one in facts]
    running = [node["ID"] for node in survey.nodes if node["ID"] in nodes and _is_up(node)]
    managers = list(filter(_is_manager, facts))
    has_started = any(one["migration"]["has_started"] for one in managers)
    unfinished = [host for host, one in survey.members.items() if one["migration"]["is_unfinished"]]
    return {
        "hosts": hosts,
        "nodes": nodes,
        "running": running,
        "completed": [host for host in unfinished if host not in hosts],
        "left_out": [
            _get_name(node) for node in survey.nodes if _is_too_old(node) and node["ID"] not in nodes
        ],
        "backs_up": survey.is_old,
        # A node that the swarm has refused gains nothing from its previous version.
        "is_reversible": not has_started if survey.is_old else not managers and len(running) == len(nodes),
    }


def list_absences(survey: SwarmSurvey, absent_managers: Sequence[str]) -> Iterator[str]:
    """Yield what is wrong with the run's hosts. ``absent_managers``: those of the inventory that it lacks."""
    ids = {one["stored"]["node_id"]: host for host, one in survey.members.items()}
    missing = [_get_name(node) for node in survey.list_needed_nodes() if node["ID"] not in ids]
    if survey.level is None and survey.is_old:
        missing = list(absent_managers)
    if missing:
        yield (
            "The upgrade from a release before 0.13 needs these nodes, which are missing from this run: "
            f"{', '.join(missing)}. Start them, list them in the inventory, and run the playbook without "
            "--limit. A lost worker may be missing once it is down, so demote a lost manager: "
            "docker node demote NAME"
        )
    known, hosts = {node["ID"] for node in survey.nodes}, survey.list_hosts()
    if strangers := [host for id_, host in ids.items() if known and id_ not in known and host in hosts]:
        yield (
            f"The swarm has no node for {', '.join(strangers)}, so such a host could not rejoin it. "
            "Leave it out with --limit, or remove it from the inventory"
        )


def _parse_release(version: str) -> tuple[int, ...]:
    return tuple(map(int, re.findall(r"\d+", version)[:2]))


def _list_rolling_commands(survey: SwarmSurvey) -> Iterator[str]:
    """Yield the commands that bring the swarm to the previous release without stopping all agents."""
    versions = ((node.get("Description") or {}).get("AgentVersion") for node in filter(_is_up, survey.nodes))
    oldest = min(_parse_release(version or "") for version in versions)
    for step in STEPS:
        is_installed = oldest >= _parse_release(step.name)
        if is_installed and (survey.level or 0) >= step.level:
            continue
        # Only site.yml removes the pin from hosts that have that release already.
        playbook = "site -i hosts.ini" if is_installed else "upgrade -i hosts.ini -e cluster_engine=false"
        folder = f"../swarm-agent-{step.name}"
        yield f'git clone "$REPO" {folder}'
        yield f"git -C {folder} checkout {step.commit}"
        yield f"ANSIBLE_COLLECTIONS_PATH={folder}/collections ansible-playbook swarm.cluster.{playbook}"


def describe_leases(survey: SwarmSurvey, leased: Mapping[str, Sequence[str]], *, has_format_1: bool) -> str:
    """Return the refusal for the tasks that the restart would kill; "" if there are none."""
    names = sorted({name for node in plan(survey)["running"] for name in leased.get(node, ())})
    if not names:
        return ""
    cause = (
        "The upgrade from a release before 0.13 stops the agents together. That would kill the tasks of "
        f"{', '.join(names)}, because their lease ends after 12 seconds without a leader."
    )
    lines = [cause]
    if not has_format_1:  # for which every later release stops all agents
        lines += [
            "To avoid that, first upgrade with the playbooks of earlier releases, one host at a time.",
            "With your inventory, and the URL of this project's repository in REPO, run:",
            *(f"  {command}" for command in _list_rolling_commands(survey)),
            "Then run this playbook again.",
        ]
    lines.append("To accept that these tasks are killed and start again, add -e cluster_restart_leased=true")
    return "\n".join(lines)
