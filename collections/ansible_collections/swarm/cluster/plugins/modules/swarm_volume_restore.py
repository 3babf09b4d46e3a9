#!/usr/bin/python
# SPDX-License-Identifier: Apache-2.0
# ruff: noqa: EXE001 - Ansible requires this shebang, and a file that is not executable
"""Restore volumes from restic backups."""

from __future__ import annotations

DOCUMENTATION = r"""
module: swarm_volume_restore
short_description: Restore volumes from restic backups
version_added: 0.3.0
description:
  - Restores a volume whose data is missing or on a lost node, and schedules its task on the restored copy.
  - That includes a new volume whose task waits because its repository has backups.
  - Volumes that are backed up together are restored together.
    If one of them is available, set O(replace) or O(alone).
  - Healthy volumes stay as they are, like with C(swarmctl stack restore --lost), unless O(replace=true).
  - Waits until the services run again, and warns of one that does not run within two minutes.
  - Replaced data is kept as a copy until C(swarmctl volume prune).
  - Must run on a manager. Needs C(swarm_agent_volumes) on the nodes involved.
extends_documentation_fragment:
  - swarm.cluster.connection
  - swarm.cluster.attributes
attributes:
  check_mode:
    support: full
    details:
      - Opens the repository and checks that the backup exists.
  diff_mode:
    support: full
  idempotent:
    support: partial
    details:
      - With O(replace=true), every run restores.
options:
  name:
    description: Name of the volume. If omitted, all volumes that have backup labels.
    type: str
  stack:
    description:
      - Name of a stack. Selects all its volumes and host paths that have backups.
      - None is replaced unless all have been downloaded and checked.
    type: str
    version_added: 0.9.0
  partial:
    description:
      - Only warn if the O(stack) writes data that has no backup. Otherwise the task fails at once.
      - Each volume is then restored even if another one fails.
    type: bool
    default: false
    version_added: 0.9.0
  node:
    description: ID or host name of the target. By default the volume's node, or one that can run its task.
    type: str
  backup:
    description:
      - ID of the backup. By default the latest of this swarm, or of the swarm that it was restored from.
      - Required if only other swarms have backups, and they wrote at the same time.
    type: str
  before:
    description:
      - Restore the last backup that ended before a time, such as V(2027-01-04) or V(2027-01-04T15:30+01:00).
      - A date means its beginning, and a time without an offset is in UTC.
    type: str
    version_added: 0.13.0
  backup_of:
    description: Restore the backup of this other volume as O(name).
    type: str
  alone:
    description: Restore each volume by itself, without the other volumes of its task.
    type: bool
    default: false
  repository:
    description: Location of the repositories, if no service's labels give it.
    type: str
  secret:
    description: Name of the swarm secret with the password of O(repository).
    type: str
  env_secret:
    description: Name of the swarm secret with the variables of the storage backend.
    type: str
  replace:
    description:
      - Restore even if the volume, a standby or another copy is available.
      - Without O(name), this replaces the data of every selected volume, including the healthy ones.
    type: bool
    default: false
  force:
    description:
      - Confirm that the volume's unreachable node is switched off.
    type: bool
    default: false
  wait_timeout:
    description: Seconds to wait for each operation. It continues after a timeout.
    type: int
    default: 3600
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
- name: Restore every lost volume
  swarm.cluster.swarm_volume_restore:

- name: Restore only what a stack has lost with a host that is switched off
  swarm.cluster.swarm_volume_restore:
    stack: shop
    force: true

- name: Return all data of a stack to its latest backups
  swarm.cluster.swarm_volume_restore:
    stack: shop
    replace: true

- name: Return to an earlier backup
  swarm.cluster.swarm_volume_restore:
    name: shop_data
    backup: 5cbcea09
    replace: true

- name: Return to the last backups before a mistake
  swarm.cluster.swarm_volume_restore:
    stack: shop
    before: 2027-01-04T15:30+01:00
    replace: true
"""

RETURN = r"""
volumes:
  description: Names of the volumes that were restored.
  returned: success
  type: list
  elements: str
  sample: [shop_data]
backups:
  description: The backup that each volume was restored from. Empty in check mode.
  returned: success
  type: list
  elements: dict
  sample: [{volume: shop_data, id: 5cbcea09, time: "2026-11-02T03:00:00Z", host: host-1}]
migrations:
  description: The migrations that completed after the restored data was saved. Each also causes a warning.
  returned: success
  type: list
  elements: dict
  sample: [{volume: shop_data, service: shop_migrate, command: swarmctl run shop_migrate}]
"""

from collections.abc import Callable
from typing import NamedTuple

from ansible_collections.swarm.cluster.plugins.module_utils import _outcome, _volumes
from ansible_collections.swarm.cluster.plugins.module_utils._client import ApiError
from ansible_collections.swarm.cluster.plugins.module_utils._private_options import PrivateOptionsModule
from ansible_collections.swarm.cluster.plugins.module_utils._shared.client import backups
from ansible_collections.swarm.cluster.plugins.module_utils._shared.client.volumes import OperationOverdue

LABEL = "swarm_volume_restore"
# What follows the leader's message, by its code. Without name, replace would apply to all healthy volumes.
AFTER_WARNING = {
    "split": "; to keep the group together, restore without node, and then use swarm_volume_move",
    "healthy": "; without replace=true, only what is lost is restored",
    "newer-copy": ". The restore keeps that copy: see swarmctl volume ls",
}
AFTER_REFUSAL = {
    "healthy-companion": ": set name={name} and replace=true to restore both, or alone=true to restore only "
    "the missing one",
    "no-default": ": set backup to an id from swarmctl volume backups",
}
FIELDS = {
    "node": "Node",
    "backup": "Backup",
    "backup_of": "BackupOf",
    "repository": "Repository",
    "secret": "Secret",
    "env_secret": "EnvSecret",
    "force": "Force",
}


class Request(NamedTuple):
    """A planned restore: the request's body, the plan's warnings, and the backup chosen for each volume."""

    body: _volumes.Json
    warnings: list[_volumes.Json]
    chosen: dict[str, str]


def select(volumes: _volumes.VolumeClient) -> list[str]:
    """Return the volumes to plan a restore for, once the lookups of their backups have ended."""
    params = volumes.module.params
    if params["name"]:
        return [params["name"]]
    selection = backups.fetch_selection(volumes.client, params["stack"] or "", "all")
    volumes.check_coverage([one["Message"] for one in selection["Uncovered"]])
    for volume in volumes.list_all():
        if volume["Name"] in selection["Volumes"]:
            volumes.wait_for_lookup(volume)
    selection = backups.fetch_selection(volumes.client, params["stack"] or "", "all")
    return sorted(set(selection["Volumes"]) - set(selection["New"]))


def prepare(volumes: _volumes.VolumeClient, name: str) -> Request | None:
    """Return the request that restores a volume, or None if it stays as it is."""
    params = volumes.module.params
    volumes.wait_until_idle(name)
    body = {field: params[option] for option, field in FIELDS.items() if params[option] is not None}
    if params["before"] is not None:
        body["Backup"] = f"before:{params['before']}"
    if params["alone"]:
        body["Alone"] = True
    body.update(OnlyLost=not params["replace"], DespiteKept=True)
    plan = backups.plan_restore(volumes.client, name, body)
    refusal = plan["Refusal"] or (plan["BackupProblem"] if volumes.module.check_mode else None)
    if refusal is None:
        split = plan.get("Split") if params["name"] else None  # otherwise the rest of the group follows
        # A real run reports the migrations that it has undone.
        warnings = [
            one for one in plan["Warnings"] if one["Code"] != "migration" or volumes.module.check_mode
        ]
        chosen = {
            one["Name"]: f"backup {backup['ID']} of {backup['At'][:19]}Z"
            for one in plan["Volumes"]
            if (backup := one.get("Backup"))
        }
        return Request(body, [*warnings, *filter(None, [split])], chosen)
    if refusal["Code"] == "healthy":
        return None
    advice = AFTER_REFUSAL.get(refusal["Code"], "").format(name=refusal["Name"])
    raise ApiError(refusal["Message"] + (advice or (refusal["Advice"] and f"; {refusal['Advice']}")))


def note_migrations(volumes: _volumes.VolumeClient, names: list[str]) -> None:
    for name in names:
        for one in volumes.finished.volumes.get(name, {}).get("UndoneMigrations", ()):
            volumes.module.warn(one["Message"])
            volumes.details["migrations"].append(
                {"volume": name, "service": one["Service"], "command": one["Command"]}
            )


def report(volumes: _volumes.VolumeClient, restored: list[str], request: Request) -> None:
    for warning in request.warnings:
        volumes.module.warn(warning["Message"] + AFTER_WARNING.get(warning["Code"], ""))
    note_migrations(volumes, restored)
    if volumes.module._diff:
        volumes.details.setdefault("diff", {"before": {}, "after": {}})["after"].update(request.chosen)
    volumes.details["backups"] = [
        {"volume": member, "id": backup["ID"], "time": f"{backup['At'][:19]}Z", "host": backup["Host"]}
        for member, result in volumes.finished.results.items()
        if (backup := result.get("Restored"))
    ]


def restore(volumes: _volumes.VolumeClient, name: str) -> None:
    if request := prepare(volumes, name):
        report(volumes, volumes.operate(name, "restore", request.body)["Volumes"], request)


def explain(volumes: _volumes.VolumeClient, error: ApiError) -> str:
    """Warn that forcing the restore of one volume would also replace the others."""
    params = volumes.module.params
    if not error.offers("force"):
        return str(error)
    volumes.details["needs_force"] = True  # for the playbook restore, which has a variable for it
    if params["replace"] and not params["name"]:
        return f"{error}. Also remove replace: true, which replaces the healthy volumes too"
    return str(error)


def apply(volumes: _volumes.VolumeClient, action: Callable[[str], object]) -> _volumes.Json:
    def attempt(name: str) -> None:
        try:
            action(name)
        except ApiError as error:
            raise ApiError(explain(volumes, error)) from error

    return volumes.conclude(LABEL, volumes.apply_each(select(volumes), attempt))


def restore_stack(volumes: _volumes.VolumeClient) -> _volumes.Json:
    """Restore the volumes in one operation, which replaces none unless it has fetched all."""
    requests: dict[str, Request] = {}

    def check(name: str) -> None:
        if request := prepare(volumes, name):
            requests[name] = request

    unchanged = apply(volumes, check)
    if not requests:
        return unchanged
    body: _volumes.Json = dict(next(iter(requests.values())).body, DryRun=volumes.is_dry_run)
    wanted = dict.fromkeys(requests, str(body.pop("Backup", "latest")))
    groups = backups.start_joint_restore(volumes.client, volumes.module.params["stack"], wanted, body)
    errors = []
    for name, started in groups.items():
        try:
            volumes.record("restore", started)
            report(volumes, started["Volumes"], requests[name])
        except ApiError as error:
            errors.append(explain(volumes, error))
            if isinstance(error, OperationOverdue):  # the others have the same operation
                break
    return volumes.conclude(LABEL, list(dict.fromkeys(errors)))


def main() -> None:
    spec = dict(
        _volumes.ARGUMENTS,
        **_volumes.STACK_ARGUMENTS,
        name={"type": "str"},
        node={"type": "str"},
        backup={"type": "str"},
        before={"type": "str"},
        backup_of={"type": "str"},
        repository={"type": "str"},
        secret={"type": "str", "no_log": False},
        env_secret={"type": "str", "no_log": False},
        alone={"type": "bool", "default": False},
        replace={"type": "bool", "default": False},
        force={"type": "bool", "default": False},
    )
    module = PrivateOptionsModule(
        argument_spec=spec,
        mutually_exclusive=[("name", "stack"), ("backup", "before")],
        required_by={"backup": "name", "backup_of": "name"},
        supports_check_mode=True,
    )

    def run() -> _volumes.Json:
        volumes = _volumes.VolumeClient(module)
        volumes.details.update(backups=[], migrations=[])
        if module.params["stack"] and not module.params["partial"]:
            result = restore_stack(volumes)
        else:
            result = apply(volumes, lambda name: restore(volumes, name))
        volumes.wait_for_services(volumes.finished.list_members(), "restore")
        return result

    _outcome.finish(module, LABEL, run)


if __name__ == "__main__":
    main()
