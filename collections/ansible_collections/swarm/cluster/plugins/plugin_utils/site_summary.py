# SPDX-License-Identifier: Apache-2.0
"""The last lines of a run of ``site.yml``."""

from __future__ import annotations

import contextlib
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any


def describe_nodes(nodes: Sequence[Mapping[str, Any]]) -> str:
    if not nodes:
        return ""
    managers = sum(node["Spec"]["Role"] == "manager" for node in nodes)
    down = [node["Description"]["Hostname"] for node in nodes if node["Status"]["State"] != "ready"]
    state = f"Not ready: {', '.join(down)}." if down else "All nodes are ready."
    return (
        f"The swarm has {_count(managers, 'manager')} and {_count(len(nodes) - managers, 'worker')}. {state}"
    )


def describe_removal(hosts: Sequence[str]) -> str:
    if not hosts:
        return ""
    names = ", ".join(dict.fromkeys(hosts))  # a rebuilt host has several nodes
    return f"Delete {names} from the inventory. A removed host keeps old copies of its data on its disk."


def _count(number: int, noun: str) -> str:
    return f"{number} {noun}{'' if number == 1 else 's'}"


def describe_next_step(
    failed: Sequence[str], manager: Mapping[str, Any], directory: str, inventory: str, *, is_check: bool
) -> str:
    """``manager``: the variables of a manager. ``directory``: that of the file ``inventory``."""
    if failed:
        advice = "Next: correct the errors above, and run this playbook again."
        return f"The run did not finish on {', '.join(failed)}. {advice}"
    if is_check:
        return "Nothing was changed. Next: run this playbook without --check."
    address = str(manager.get("ansible_host", manager["inventory_hostname"]))
    address += f":{manager['ansible_port']}" if "ansible_port" in manager else ""
    login = f"{manager['ansible_user']}@{address}" if "ansible_user" in manager else address
    project = Path(directory, "swarmctl.toml")
    if not project.exists():
        return f"Next, in a Compose project: swarmctl use {login} && swarmctl stack deploy"
    with contextlib.suppress(OSError):
        text = project.read_text(errors="replace")
        if f'@{address}"' in text or f'"{Path(inventory or address).name}"' in text:
            return "Next: swarmctl stack deploy, or swarmctl doctor to check the swarm."
    return f"Next: swarmctl -H ssh://{login} stack deploy (swarmctl.toml may name another swarm)"
