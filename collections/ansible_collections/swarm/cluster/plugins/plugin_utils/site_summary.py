# SPDX-License-Identifier: Apache-2.0
"""The last lines of a run of ``site.yml``."""

from __future__ import annotations

import contextlib
import shlex
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

NO_MANAGER_YET = "Plays for swarm_working_manager cannot be checked before a manager has joined."
# The registered results that show a join.
_JOINS = {
    "swarm_manager_begun": "create the swarm on {}",
    "swarm_manager_joined": "join {} as a manager",
    "swarm_worker_joined": "join {} as a worker",
}
# Those that show a change of a host's software or its files.
_SOFTWARE = {
    "engine": ("swarm_engine_written", "swarm_engine_installed"),
    "agent": ("swarm_agent_program", "swarm_agent_written"),
}
# Those that show a change of the whole swarm. Several hosts may have the same one.
_SETTINGS = {
    "cluster_opted_out": "turn the encryption between the nodes off",
    "cluster_opted_in": "turn the encryption between the nodes on",
    "swarm_manager_policies_set": "update the stack policies",
}
_DECLARATIONS = (
    "swarm_manager_policies_set",
    "swarm_manager_identities_set",
    "swarm_manager_renewed",
    "swarm_manager_declared",
)


def list_changes(
    hosts: Mapping[str, Mapping[str, Any]], removed: Sequence[str], workloads: Sequence[str]
) -> list[str]:
    """List the changes that tasks have reported. ``hosts``: the variables of each host."""
    found = []
    for name, text in _JOINS.items():
        found += [text.format(host) for host, own in hosts.items() if _has_changed(own.get(name, {}))]
    members = {host: own for host, own in hosts.items() if not _has_changed_any(own, _JOINS)}
    for part, results in _SOFTWARE.items():
        if changed := [host for host, own in members.items() if _has_changed_any(own, results)]:
            found.append(f"update the {part} or its settings on {', '.join(changed)}")
    for host, own in hosts.items():
        if _has_changed(result := own.get("swarm_manager_updated", {})):
            found += _describe_update(host, result["changes"], result["node"]["Spec"])
        if _has_changed(own.get("swarm_manager_renewed", {})):
            found.append("renew the root CA, which also changes the join tokens")
        settings = filter(_has_changed, own.get("swarm_manager_declared", {}).get("results", ()))
        found += [f"update the swarm's setting {result['item']}" for result in settings]
        # The module also reports these if another entry has failed.
        found += [f"identity {one}" for one in own.get("swarm_manager_identities_set", {}).get("changes", ())]
        opened = filter(_has_changed, own.get("swarm_agent_probe_opened", {}).get("results", ()))
        found += [f"update the firewall of {result['item']}" for result in opened]
    for name, text in _SETTINGS.items():
        if any(_has_changed(own.get(name, {})) for own in hosts.values()):
            found.append(text)
    return [*found, *(f"remove {host} from the swarm" for host in dict.fromkeys(removed)), *workloads]


def find_setting_error(hosts: Mapping[str, Mapping[str, Any]]) -> str:
    """Return why a setting of the whole swarm was not applied, or "". No other host makes up for that."""
    results = (own.get(name, {}) for own in hosts.values() for name in _DECLARATIONS)
    failed = (one for result in results for one in result.get("results", [result]) if one.get("failed"))
    return next((f"the swarm's settings were not applied: {one.get('msg', '')}" for one in failed), "")


def _has_changed(result: Mapping[str, Any]) -> bool:
    return bool(result.get("changed") and not result.get("failed"))


def _has_changed_any(own: Mapping[str, Any], names: Iterable[str]) -> bool:
    return any(_has_changed(own.get(name, {})) for name in names)


def _describe_update(host: str, fields: Sequence[str], spec: Mapping[str, Any]) -> Iterator[str]:
    if "Role" in fields:
        yield f"{'promote' if spec['Role'] == 'manager' else 'demote'} {host} to a {spec['Role']}"
    if "Availability" in fields:
        yield f"set the availability of {host} to {spec['Availability']}"
    if labels := [field.removeprefix("Labels.") for field in fields if field.startswith("Labels.")]:
        yield f"update the labels of {host}: {', '.join(labels)}"


def describe_changes(changes: Sequence[str], *, is_check: bool, has_failed: bool) -> list[str]:
    """A failed task may have had an effect that it has not reported."""
    lines = [f"{'Would change' if is_check else 'Changed'}: {change}" for change in changes]
    return lines if lines or has_failed else ["No changes to membership or to the workload lists."]


def describe_nodes(nodes: Sequence[Mapping[str, Any]]) -> str:
    if not nodes:
        return ""
    managers = sum(node["Spec"]["Role"] == "manager" for node in nodes)
    names: dict[str, list[str]] = {}
    for node in nodes:
        for state in _list_states(node):
            names.setdefault(state, []).append(node["Description"]["Hostname"])
    states = " ".join(f"{state}: {', '.join(sorted(names[state]))}." for state in sorted(names))
    size = f"{_count(managers, 'manager')} and {_count(len(nodes) - managers, 'worker')}"
    return f"The swarm has {size}. {states or 'All nodes are ready.'}"


def describe_shared_names(nodes: Sequence[Mapping[str, Any]]) -> list[str]:
    """Warn of running nodes with one host name. A node that is down may be a rebuilt host's former one."""
    addresses: dict[str, list[str]] = {}
    for node in nodes:
        if node["Status"]["State"] == "ready":
            addresses.setdefault(node["Description"]["Hostname"], []).append(
                node["Status"].get("Addr") or node["ID"]
            )
    return [
        f"the hosts at {' and '.join(found)} have the same name, {name}, so commands and constraints cannot "
        "select one of them by name. Rename all but one, with hostnamectl set-hostname NAME"
        for name, found in sorted(addresses.items())
        if len(found) > 1
    ]


def _list_states(node: Mapping[str, Any]) -> Iterator[str]:
    if node["Status"]["State"] != "ready":
        yield "Not ready"
    elif node.get("ManagerStatus", {}).get("Reachability", "reachable") != "reachable":
        yield "Unreachable as a manager"
    elif node["Status"].get("Conditions"):
        yield "With problems (see swarmctl doctor)"
    if state := {"drain": "Drained", "pause": "Paused"}.get(node["Spec"]["Availability"]):
        yield state


def describe_removal(hosts: Sequence[str]) -> str:
    if not hosts:
        return ""
    names = ", ".join(dict.fromkeys(hosts))  # a rebuilt host has several nodes
    return f"Delete {names} from the inventory. A removed host keeps old copies of its data on its disk."


def _count(number: int, noun: str) -> str:
    return f"{number} {noun}{'' if number == 1 else 's'}"


def describe_failure(hosts: Sequence[str]) -> str:
    advice = "Correct the errors above, and run this playbook again."
    return f"The run did not finish on {', '.join(hosts)}. {advice}" if hosts else ""


def describe_limit(manager: str, playbooks: Sequence[str]) -> str:
    """``manager`` is outside ``--limit``. Only a playbook of the user's can have plays for it."""
    if not manager or all(name.startswith("swarm.cluster.") for name in playbooks):
        return ""
    return f"Plays for swarm_working_manager run only if --limit has a manager, such as {manager}."


def describe_next_step(manager: Mapping[str, Any], directory: str, inventory: str) -> str:
    """``manager``: the variables of a manager. ``directory``: that of the file ``inventory``."""
    address = str(manager.get("ansible_host", manager["inventory_hostname"]))
    address += f":{manager['ansible_port']}" if "ansible_port" in manager else ""
    login = f"{manager['ansible_user']}@{address}" if "ansible_user" in manager else address
    project = Path(directory, "swarmctl.toml")
    if not project.exists():
        return f"Next, in a Compose project: swarmctl use {shlex.quote(login)} && swarmctl stack deploy"
    with contextlib.suppress(OSError):
        text = project.read_text(errors="replace")
        if f'@{address}"' in text or f'"{Path(inventory or address).name}"' in text:
            return "Next: swarmctl stack deploy, or swarmctl doctor to check the swarm."
    quoted_url = shlex.quote(f"ssh://{login}")
    return f"Next: swarmctl -H {quoted_url} stack deploy (swarmctl.toml may name another swarm)"
