#!/usr/bin/python
# SPDX-License-Identifier: Apache-2.0
# ruff: noqa: EXE001 - Ansible requires this shebang, and a file that is not executable
"""Back up volumes with restic."""

from __future__ import annotations

DOCUMENTATION = r"""
module: swarm_volume_backup
short_description: Back up volumes with restic, verify their backups, or change their repositories' keys
version_added: 0.3.0
description:
  - Makes a backup now, as the default target or the labels C(swarm-agent.volume.backup.*) configure it.
    With the consistency C(stop), the task is stopped meanwhile, and the module waits until it runs again.
  - Must run on a manager. Needs C(swarm_agent_volumes) on the nodes involved.
extends_documentation_fragment:
  - swarm.cluster.connection
  - swarm.cluster.attributes
attributes:
  check_mode:
    support: full
    details:
      - Does not open the repository.
  diff_mode:
    support: none
  idempotent:
    support: none
options:
  name:
    description: Name of the volume. If omitted, all volumes that have backup labels.
    type: str
  stack:
    description: Name of a stack. Selects all its volumes and host paths that have backups.
    type: str
    version_added: 0.9.0
  partial:
    description: Only warn if the O(stack) writes data that has no backup. Otherwise the task fails at once.
    type: bool
    default: false
    version_added: 0.9.0
  operation:
    description: What to do with each volume.
    type: str
    choices:
      backup: Make a backup.
      verify: Read all data of a backup, and fail if it is damaged. The service keeps running, and the task
        reports no change.
      rekey: Add the secret's current password to the repository as a key. The task always reports a change.
    default: backup
    version_added: 0.9.0
  backup:
    description: ID of the backup to verify, by default the latest. Needs O(name) and O(operation=verify).
    type: str
    version_added: 0.9.0
  load:
    description:
      - With O(operation=verify), also load a database's dump into a scratch container of the service's image,
        and query it. The task fails if the dump does not load.
      - It only warns if the load is skipped, as for lack of memory, or if the volume in O(name) has no dump.
    type: bool
    default: false
    version_added: 0.10.0
  accept_size:
    description:
      - Accept the size of this backup, however much it has shrunk. This ends the finding
        C(VOLUME_BACKUP_SHRUNK) and resumes retention, so set it only once, after you have checked the data.
      - It also allows a dump of at most 64 bytes, which otherwise fails the backup.
      - Needs O(name) and O(operation=backup).
    type: bool
    default: false
    version_added: 0.9.0
  remove_old:
    description:
      - With O(operation=rekey), also remove the keys of the secret's earlier versions.
      - If a backup target stores the swarm's state, this is refused until that target has the new password,
        so run M(swarm.cluster.swarm_backup) first. Check mode does not predict that refusal.
    type: bool
    default: false
    version_added: 0.9.0
  wait_timeout:
    description: Seconds to wait for each operation. It continues after a timeout.
    type: int
    default: 3600
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
- name: Back up the database before a migration
  swarm.cluster.swarm_volume_backup:
    name: shop_data

- name: Back up all data of a stack
  swarm.cluster.swarm_volume_backup:
    stack: shop

- name: Verify the latest backup of every volume
  swarm.cluster.swarm_volume_backup:
    operation: verify

- name: Prove that the databases of a stack can be restored
  swarm.cluster.swarm_volume_backup:
    stack: shop
    operation: verify
    load: true

- name: Make the previous password useless
  swarm.cluster.swarm_volume_backup:
    name: shop_data
    operation: rekey
    remove_old: true
"""

RETURN = r"""
volumes:
  description: Names of the volumes that were backed up, verified or rekeyed.
  returned: success
  type: list
  elements: str
  sample: [shop_data]
backups:
  description: ID of the new backup, by volume. Empty in check mode.
  returned: when O(operation=backup)
  type: dict
  sample: {shop_data: 5cbcea09}
  version_added: 0.13.0
verified:
  description: ID of the backup that was read and is intact, by volume. Empty in check mode.
  returned: when O(operation=verify)
  type: dict
  sample: {shop_data: 5cbcea09}
  version_added: 0.9.0
loads:
  description: For each volume, V(loaded), V(skipped) or V(no-dump). Empty in check mode.
  returned: when O(load=true)
  type: dict
  sample: {shop_data: loaded}
  version_added: 0.10.0
shrunk:
  description: For each volume whose new backup has suddenly shrunk, the ID of the last backup of normal size.
  returned: when O(operation=backup)
  type: dict
  sample: {shop_data: 5cbcea09}
  version_added: 0.9.0
removed_keys:
  description: Number of keys that were removed, by volume. Empty in check mode.
  returned: when O(remove_old=true)
  type: dict
  sample: {shop_data: 1}
  version_added: 0.9.0
"""

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.swarm.cluster.plugins.module_utils import _outcome, _volumes
from ansible_collections.swarm.cluster.plugins.module_utils._private_options import PrivateOptionsModule
from ansible_collections.swarm.cluster.plugins.module_utils._shared.client.backups import describe_damage
from ansible_collections.swarm.cluster.plugins.module_utils._shared.option_values import Invalid


def has_data(volume: _volumes.Json) -> bool:
    """A new volume is listed before its first task has created it."""
    lookup = volume.get("Lookup")
    return not lookup or (bool(volume["Epoch"]) and lookup not in ("due", "found", "unmounted", "unreadable"))


def back_up(volumes: _volumes.VolumeClient, name: str) -> None:
    volumes.wait_until_idle(name)
    started = volumes.operate(name, "backup", {"AcceptSize": volumes.module.params["accept_size"] or None})
    for member in started["Volumes"]:
        last = volumes.finished.volumes.get(member, {}).get("LastBackup") or {}
        if last:
            volumes.details["backups"][member] = last["ID"]
        if last.get("Fallback") and (reason := last.get("Instant", {}).get("Reason")):
            method = "plain files" if last["Fallback"] == "files" else "a point-in-time copy"
            volumes.module.warn(f"{member}: backup {last['ID']} fell back to {method}: {reason}")
        if last.get("ShrunkFrom"):
            volumes.details["shrunk"][member] = last["ShrunkFrom"]
            volumes.module.warn(
                f"{member}: backup {last['ID']} is much smaller than the earlier backup "
                f"{last['ShrunkFrom']}, so retention is suspended. If the size is right, back up with "
                "accept_size: true"
            )


def record_load(volumes: _volumes.VolumeClient, name: str, load: _volumes.Json) -> None:
    volumes.details["loads"][name] = load["State"]
    if load["State"] == "skipped" or (load["State"] == "no-dump" and volumes.module.params["name"]):
        volumes.module.warn(f"{name}: no dump was loaded: {load['Detail']}")


def verify(volumes: _volumes.VolumeClient, name: str) -> None:
    volumes.wait_for_verification(name)
    params = volumes.module.params
    volumes.operate(name, "verify", {"Backup": params["backup"], "Load": params["load"] or None})
    if params["load"] and name in volumes.finished.results:
        record_load(volumes, name, volumes.finished.results[name]["Load"])
    if name in volumes.finished.results:
        volumes.details["verified"][name] = volumes.finished.results[name]["Backup"]
    for text in describe_damage(volumes.finished.volumes.get(name) or volumes.find(name)):
        volumes.warn(text)


def rekey(volumes: _volumes.VolumeClient, name: str) -> None:
    remove_old = volumes.module.params["remove_old"]
    volumes.wait_until_idle(name)
    volumes.operate(name, "rekey", {"RemoveOld": remove_old})
    if remove_old and name in volumes.finished.results:
        volumes.details["removed_keys"][name] = volumes.finished.results[name]["RemovedKeys"]


OPERATIONS = {"backup": back_up, "verify": verify, "rekey": rekey}


def warn_of_omitted(volumes: _volumes.VolumeClient) -> None:
    if names := [one["Name"] for one in volumes.list_all() if one["Claims"] and not one.get("Backup")]:
        volumes.module.warn(
            f"these volumes are not backed up, because no backup labels cover them: {', '.join(names)}"
        )


def run(module: AnsibleModule) -> _volumes.Json:
    params = module.params
    if params["backup"] is not None and not (params["operation"] == "verify" and params["name"]):
        raise Invalid("backup", "needs the option name, and operation: verify")
    if params["load"] and params["operation"] != "verify":
        raise Invalid("load", "needs operation: verify")
    if params["remove_old"] and params["operation"] != "rekey":
        raise Invalid("remove_old", "needs operation: rekey")
    if params["accept_size"] and not (params["operation"] == "backup" and params["name"]):
        raise Invalid("accept_size", "needs the option name, and operation: backup")
    # This is what the playbook swarm.cluster.backup does, also before an upgrade.
    backs_up_all = params["operation"] == "backup" and params["name"] is None and params["stack"] is None
    volumes = _volumes.VolumeClient(module, any_release=backs_up_all)
    operate = OPERATIONS[params["operation"]]
    if params["operation"] == "verify":
        volumes.details.update(changed=False, verified={})
    if params["load"]:
        volumes.details["loads"] = {}
    if params["operation"] == "backup":
        volumes.details.update(backups={}, shrunk={})
    if backs_up_all:
        warn_of_omitted(volumes)
    if params["remove_old"]:
        volumes.details["removed_keys"] = {}
    return volumes.apply("swarm_volume_backup", lambda name: operate(volumes, name), has_data)


def main() -> None:
    spec = dict(
        _volumes.ARGUMENTS,
        **_volumes.STACK_ARGUMENTS,
        name={"type": "str"},
        operation={"type": "str", "choices": list(OPERATIONS), "default": "backup"},
        backup={"type": "str"},
        load={"type": "bool", "default": False},
        accept_size={"type": "bool", "default": False},
        remove_old={"type": "bool", "default": False},
    )
    module = PrivateOptionsModule(
        argument_spec=spec, mutually_exclusive=[("name", "stack")], supports_check_mode=True
    )
    _outcome.finish(module, "swarm_volume_backup", lambda: run(module))


if __name__ == "__main__":
    main()
