#!/usr/bin/python
# SPDX-License-Identifier: Apache-2.0
# ruff: noqa: EXE001 - Ansible requires this shebang, and a file that is not executable
"""One host's steps in the migration from state format 1."""

from __future__ import annotations

DOCUMENTATION = r"""
module: swarm_migration
short_description: (Internal) Run one step of the migration from state format 1
version_added: 0.2.0
description:
  - Agents of state format 1 cannot run beside later ones, so C(site.yml) and C(upgrade.yml) restart all of
    them together.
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
      - Each step can be repeated, and all but V(inspect) report a change.
  action_group:
    support: none
    membership: []
options:
  step:
    description:
      - V(inspect) reports whether the host needs the migration.
      - V(prepare) marks it as begun.
      - V(hold), on one manager, lengthens the heartbeat period below feature level 14, also for rolling
        restarts. V(release) restores it, except on state format 1.
      - V(stop) stops the agent and copies its state. V(revert) restores that copy and the previous version.
      - V(start) starts the installed version. V(verify) waits until it works.
      - V(finish) removes the copy.
    type: str
    choices: [inspect, prepare, hold, release, stop, revert, start, verify, finish]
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
    description: For V(verify) on a manager, the ids of the nodes that must be ready with a new agent.
    type: list
    elements: str
    default: []
  unlock_key:
    description: For V(start), the key that V(hold) returned.
    type: str
    default: ""
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
- name: Check the state format
  swarm.cluster.swarm_migration:
    step: inspect
"""

RETURN = r"""
host:
  description: The keys C(needed), C(held), C(format_1), C(manager), C(node_id) and C(nodes).
  returned: for V(inspect)
  type: dict
held:
  description: Whether the heartbeat period is lengthened, by this run or an interrupted one.
  returned: for V(hold)
  type: bool
unlock_key:
  description: The autolock key; empty without autolock.
  returned: for V(hold)
  type: str
"""

import contextlib
import os
import shutil
import time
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

AGENT = "swarm-agent.service"
NETWORK = "swarm-agent-net.service"
HEARTBEAT_NS = 300 * 10**9  # no node is marked down while the agents restart
SYSTEMCTL_TIMEOUT_S = 300  # longer than the units' own timeouts
STATE_FILES = ("raft", "certificates", "keys.json", "membership.json")
# Format 1 does not know these tables, and would leave them outdated.
LATER_TABLES = ("ip6 swarm", "inet swarm_guard")


class MigrationError(Exception):
    """A step has failed."""


def systemctl(verb: str, *units: str) -> None:
    done = _commands.run(["systemctl", verb, *units], SYSTEMCTL_TIMEOUT_S)
    if done.returncode:
        logs = "\n".join(_process.last_words(unit, 15) for unit in units)
        raise MigrationError(f"{done.stderr.strip()}\n{logs}")


def copy_state(source: Path, target: Path) -> None:
    target.mkdir(mode=0o700, exist_ok=True)
    for name in STATE_FILES:
        if (source / name).is_dir():
            shutil.rmtree(target / name, ignore_errors=True)
            shutil.copytree(source / name, target / name)
        elif (source / name).exists():
            shutil.copy2(source / name, target / name)
    for path in (target, *target.glob("raft/**/*"), *(target / name for name in STATE_FILES)):
        with contextlib.suppress(FileNotFoundError):
            handle = os.open(path, os.O_RDONLY)
            os.fsync(handle)
            os.close(handle)


class Migration:
    """One method for each step."""

    def __init__(self, params: dict[str, Any]) -> None:
        self.params = params
        self.agent = _upgrade.connect()
        self.last_good = _last_good.LastGood(params["program"], params["files"])
        self.directory = _upgrade.STATE / _upgrade.MIGRATION
        self.copy = self.directory / "state"
        self.reverting = self.directory / "reverting"

    def inspect(self) -> dict[str, Any]:
        membership = _upgrade.read_membership()
        host = {
            "format_1": _upgrade.has_format_1(),
            "needed": _upgrade.needs_migration(),
            "manager": membership.get("role") == "manager",
            "node_id": membership.get("node_id", ""),
            "nodes": [],
            "held": _upgrade.is_heartbeat_held(self.agent),
        }
        if host["manager"] and host["needed"]:
            with contextlib.suppress(_client.ApiError):
                host["nodes"] = self.agent.get("/nodes")
        return {"host": host}

    def prepare(self) -> None:
        if self.reverting.exists():
            self._restore_copy()
        if not self.directory.exists():
            self.last_good.record()
            self.directory.mkdir(mode=0o700)
        # The agent may have run since an earlier attempt made its copy.
        if _upgrade.has_format_1() and self.copy.exists():
            shutil.rmtree(self.copy)

    def hold(self) -> dict[str, Any]:
        swarm = self.agent.get("/swarm")
        period = swarm["Spec"]["Dispatcher"]["HeartbeatPeriod"]
        level = self.agent.get("/info")["Swarm"].get("FeatureLevel", 0)
        if period < HEARTBEAT_NS and level < _upgrade.FIRST_LEVEL_WITH_ANNOUNCEMENT:
            swarm["Spec"]["Labels"][_upgrade.SAVED_HEARTBEAT] = str(period)
            swarm["Spec"]["Dispatcher"]["HeartbeatPeriod"] = HEARTBEAT_NS
            self._update(swarm)
        held = _upgrade.SAVED_HEARTBEAT in swarm["Spec"]["Labels"]
        return {"held": held, "unlock_key": _upgrade.fetch_unlock_key(self.agent)}

    def release(self) -> None:
        if _upgrade.has_format_1():
            return  # its open sessions would keep the long period, and every node would be marked down
        self.agent.patience = _last_good.RETURN_S
        swarm = self.agent.get("/swarm")
        if period := swarm["Spec"]["Labels"].pop(_upgrade.SAVED_HEARTBEAT, None):
            if swarm["Spec"]["Dispatcher"]["HeartbeatPeriod"] == HEARTBEAT_NS:  # else a user has set it since
                swarm["Spec"]["Dispatcher"]["HeartbeatPeriod"] = int(period)
            self._update(swarm)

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
        shutil.rmtree(self.reverting, ignore_errors=True)

    def stop(self) -> None:
        if not _upgrade.has_format_1():
            _upgrade.announce_restart()  # a resumed migration; fails once the managers have stopped
        systemctl("stop", AGENT)
        if _upgrade.has_format_1() and not self.copy.exists():
            partial = self.directory / "partial"
            try:
                copy_state(_upgrade.STATE, partial)
                partial.rename(self.copy)
            finally:
                shutil.rmtree(partial, ignore_errors=True)

    def revert(self) -> None:
        if self.copy.exists():
            self.copy.rename(self.reverting)
        self._restore_copy()
        self.last_good.restore()
        for table in LATER_TABLES:
            # The final listing keeps an old nft from reading, and crashing on, a newer one's sets.
            _commands.run(["nft", f"delete table {table}; list table ip swarm"])

    def start(self) -> None:
        systemctl("daemon-reload")
        with _upgrade.serve_dns(Path(self.params["program"])):
            systemctl("restart", NETWORK)
        systemctl("start", AGENT)
        _upgrade.unlock(self.agent, self.params["unlock_key"])

    def verify(self) -> None:
        if error := _last_good.returned(self.agent, ["member"]):
            raise MigrationError(f"the host has not rejoined its swarm: {error}")
        self.agent.patience = _last_good.RETURN_S
        deadline = time.monotonic() + _last_good.RETURN_S
        while _upgrade.read_membership()["role"] == "manager" and (missing := self._list_missing()):
            if time.monotonic() > deadline:
                raise MigrationError(f"these nodes have not reconnected: {', '.join(missing)}")
            time.sleep(0.5)

    def _list_missing(self) -> list[str]:
        # Versions of format 1 have no digest.
        return [
            node["Description"]["Hostname"]
            for node in self.agent.get("/nodes")
            if node["ID"] in self.params["nodes"]
            and (node["Status"]["State"] != "ready" or "+" not in node["Description"].get("AgentVersion", ""))
        ]

    def finish(self) -> None:
        self.last_good.record()
        shutil.rmtree(self.directory, ignore_errors=True)


def main() -> None:
    steps = ["inspect", "prepare", "hold", "release", "stop", "revert", "start", "verify", "finish"]
    module = PrivateOptionsModule(
        argument_spec={
            "step": {"type": "str", "choices": steps, "required": True},
            "program": {"type": "path", "default": "/opt/swarm-agent"},
            "files": {"type": "list", "elements": "path", "default": []},
            "nodes": {"type": "list", "elements": "str", "default": []},
            "unlock_key": {"type": "str", "default": "", "no_log": True},
        },
        supports_check_mode=True,
    )
    step = module.params["step"]
    result = None
    try:
        if step == "inspect" or not module.check_mode:
            result = getattr(Migration(module.params), step)()
    except (MigrationError, _client.ApiError, OSError) as error:
        module.fail_json(msg=f"swarm_migration: {step} failed: {error}")
    module.exit_json(changed=step != "inspect", **(result or {}))


if __name__ == "__main__":
    main()
