#!/usr/bin/python
# SPDX-License-Identifier: Apache-2.0
# ruff: noqa: EXE001 - Ansible requires this shebang, and a file that is not executable
"""Check a restored swarm."""

from __future__ import annotations

DOCUMENTATION = r"""
module: swarm_restore_report
short_description: Check what is back after a restore, and continue without the rest
version_added: 0.9.0
description:
  - Lists the volumes, data folders, host paths and uploaded images that services need,
    with the age of each backup.
  - Checks that the services run, and requests each HTTPS route at each proxy host.
    A status below 500 is a response.
  - It does not fail for what it finds, so check RV(problems).
  - Must run on a manager.
extends_documentation_fragment:
  - swarm.cluster.connection
  - swarm.cluster.attributes
attributes:
  check_mode:
    support: full
    details:
      - It does not wait.
  diff_mode:
    support: none
  idempotent:
    support: full
options:
  wait_for:
    description:
      - With V(nodes), wait until each node is ready or down, and check no service or route.
      - With V(services), wait until the services run and their routes respond, unless data is missing.
    type: str
    choices: [nodes, services]
    default: services
  skip_missing:
    description:
      - Start tasks on empty volumes and directories in place of the lost ones that have no backup.
      - Services that lack an image or a device are then no problem.
    type: bool
    default: false
  skip_excluded:
    description: Do that only for the lost volumes whose services declare that they need no backup.
    type: bool
    default: false
  wait_timeout:
    description: Seconds to wait.
    type: int
    default: 300
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
- name: Check the restored site
  swarm.cluster.swarm_restore_report:
  register: report
  failed_when: report.problems | length > 0
"""

RETURN = r"""
table:
  description: The lines of a table with the data, services and routes.
  returned: success
  type: list
  elements: str
missing:
  description: A sentence for each thing that is lost and has no backup.
  returned: success
  type: list
  elements: str
unrestored:
  description: The names of the lost volumes that have backup labels.
  returned: success
  type: list
  elements: str
migrations:
  description: A sentence for each migration that is newer than the restored data, with its command.
  returned: success
  type: list
  elements: str
not_started:
  description: A sentence for each service that a rehearsal or O(skip_missing) leaves out.
  returned: success
  type: list
  elements: str
unconfirmed:
  description: A sentence for each key of an identity that is refused until it is confirmed, with the command.
  returned: success
  type: list
  elements: str
  version_added: 0.13.0
problems:
  description: A sentence for each reason why the site is not completely back.
  returned: success
  type: list
  elements: str
rehearsal:
  description: V(isolated) or V(connected) in a rehearsal, and otherwise empty.
  returned: success
  type: str
"""

import time
from collections.abc import Iterator
from typing import Any

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.swarm.cluster.plugins.module_utils import (
    _change,
    _client,
    _maintenance,
    _outcome,
    _restore_report,
)
from ansible_collections.swarm.cluster.plugins.module_utils._client import ApiError, Client
from ansible_collections.swarm.cluster.plugins.module_utils._private_options import PrivateOptionsModule
from ansible_collections.swarm.cluster.plugins.module_utils._shared.client.requests import build_path

Json = dict[str, Any]
Check = tuple[str, str, bool, str]  # kind, name, whether it passed, details
PATH = "/swarm-agent/restored-data"
POLL_S = 2.0
NOT_STARTED = "NOT STARTED"
BATCH = 50
LOST = ("missing", "restorable")
SYSTEM_FOLDERS = ("/dev/", "/proc/", "/run/", "/sys/", "/var/run/")  # the swarm creates nothing there


def has_no_backup(client: Client, item: Json) -> bool:
    """Backup labels prove no backup. An error of the storage proves no absence."""
    if item["State"] != "restorable" or item["Backup"]:
        return bool(item["State"] == "missing")
    try:
        return not client.get(build_path("volumes", item["Volume"], "backups"))
    except ApiError as error:
        return error.cause == "no_repository"


def can_replace(item: Json) -> bool:
    return item["Kind"] != "image" and not item["Name"].startswith(SYSTEM_FOLDERS)


def fetch_progress(client: Client) -> Iterator[Json]:
    """Yield the progress of all services but jobs."""
    services = [
        one for one in client.get("/services") or () if not any("Job" in key for key in one["Spec"]["Mode"])
    ]
    for start in range(0, len(services), BATCH):
        ids = ",".join(one["ID"] for one in services[start : start + BATCH])
        yield from client.get("/swarm-agent/progress", {"services": ids})


def check_services(services: list[Json], excluded: Json) -> list[Check]:
    """An update that was paused before the backup does not count."""
    checks = []
    for progress in services:
        name, text = progress["Name"], _change.format_count(progress)
        if name in excluded:
            text = f"{NOT_STARTED}; {excluded[name]}"
        elif not progress["Serving"]:
            errors = (task["Why"] for task in progress["Tasks"] if task.get("Why"))
            cause = next(errors, "") or progress["WaitsFor"] or progress["Message"]
            text += f"; {cause or progress['Reason'].replace('_', ' ') or 'a task has only just started'}"
        checks.append(("service", name, progress["Serving"] or name in excluded, text))
    return sorted(checks)


def check_routes(client: Client, excluded: Json, deadline: float) -> list[Check]:
    addresses = [node["Status"]["Addr"] for node in _maintenance.list_proxies(client.get("/nodes"))]
    stopped = {
        one["Spec"]["Name"]
        for one in client.get("/services") or ()
        if one["Spec"]["Mode"].get("Replicated", {}).get("Replicas") == 0
    }
    checks = []
    for route in client.get("/swarm-agent/routes"):
        if route["Service"] not in stopped and route["Service"] not in excluded:
            timeout_s = min(max(deadline - time.monotonic(), 1.0), _restore_report.REQUEST_TIMEOUT_S)
            checks.append(
                ("route", *_restore_report.check_route(route, list(filter(None, addresses)), timeout_s))
            )
    return checks


def list_unconfirmed(client: Client) -> list[str]:
    return [
        f"The {'SSH key' if key['Type'] == 'ssh' else 'certificate'} that identity {one['Name']} got on "
        f"{key['AddedAt'][:10]} is refused until you confirm it. If it is still trusted, run: "
        f"swarmctl identity confirm {one['Name']} --key {key['Fingerprint']}"
        for one in client.get("/swarm-agent/identities")
        for key in one["Keys"]
        if key.get("State") == "unconfirmed" and not one["Expired"]
    ]


def wait_for_nodes(client: Client, deadline: float) -> list[str]:
    """Return the problem if a node has neither reported nor been marked as down."""
    while True:
        nodes = client.get("/nodes")
        unknown = [node["Description"]["Hostname"] for node in nodes if node["Status"]["State"] == "unknown"]
        if not unknown or time.monotonic() >= deadline:
            return [f"Node {name} is neither ready nor down" for name in unknown]
        time.sleep(POLL_S / 2)


def wait_for_site(
    client: Client, deadline: float, given_up: set[str], *, skips: bool
) -> tuple[Json, list[Check], list[Json], list[Json]]:
    """Return the data, the checks, the lost data that waiting cannot bring back, and the progress."""
    while True:
        data = client.get(PATH)
        lost, excluded = [item for item in data["Items"] if item["State"] in LOST], dict(data["Excluded"])
        for item in [one for one in lost if skips and not can_replace(one)]:
            lost.remove(item)
            excluded.update(dict.fromkeys(item["Services"], f"the {item['Kind']} {item['Name']} is missing"))
        services = list(fetch_progress(client))
        checks = check_services(services, excluded) + check_routes(client, excluded, deadline)
        is_hopeless = any(item["Name"] not in given_up for item in lost)
        if is_hopeless or (not lost and all(check[2] for check in checks)) or time.monotonic() >= deadline:
            return data, checks, lost, services
        time.sleep(min(POLL_S, max(deadline - time.monotonic(), 0)))


def report(module: AnsibleModule) -> Json:
    client, skips = Client.of(module), module.params["skip_missing"]
    _client.require_manager(client)
    deadline = time.monotonic() + (0 if module.check_mode else module.params["wait_timeout"])
    problems = wait_for_nodes(client, deadline)
    data, checks, lost = client.get(PATH), list[Check](), list[Json]()
    missing = [dict(item, State="missing") for item in data["Items"] if has_no_backup(client, item)]
    excluded = [item["Name"] for item in missing if item["OptedOut"] and module.params["skip_excluded"]]
    names = [item["Name"] for item in missing if can_replace(item)] if skips else excluded
    if names and not module.check_mode:
        client.call("POST", f"{PATH}/give-up", body={"Names": names})
    if module.params["wait_for"] == "services":
        data, checks, lost, services = wait_for_site(client, deadline, set(names), skips=skips)
        # Such as a published port that the firewall of a new host closes.
        for warning in (text for one in services for text in one["Warnings"]):
            module.warn(warning)
        known = {item["Name"]: item for item in missing}
        problems += [_restore_report.describe_loss(known.get(item["Name"], item)) for item in lost]
        failed = [
            f"The {kind} {name} is not ready: {text}" for kind, name, works, text in checks if not works
        ]
        problems += [] if lost else failed  # without that data, the services were not awaited
    rows = [_restore_report.build_row(item) for item in data["Items"]]
    unready = "NOT AWAITED" if lost or not module.params["wait_timeout"] else "NOT READY"
    rows += [
        (kind, name, text.partition(";")[0] if works else unready, "-", "-", "-")
        for kind, name, works, text in checks
    ]
    return {
        "changed": bool(names),
        "table": _restore_report.format_table(rows),
        "missing": [_restore_report.describe_loss(item) for item in missing if item["Name"] not in names],
        "unrestored": [item["Name"] for item in data["Items"] if item["State"] == "restorable"],
        "migrations": [one["Message"] for one in data["Migrations"]],
        "not_started": [
            f"The service {name} is not started:{text.partition(';')[2]}"
            for kind, name, works, text in checks
            if text.startswith(NOT_STARTED)
        ],
        "unconfirmed": list_unconfirmed(client),
        "problems": problems,
        "rehearsal": data["Rehearsal"],
    }


def main() -> None:
    spec = dict(
        _client.ARGUMENTS,
        wait_for={"type": "str", "choices": ["nodes", "services"], "default": "services"},
        skip_missing={"type": "bool", "default": False},
        skip_excluded={"type": "bool", "default": False},
        wait_timeout={"type": "int", "default": 300},
    )
    module = PrivateOptionsModule(argument_spec=spec, supports_check_mode=True)
    _outcome.finish(module, "swarm_restore_report", lambda: report(module))


if __name__ == "__main__":
    main()
