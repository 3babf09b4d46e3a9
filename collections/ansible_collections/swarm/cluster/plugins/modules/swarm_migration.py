#!/usr/bin/python
# SPDX-License-Identifier: Apache-2.0
# ruff: noqa: EXE001 - Ansible requires this shebang, and a file that is not executable
"""One host's steps in the upgrade from a release that cannot run beside this one."""

from __future__ import annotations

DOCUMENTATION = r"""
module: swarm_migration
short_description: (Internal) Run one step of the upgrade from a release before 0.13
version_added: 0.2.0
description:
  - Agents of a release before 0.13 cannot run beside this one, so C(upgrade.yml) restarts them together.
  - Internal to this collection's roles and playbooks.
extends_documentation_fragment:
  - swarm.cluster.attributes
attributes:
  check_mode:
    support: full
  diff_mode:
    support: none
  idempotent:
    support: partial
    details:
      - Each step can be repeated. Those that stop, start or record something always report a change.
  action_group:
    support: none
    membership: []
options:
  step:
    description:
      - V(inspect), on one manager, lists the nodes and the tasks with a lease.
      - V(plan), on the controller, selects the hosts to migrate.
      - V(prepare) marks the migration as begun.
      - V(hold), on one manager, lengthens the heartbeat period. V(release) restores it, except on format 1.
      - V(stop) stops the agent and copies its state. V(revert) restores that copy and the previous version.
      - V(assess) reports whether that is still possible.
      - V(start) starts the installed version. V(verify) waits until it works.
      - V(finish) removes the copy.
    type: str
    choices: [inspect, plan, prepare, hold, release, stop, assess, revert, start, verify, finish]
    required: true
  program:
    description: The directory in which versions are installed.
    type: path
    default: /opt/swarm-agent
  files:
    description: The unit files and the configuration that belong to a version.
    type: list
    elements: path
    default: []
  nodes:
    description:
      - For V(verify) on a manager, the ids of the nodes that must be ready.
      - For V(hold), the ids of the running nodes that will restart. Without any, the period stays.
    type: list
    elements: str
    default: []
  version:
    description: For V(verify), the name of the installed version that these nodes must run.
    type: str
    version_added: 0.13.0
  restart_leased:
    description: For V(plan), accept that the restart kills the tasks with a lease.
    type: bool
    default: false
    version_added: 0.13.0
  unlock_key:
    description: For V(start) and V(verify), the key that V(hold) returned.
    type: str
    default: ""
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
- name: List the nodes and their leased tasks
  swarm.cluster.swarm_migration:
    step: inspect
"""

RETURN = r"""
nodes:
  description: The swarm's nodes.
  returned: for V(inspect)
  type: list
  elements: dict
leased:
  description: The names of the services that have a task with a lease, by node id.
  returned: for V(inspect)
  type: dict
has_format_1:
  description: Whether this manager has state format 1.
  returned: for V(inspect)
  type: bool
held:
  description: Whether the heartbeat period stays lengthened.
  returned: for V(release)
  type: bool
can_revert:
  description: Whether the state of the previous version is still there.
  returned: for V(assess)
  type: bool
unlock_key:
  description: The autolock key; empty without autolock.
  returned: for V(hold)
  type: str
"""

import os
import shutil
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from ansible_collections.swarm.cluster.plugins.module_utils import (
    _client,
    _commands,
    _last_good,
    _process,
    _upgrade,
)
from ansible_collections.swarm.cluster.plugins.module_utils._private_options import PrivateOptionsModule

Json = dict[str, Any]
AGENT = _upgrade.AGENT
NETWORK = "swarm-agent-net.service"
HEARTBEAT_NS = 300 * 10**9  # no node is marked down while the agents restart
SYSTEMCTL_TIMEOUT_S = 300  # longer than the units' own timeouts
# The log, and what must match it. The other files describe containers, networks and data, which a
# rollback leaves as they are.
STATE_FILES = ("raft", "certificates", "keys.json", "membership.json")
# A release that does not know one of these tables would leave it outdated.
LATER_TABLES = ("ip6 swarm", "inet swarm_guard", "bridge swarm")
VERIFY_S = 120  # for an election, the conversion of the state, and the return of the nodes
ENDED = ("complete", "shutdown", "failed", "rejected", "remove", "orphaned")
READING_STEPS = ("inspect", "assess", "verify")


class MigrationError(Exception):
    """A step has failed."""


def systemctl(verb: str, *units: str) -> None:
    done = _commands.run(["systemctl", verb, *units], SYSTEMCTL_TIMEOUT_S)
    if done.returncode:
        logs = "\n".join(_process.last_words(unit, 15) for unit in units)
        raise MigrationError(f"{done.stderr.strip()}\n{logs}")


def sync(path: Path) -> None:
    handle = os.open(path, os.O_RDONLY)
    try:
        os.fsync(handle)
    finally:
        os.close(handle)


def copy_state(source: Path, target: Path) -> None:
    target.mkdir(mode=0o700, exist_ok=True)
    for name in STATE_FILES:
        if (source / name).is_dir():
            shutil.rmtree(target / name, ignore_errors=True)
            shutil.copytree(source / name, target / name)
        elif (source / name).exists():
            shutil.copy2(source / name, target / name)
    for path in (*target.rglob("*"), target):
        sync(path)


def has_format_1() -> bool:
    return "front_door_port" in _upgrade.read_membership()


def list_written(spec: Json) -> set[str]:
    mounts = (spec.get("ContainerSpec") or {}).get("Mounts") or ()
    return {one["Source"] for one in mounts if one.get("Source") and not one.get("ReadOnly")}


def list_leased(services: list[Json], tasks: list[Json]) -> Iterator[tuple[str, str]]:
    """Yield the node and service of each strict singleton, and of each writer of a volume that fails over."""
    specs = {service["ID"]: service["Spec"] for service in services}

    def select(label: str, value: str) -> list[str]:
        return [id_ for id_, spec in specs.items() if (spec.get("Labels") or {}).get(label) == value]

    singletons = select("swarm-agent.singleton", "strict")
    guarded = {
        mount["Source"]
        for id_ in select("swarm-agent.volume.failover", "auto")
        for mount in specs[id_]["TaskTemplate"]["ContainerSpec"].get("Mounts") or ()
        if mount.get("Type") == "volume" and mount.get("Source")
    }
    for task in tasks:
        is_live = task.get("NodeID") and task["Status"]["State"] not in ENDED
        service = task.get("ServiceID")
        if is_live and service in specs and (service in singletons or guarded & list_written(task["Spec"])):
            yield task["NodeID"], specs[service]["Name"]


def list_later_tables() -> list[str]:
    # Unlike the list of all tables, that of the chains makes nft read no sets.
    listed = _commands.run(["nft", "list", "chains"])
    if listed.returncode:
        raise MigrationError(f"nft list chains: {listed.stderr.strip()}")
    return [table for table in LATER_TABLES if f"table {table} {{" in listed.stdout]


class Migration:
    """One method for each step."""

    def __init__(self, params: dict[str, Any]) -> None:
        self.params = params
        self.agent = _upgrade.connect()
        self.last_good = _last_good.LastGood(params["program"], params["files"])
        self.directory = _upgrade.STATE / _upgrade.MIGRATION
        self.copy = self.directory / "state"
        self.reverting = self.directory / "reverting"
        self.tables = self.directory / "tables"

    def inspect(self) -> Json:
        self.agent.patience, self.agent.timeout = _client.PATIENCE_S, _commands.TIMEOUT_S
        leased: dict[str, list[str]] = {}
        for node, service in sorted(set(list_leased(self.agent.get("/services"), self.agent.get("/tasks")))):
            leased.setdefault(node, []).append(service)
        return {"nodes": self.agent.get("/nodes"), "leased": leased, "has_format_1": has_format_1()}

    def prepare(self) -> None:
        if self.reverting.exists():
            self.revert()
        running = _upgrade.find_running()
        if _upgrade.has_started(running):
            (self.directory / _upgrade.STARTED).touch()
            return
        # The agent may have run since an earlier attempt made its copy.
        if self.copy.exists():
            shutil.rmtree(self.copy)
        if not (self.directory / _upgrade.PREVIOUS).exists():
            self.last_good.record()
            self.directory.mkdir(mode=0o700, exist_ok=True)
            _last_good.write(self.tables, "\n".join(list_later_tables()), 0o600)
            previous = running or _upgrade.find_installed(Path(self.params["program"]))
            _last_good.write(self.directory / _upgrade.PREVIOUS, previous, 0o600)

    def hold(self) -> Json:
        self.agent.patience = _client.PATIENCE_S
        swarm = self.agent.get("/swarm")
        period = swarm["Spec"]["Dispatcher"]["HeartbeatPeriod"]
        if self.params["nodes"] and period < HEARTBEAT_NS:
            swarm["Spec"]["Labels"][_upgrade.SAVED_HEARTBEAT] = str(period)
            swarm["Spec"]["Dispatcher"]["HeartbeatPeriod"] = HEARTBEAT_NS
            self._update(swarm)
        return {"unlock_key": _upgrade.fetch_unlock_key(self.agent)}

    def release(self) -> Json:
        if (
            has_format_1()
        ):  # its open sessions would keep the long period, and every node would be marked down
            return {"changed": False, "held": True}
        self.agent.patience = _last_good.RETURN_S
        swarm = self.agent.get("/swarm")
        if period := swarm["Spec"]["Labels"].pop(_upgrade.SAVED_HEARTBEAT, None):
            if swarm["Spec"]["Dispatcher"]["HeartbeatPeriod"] == HEARTBEAT_NS:  # else a user has set it since
                swarm["Spec"]["Dispatcher"]["HeartbeatPeriod"] = int(period)
            self._update(swarm)
        return {"changed": bool(period), "held": False}

    def _update(self, swarm: dict[str, Any]) -> None:
        self.agent.call("POST", "/swarm/update", {"version": swarm["Version"]["Index"]}, swarm["Spec"])

    def _restore_copy(self) -> None:
        """Needs no disk space, and can be resumed."""
        systemctl("stop", AGENT)
        for name in STATE_FILES:
            if (self.reverting / name).exists():
                # The next attempt would prefer the newer duplicate that the failed version has written.
                (_upgrade.STATE / f".{name}.copy").unlink(missing_ok=True)
                shutil.rmtree(_upgrade.STATE / name, ignore_errors=True)
                (self.reverting / name).replace(_upgrade.STATE / name)

    def stop(self) -> None:
        if _upgrade.has_started(_upgrade.find_running()):
            (self.directory / _upgrade.STARTED).touch()
        systemctl("stop", AGENT)
        if not (self.directory / _upgrade.STARTED).exists() and not self.copy.exists():
            partial = self.directory / "partial"
            try:
                copy_state(_upgrade.STATE, partial)
                partial.rename(self.copy)
            finally:
                shutil.rmtree(partial, ignore_errors=True)

    def assess(self) -> Json:
        return {"can_revert": self.copy.exists() or not _upgrade.has_started(_upgrade.find_running())}

    def revert(self) -> None:
        if self.copy.exists():
            self.copy.rename(self.reverting)
        self._restore_copy()
        self.last_good.restore()
        for table in set(LATER_TABLES) - set(self.tables.read_text().splitlines()):
            # The final listing keeps an old nft from reading, and crashing on, a newer one's sets.
            _commands.run(["nft", f"delete table {table}; list table ip swarm"])
        (self.directory / _upgrade.STARTED).unlink(missing_ok=True)
        shutil.rmtree(self.reverting, ignore_errors=True)

    def start(self) -> None:
        if self.copy.exists():
            (self.directory / _upgrade.STARTED).touch()
            sync(self.directory)
        systemctl("daemon-reload")
        with _upgrade.serve_dns(Path(self.params["program"])):
            systemctl("restart", NETWORK)
        systemctl("start", AGENT)
        _upgrade.unlock(self.agent, self.params["unlock_key"])

    def verify(self) -> None:
        deadline = time.monotonic() + VERIFY_S
        while problem := self._find_problem():
            if time.monotonic() > deadline:
                raise MigrationError(problem)
            time.sleep(0.5)

    def _find_problem(self) -> str:
        state, why = _last_good.standing(self.agent)
        if state == "locked":  # also if it has crashed since its start
            if not self.params["unlock_key"]:
                raise MigrationError(f"this manager is locked. {_client.UNLOCK}")
            _upgrade.unlock(self.agent, self.params["unlock_key"])
        if state != "member":
            return f"the host has not rejoined its swarm: {why or 'it is in none'}"
        try:
            nodes = self.agent.get("/nodes") if _upgrade.read_membership()["role"] == "manager" else []
        except _client.ApiError as error:
            return str(error)
        missing = [node["Description"]["Hostname"] for node in nodes if self._is_missing(node)]
        return f"these nodes have not reconnected: {', '.join(missing)}" if missing else ""

    def _is_missing(self, node: Json) -> bool:
        """A node may count as ready until the heartbeat period ends, so its version proves its return."""
        wanted, reported = self.params["version"], node["Description"].get("AgentVersion")
        has_version = not wanted or bool(reported and wanted.startswith((reported + ".", reported + "-")))
        return node["ID"] in self.params["nodes"] and not (node["Status"]["State"] == "ready" and has_version)

    def finish(self) -> None:
        self.last_good.record()
        shutil.rmtree(self.directory, ignore_errors=True)


def main() -> None:
    steps = ["inspect", "plan", "prepare", "hold", "release", "stop", "assess", "revert", "start"]
    module = PrivateOptionsModule(
        argument_spec={
            "step": {"type": "str", "choices": [*steps, "verify", "finish"], "required": True},
            "program": {"type": "path", "default": "/opt/swarm-agent"},
            "files": {"type": "list", "elements": "path", "default": []},
            "nodes": {"type": "list", "elements": "str", "default": []},
            "version": {"type": "str"},
            "restart_leased": {"type": "bool", "default": False},
            "unlock_key": {"type": "str", "default": "", "no_log": True},
        },
        supports_check_mode=True,
    )
    step = module.params["step"]
    result = None
    try:
        migration = Migration(module.params)
        if step == "inspect" or not module.check_mode:
            result = getattr(migration, step)()
        elif step == "release":
            result = {"changed": _upgrade.is_heartbeat_held(migration.agent)}
    except (MigrationError, _client.ApiError, OSError) as error:
        module.fail_json(msg=f"swarm_migration: {step} failed: {error}")
    module.exit_json(**{"changed": step not in READING_STEPS, **(result or {})})


if __name__ == "__main__":
    main()
