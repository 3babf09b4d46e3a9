#!/usr/bin/python
# SPDX-License-Identifier: Apache-2.0
"""Start, restart, reload or stop systemd units."""

from __future__ import annotations

DOCUMENTATION = r"""
module: swarm_unit
short_description: (Internal) Start, restart, reload or stop systemd units
version_added: 0.1.0
description:
  - Internal to this collection's roles and playbooks.
  - Handles several units in the given order, in one call to the host. If a unit fails, the message has its last log lines.
  - Unlike M(ansible.builtin.systemd_service), it also works in check mode for units that are not installed yet.
  - Before any change, it reloads systemd's unit files. Before a start, it resets the unit's count of recent starts.
  - Before it restarts the agent, it announces that to the leader. With autolock, it unlocks a manager afterwards.
  - It fails if that restart has killed a task with a lease.
extends_documentation_fragment:
  - swarm.cluster.attributes
attributes:
  check_mode:
    support: full
  diff_mode:
    support: full
  idempotent:
    support: partial
    details:
      - V(restarted) and V(reloaded) act every time.
  action_group:
    support: none
    membership: []
options:
  units:
    description:
      - Names of the units.
    type: list
    elements: str
    required: true
  state:
    description:
      - V(restarted) and V(reloaded) ignore units that are not running. In check mode, a unit that is not installed yet counts as running.
    type: str
    choices: [started, restarted, reloaded, stopped]
    required: true
  enabled:
    description:
      - Whether the units start when the host boots. Unchanged if omitted.
    type: bool
  engine_record:
    description:
      - For the Docker Engine's unit, the file in which to record the settings that its process has applied.
    type: path
  engine_socket:
    description:
      - The engine's socket. A reload then waits until C(live-restore) is in force, if the settings have it.
    type: path
  engine_before:
    description:
      - The settings that the engine had applied before they were changed, as M(swarm.cluster.swarm_host_info) returns them.
    type: dict
    default: {}
  engine_reloadable:
    description:
      - The settings that the engine applies on a reload.
    type: list
    elements: str
    default: []
  program:
    description:
      - The directory in which M(swarm.cluster.swarm_program) has installed the program that the units run.
      - While they run, the version and the O(files) that belong to it are recorded there. If a unit does not start later, or the host
        does not return to its swarm within a minute, the recorded version is restored, and the task fails.
    type: path
  files:
    description:
      - With O(program), the unit files and the configuration that belong to a version.
    type: list
    elements: path
    default: []
  failed_host:
    description:
      - Set by the action plugin. With O(program), working hosts are not restarted once the task has failed on another.
    type: str
    version_added: 0.2.0
  timeout:
    description:
      - Timeout for each unit, in seconds.
    type: int
    default: 180
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
- name: Start the agent
  swarm.cluster.swarm_unit:
    units: [swarm-agent-net.service, swarm-agent.service]
    state: started
    enabled: true
"""

RETURN = r"""
done:
  description: The actions that were taken, or would be.
  returned: success
  type: list
  elements: str
  sample: [start swarm-agent.service]
is_unproven:
  description: Whether O(program) is not recorded as the version that a rollback returns to.
  returned: in check mode
  type: bool
  version_added: 0.14.0
"""

import contextlib
import os
import shlex
import subprocess
import time
from pathlib import Path

from ansible_collections.swarm.cluster.plugins.module_utils import _client, _last_good, _leases, _process, _upgrade
from ansible_collections.swarm.cluster.plugins.module_utils._private_options import PrivateOptionsModule

VERBS = {"started": "start", "restarted": "restart", "reloaded": "reload", "stopped": "stop"}
RUNNING = ("active", "activating", "reloading")
RELOAD_TIMEOUT_S = 30
AGENT = "swarm-agent.service"
NETWORK = "swarm-agent-net.service"


def steps(seen, state, enabled):
    """The systemctl commands that a unit needs. ``seen``: its present state."""
    found = []
    runs = seen["state"] in RUNNING
    if enabled is not None and (seen["enabled"] != enabled):
        found.append("enable" if enabled else "disable")
    if state == "started":
        # A unit that systemd tries to start again and again does not run.
        wanted = seen["state"] not in ("active", "reloading")
    elif state == "stopped":
        # A unit that is not running may still start again, if it is between two attempts of systemd to start it.
        wanted = runs or seen["state"] == "deactivating"
    else:
        wanted = runs
    if wanted:
        found.append(VERBS[state])
    return found


class UnitModule:
    """Checks all units, then takes the necessary actions."""

    def __init__(self, module):
        self.module = module
        self.params = module.params
        self.last_good = _last_good.LastGood(module.params["program"], module.params["files"]) if module.params["program"] else None
        self.agent = _upgrade.connect()
        self.unlock_key = ""
        self.leases = None

    def systemctl(self, *words):
        try:
            done = subprocess.run(  # pylint: disable=ansible-bad-function
                ["systemctl"] + list(words),
                stdin=subprocess.DEVNULL,
                capture_output=True,
                text=True,
                timeout=self.params["timeout"],
                check=False,
            )
        except subprocess.TimeoutExpired:
            return "it did not end within %d s" % self.params["timeout"]
        return "" if done.returncode == 0 else done.stderr.strip().rstrip(".") or "systemctl exited with code %d" % done.returncode

    def run(self):
        names = self.params["units"]
        seen = _process.units(names)
        if self.module.check_mode and self.params["state"] in ("restarted", "reloaded"):
            seen = {name: unit if unit["there"] else dict(unit, state="active") for name, unit in seen.items()}
        plan = [(name, step) for name in names for step in steps(seen[name], self.params["state"], self.params["enabled"])]
        if self.params["state"] == "stopped":
            # Units that are not installed need not be stopped.
            plan = [(name, step) for name, step in plan if seen[name]["there"]]
        result = {"changed": bool(plan), "done": ["%s %s" % (step, name) for name, step in plan]}
        result["diff"] = {"before": "", "after": "".join(line + "\n" for line in result["done"])}
        if self.module.check_mode:
            return dict(result, is_unproven=bool(self.last_good) and self.last_good.recorded() != self.last_good.installed())
        if self.last_good is None:
            self.prepare_restart(plan)
            problem = self.take(plan)
        else:
            problem = self.take_with_a_way_back(names, plan)
        if self.leases is not None:
            problem = "\n".join(filter(None, (problem, self.leases.check())))
        if plan and not problem and self.params["engine_socket"]:
            problem = self.wait_for_live_restore(names[0])
        if problem:
            self.module.fail_json(msg="swarm_unit: %s" % problem)
        record = self.params["engine_record"]
        if plan and record:
            self.note(names[0], record)
        return result

    def prepare_restart(self, plan, quiet=False):
        """If the plan restarts the agent, fetch the unlock key, announce the restart and record the leases."""
        if (AGENT, "restart") in plan:
            self.unlock_key = _upgrade.fetch_unlock_key(self.agent) or self.unlock_key
            if (warning := _upgrade.announce_restart()) and not quiet:
                self.module.warn(warning)
            self.leases = self.leases or _leases.LeaseWatch(self.agent)

    def wait_for_live_restore(self, name):
        """A reload is only a signal, and succeeds even if the engine rejects it. Returns the error, or ""."""
        if not _process.settings_file()["settings"].get("live-restore"):
            return ""
        engine = _client.Client(self.params["engine_socket"], patience=0)
        deadline = time.monotonic() + RELOAD_TIMEOUT_S
        try:
            while not engine.get("/info").get("LiveRestoreEnabled"):
                if time.monotonic() > deadline:
                    return (
                        "the reload did not turn live-restore on, so a restart would stop all containers. Correct the "
                        "error in the engine's log, or restart the engine when its containers may stop. Its last log "
                        "lines:\n"
                        "%s"
                        % _process.last_words(name)
                    )
                time.sleep(0.2)
        except _client.ApiError as error:
            return _client.about_engine(error)
        return ""

    def take_with_a_way_back(self, names, plan):
        """Take the steps, and see whether the host works then. If not, and if something else ran before, start that again. Returns what went
        wrong, or ""."""
        before, _why = _last_good.standing(self.agent) if plan else ("", "")
        unproven = self.last_good.unproven
        if before == "member" and any(step == "restart" for _name, step in plan):
            if reason := self.find_reason_to_skip(plan):
                if self.last_good.recorded() and self.runs(self.last_good.recorded()["version"]):
                    # Otherwise the next boot would start what was never tested here.
                    self.last_good.restore()
                    self.systemctl("daemon-reload")
                return "not restarted, because " + reason
        self.prepare_restart(plan)
        wanted = ["member"] if before == "member" else ["member", "outside"]
        problem = self.take(plan)
        # Also if nothing had to be done: an earlier run may have been cut short before this.
        if not problem and (before == "member" or unproven):
            why = _last_good.returned(self.agent, wanted)
            if _last_good.standing(self.agent)[0] == "locked":
                return "this manager is locked since its restart. %s" % _client.UNLOCK
            problem = "the host has not rejoined its swarm %d s after its agent has started: %s" % (_last_good.RETURN_S, why) if why else ""
        if problem:
            return problem + self.go_back(names, wanted)
        if _last_good.standing(self.agent)[0] in wanted:
            self.last_good.record()
        return ""

    def runs(self, version):
        return (_process.units([AGENT])[AGENT]["process"] or {}).get("version") == version

    def find_reason_to_skip(self, plan):
        """Why a working host must not be restarted now, or ""."""
        if self.params["failed_host"]:
            return "the restart has failed on %s" % self.params["failed_host"]
        try:
            unreachable = _last_good.wait_for_spare_vote(self.agent) if (AGENT, "restart") in plan else []
        except _client.ApiError as error:
            return "the state of the other managers is unknown: %s" % error
        if unreachable:
            socket = f"unix://{self.agent.path}"
            return (
                f"the swarm would lose its quorum: {', '.join(unreachable)} cannot be reached. Start or demote them, "
                "and run the playbook again. To demote them, which keeps their data, run on this host: "
                f"docker -H {shlex.quote(socket)} node demote {shlex.join(unreachable)}"
            )
        return ""

    def take(self, plan):
        """Take the steps in order. Returns what went wrong, or ""."""
        # These come first and share the reload, which systemctl would repeat for each of them.
        links = [(name, step) for name, step in plan if step in ("enable", "disable")]
        for name, step in links:
            if said := self.systemctl(step, "--no-reload", name):
                return "%s did not %s: %s" % (name, step, said)
        if plan:
            said = self.systemctl("daemon-reload")
            if said:
                return "systemd cannot reload its unit files: %s" % said
        for name, step in (one for one in plan if one not in links):
            if step in ("start", "restart"):
                # systemd limits how often a unit may start within a short time. The earlier starts were intended, too.
                self.systemctl("reset-failed", name, name.replace(".socket", ".service"))
            with contextlib.ExitStack() as stack:
                if (name, step) == (NETWORK, "restart") and self.params["program"]:
                    stack.enter_context(_upgrade.serve_dns(Path(self.params["program"])))
                said = self.systemctl(step, name)
            if said:
                return "%s did not %s: %s. Its last log lines:\n%s" % (name, step, said, _process.last_words(name, 15) or "(none)")
        _upgrade.unlock(self.agent, self.unlock_key)
        return ""

    def go_back(self, names, wanted):
        """Start what ran before, if there is something else to go back to. Returns a sentence about it, or ""."""
        previous = (self.last_good.recorded() or {}).get("version")
        current = Path(self.params["program"], "current")
        if previous and previous != current.resolve().name:
            # The start of the last manager raises the feature level, even if it fails afterwards.
            reason = _upgrade.find_incompatibility(current.with_name(previous), current, self.unlock_key)
            if reason:
                return "\nNot rolled back to version %s: %s" % (previous, reason)
        try:
            version = self.last_good.restore()
        except TimeoutError as error:
            return "\nNot rolled back to version %s: %s" % (previous, error)
        if not version:
            return ""
        plan = [(name, "restart") for name in names]
        self.prepare_restart(plan, quiet=True)  # if the agent has not returned, the first announcement still applies
        problem = self.take(plan)
        if not problem:
            # The next manager has to wait until this one is back.
            problem = _last_good.returned(self.agent, wanted)
        if problem:
            return "\nRolled back to version %s and its configuration, but %s" % (version, problem)
        return "\nRolled back to version %s and its configuration" % version

    def note(self, name, path):
        """Record the settings that the engine has applied: all of them after a start, the reloadable ones after a reload."""
        process, file = _process.units([name])[name]["process"], _process.settings_file()
        if process is None:
            return
        settings = file["settings"]
        if self.params["state"] == "reloaded":
            settings = _process.reloaded(self.params["engine_before"].get("settings"), settings, self.params["engine_reloadable"])
        os.makedirs(os.path.dirname(path), exist_ok=True)
        _process.write_record(path, process, file, settings)


def main():
    module = PrivateOptionsModule(
        argument_spec={
            "units": {"type": "list", "elements": "str", "required": True},
            "state": {"type": "str", "choices": ["started", "restarted", "reloaded", "stopped"], "required": True},
            "enabled": {"type": "bool"},
            "engine_record": {"type": "path"},
            "engine_socket": {"type": "path"},
            "engine_before": {"type": "dict", "default": {}},
            "engine_reloadable": {"type": "list", "elements": "str", "default": []},
            "program": {"type": "path"},
            "files": {"type": "list", "elements": "path", "default": []},
            "failed_host": {"type": "str"},
            "timeout": {"type": "int", "default": 180},
        },
        supports_check_mode=True,
    )
    try:
        module.exit_json(**UnitModule(module).run())
    except TimeoutError as error:
        module.fail_json(msg="swarm_unit: %s" % error)


if __name__ == "__main__":
    main()
