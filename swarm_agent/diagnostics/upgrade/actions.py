"""The required actions that can be observed, and the report of those that concern a swarm.

A test keeps the titles, the steps and their order equal to those of the changelog.
"""

from __future__ import annotations

import textwrap
from collections import defaultdict
from collections.abc import Callable, Iterator
from typing import Final, NamedTuple

from swarm_agent.core.objects.json_types import Json
from swarm_agent.diagnostics.upgrade import observations
from swarm_agent.diagnostics.upgrade.observed import ObservedSwarm, read_swarm

RELEASE: Final = "0.13.0"
HEADING: Final = f"These changes of {RELEASE} concern this swarm. Those that can stop a service come first."
POINTER: Final = (
    "In a Compose file, the labels go under deploy.labels. This check cannot see your scripts, plays and "
    f"Compose files, so also read the required actions of {RELEASE} in CHANGELOG.md."
)
_WIDTH: Final = 110


class RequiredAction(NamedTuple):
    title: str
    step: str
    find: Callable[[ObservedSwarm], observations.Subjects]


ACTIONS: Final = (
    RequiredAction(
        "Published ports obey ufw and firewalld",
        "Open each port that clients need, and list the others in swarm_agent_closed_ports. From now on, "
        "open the ports of new services and new hosts too.",
        observations.find_firewalls,
    ),
    RequiredAction(
        "All traffic between nodes is encrypted",
        "Open UDP port 7947 between the hosts, or set swarm_encrypt_networks: false.",
        observations.find_encrypting,
    ),
    RequiredAction(
        "swarm_encrypt_networks: false turns encryption off",
        "If you have turned encryption on with swarm_settings, remove swarm_encrypt_networks: false from "
        "the inventory.",
        observations.find_decrypting,
    ),
    RequiredAction(
        "A replica waits for its data",
        "Give each cache the label swarm-agent.volume-affinity=prefer, which restarts no task. Mount "
        "configuration with :ro, and shared storage on every node. A script that drains a node must no "
        "longer wait for these replicas to move.",
        observations.find_waiting,
    ),
    RequiredAction(
        "A data directory has one database server",
        "Give each server its own volume. If the replicas form a cluster with a copy each, set "
        "max_replicas_per_node: 1. To move a server on shared storage off a lost host, switch that host "
        "off and run docker node rm.",
        observations.find_servers,
    ),
    RequiredAction(
        "The source guard is on",
        "Give NET_ADMIN to each program that sends raw frames or from foreign addresses, such as "
        "keepalived, or set swarm_source_guard: false.",
        observations.find_unguarded,
    ),
    RequiredAction(
        "Anonymous volumes and the volumes of images outlive their task",
        "If a service relies on an empty volume at each start, list the path in the label "
        "swarm-agent.ephemeral-volumes. Finish the upgrade before you deploy a new service with such a "
        "volume.",
        observations.find_kept,
    ),
    RequiredAction(
        "A replica with data keeps its host name",
        'If a program finds its own container by its host name, give it hostname: "{{.Task.Name}}".',
        observations.find_named,
    ),
    RequiredAction(
        "A routed service without data starts its new task first",
        "State order: stop-first if two tasks must not overlap, or if reservations leave no room for "
        "another.",
        observations.find_starting_first,
    ),
    RequiredAction(
        "A release that serves only errors fails",
        "If GET / cannot succeed, set the label swarm-agent.ready-path to another path or to none. Give a "
        "maintenance page the label swarm-agent.update.route-errors=ignore.",
        observations.find_checked,
    ),
    RequiredAction(
        "Backups stop RabbitMQ and Gitea",
        "Check that the schedule suits a stop, or set the label swarm-agent.volume.backup.consistency=live.",
        observations.find_stopped,
    ),
    RequiredAction(
        "The proxy keeps its connections to tasks",
        "Do not use GET, HEAD or OPTIONS for a request that must not run twice. Let a worker "
        "close its connections with a response before it exits, or a POST can fail.",
        observations.find_routed,
    ),
    RequiredAction(
        "A move that would leave a host directory behind is refused",
        "Copy the directory into a named volume, or mount it with :ro. If its files need not move, list "
        "its path in the label swarm-agent.no-standby.",
        observations.find_unmovable,
    ),
    RequiredAction(
        "An offline installation needs new wheels",
        "Before the upgrade, repeat the download for swarm_agent_wheels, which now includes pip.lock. For "
        "hosts with the portable Python, download the wheels with --python-version 3.15, and the files of "
        "python.lock again.",
        observations.find_offline,
    ),
    RequiredAction(
        "A deployment with a missing variable is refused",
        "After the upgrade, deploy each stack once, unchanged and with its variables, so that it records "
        "their names. A script that leaves one out on purpose needs --allow-empty .env, or allow_empty: "
        "[.env].",
        observations.find_stacks,
    ),
    RequiredAction(
        "An update that omits the address of a private port is refused",
        "State the address in each update. To make the port public, state the address 0.0.0.0.",
        observations.find_private,
    ),
    RequiredAction(
        "No ordinary command interrupts a migration",
        "Give a long job that may be restarted the label swarm-agent.interruptible=true after the upgrade, "
        "so that drains need not wait. A script that must interrupt such work needs --force or force: "
        "true. Remove these from stops and restarts where they only permitted the loss of anonymous "
        "volumes, which are now kept.",
        observations.find_protected,
    ),
    RequiredAction(
        "Some backups of databases fail instead of omitting data",
        "After the upgrade, run swarmctl stack backup, or swarmctl volume backup, and follow its errors.",
        observations.find_dumped,
    ),
    RequiredAction(
        "An identity that you delete from the inventory is suspended",
        "Run swarm.cluster.site once after the upgrade, so that the swarm records what the inventory "
        "lists. If several repositories define swarm_identities, first give each its own "
        "swarm_workloads_owner. From now on, revoke a key that was added by hand.",
        observations.find_identities,
    ),
    RequiredAction(
        "Keys need confirmation after a restore",
        "Add swarmctl identity confirm to your recovery plan. A script must read the join tokens again "
        "after a restore.",
        observations.find_keys,
    ),
    RequiredAction(
        "The upgrade cannot be undone without a pin",
        "To keep a downgrade possible, set swarm_agent_feature_level: 14 before you upgrade.",
        observations.find_unpinned,
    ),
    RequiredAction(
        "A policy can share a certificate without its key",
        "After the upgrade, move the certificate from the policy's secrets to its labels, and replace the "
        "certificate.",
        observations.find_shared_keys,
    ),
    RequiredAction(
        "Viewers do not see credentials in labels",
        "If a viewer needs the value of a label, rename that label.",
        observations.find_hidden,
    ),
    RequiredAction(
        "Backup targets and SSH keys imply their settings",
        'Before the upgrade, state swarm_agent_volumes: false or swarm_agent_ssh_account: "" for each host '
        "that must not get it.",
        observations.find_implied,
    ),
    RequiredAction(
        "New containers keep 30 MB of logs",
        "To keep more, set logging: or the label swarm-agent.logs=engine.",
        observations.find_rotating,
    ),
    RequiredAction(
        "Health checks run early, and give a task with data time to start",
        "Set delay in update_config if an update must rest between replicas. The label "
        "swarm-agent.health.start-timeout=0 restores Docker's timing.",
        observations.find_health_checks,
    ),
    RequiredAction(
        "Only databases keep their image when a tag moves",
        "Update a database with --resolve-image always or pull_policy: always. To keep the images of the "
        "other services, pass --resolve-image changed.",
        observations.find_tags,
    ),
    RequiredAction(
        "Browsers get HTTP/1.1 from an older HAProxy",
        "If your pages need HTTP/2, use Debian 13 on the proxy hosts.",
        observations.find_old_proxies,
    ),
)


def build_report(responses: Json) -> Json:
    """Return ``actions``, with each subject's details by title and name, and the same as ``lines``."""
    swarm, found, lines = read_swarm(responses), {}, []
    for action in ACTIONS:
        details = defaultdict(set)
        for name, detail in action.find(swarm):
            details[name].add(detail)
        if details:
            found[action.title] = {name: ", ".join(sorted(details[name])) for name in sorted(details)}
            lines += ["", action.title, *_format_subjects(found[action.title])]
            lines += _wrap(f"To do: {action.step}", "  ")
    return {"actions": found, "lines": [*([HEADING, *lines, ""] if lines else ()), *_wrap(POINTER, "")]}


def _format_subjects(subjects: dict[str, str]) -> Iterator[str]:
    """Subjects with the same detail share a line."""
    names = defaultdict(list)
    for name, detail in subjects.items():
        names[detail].append(name)
    for detail, group in names.items():
        yield from _wrap(", ".join(group) + (f": {detail}" if detail else ""), "    ")


def _wrap(text: str, indent: str) -> list[str]:
    lines = textwrap.wrap(text, _WIDTH - len(indent), break_long_words=False, break_on_hyphens=False)
    return [indent + line for line in lines]
