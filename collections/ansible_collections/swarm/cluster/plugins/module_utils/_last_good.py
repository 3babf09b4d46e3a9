# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: what the agent last ran with, so that a version or configuration that does not start can be taken back."""

from __future__ import annotations

import contextlib
import json
import os
import re
import tempfile
import time

from ansible_collections.swarm.cluster.plugins.module_utils import _commands
from ansible_collections.swarm.cluster.plugins.module_utils._client import ApiError

RECORD = "last-good.json"
# How long a host may take to be back in its swarm after its agent has started.
RETURN_S = 60
QUORUM_WAIT_S = 10
_ENGINE = re.compile(r"^engine_socket = .*$", re.MULTILINE)


def switch(directory, version):
    """Make a version the current one."""
    link = os.path.join(directory, "current")
    new = link + ".new"
    if os.path.lexists(new):
        os.unlink(new)
    os.symlink(version, new)
    os.rename(new, link)


def is_loadable(directory: str, version: str) -> bool:
    """Whether a version's Python still exists and finds the package. A distribution upgrade ends that.

    Raises CommandTimeout: a version that counted as broken would be deleted, even while it runs.
    """
    command = [os.path.join(directory, version, "bin", "python3"), "-I", "-B", "-c", "import swarm_agent"]
    try:
        return _commands.run(command).returncode == 0
    except _commands.CommandTimeout:
        raise
    except OSError:
        return False


def write(path, text, mode):
    """Replace a file at once."""
    handle, new = tempfile.mkstemp(dir=os.path.dirname(path), prefix=".swarm-")
    with os.fdopen(handle, "w") as out:
        out.write(text)
    os.chmod(new, mode)
    os.rename(new, path)


class LastGood:
    """The version in ``directory`` that last started, with the contents of ``files`` at that time."""

    def __init__(self, directory, files):
        self.directory = directory
        self.path = os.path.join(directory, RECORD)
        self.files = files

    def installed(self):
        """What is there now, or None if the program is not installed."""
        found = {"version": "", "files": {}}
        try:
            found["version"] = os.readlink(os.path.join(self.directory, "current"))
            for path in self.files:
                with open(path) as file:
                    found["files"][path] = {"text": file.read(), "mode": os.fstat(file.fileno()).st_mode & 0o777}
        except OSError:
            return None
        return found

    def recorded(self):
        """What last started, or None if that is unknown or its version has been removed."""
        try:
            with open(self.path) as file:
                record = json.load(file)
            there = os.path.isdir(os.path.join(self.directory, record["version"]))
        except (OSError, ValueError, KeyError, TypeError):
            return None
        return record if there and record["version"] else None

    @property
    def unproven(self):
        """Whether something is installed that has never run, instead of something that has."""
        record = self.recorded()
        return record is not None and record != self.installed()

    def record(self):
        now = self.installed()
        if now is not None and now != self.recorded():
            write(self.path, json.dumps(now), 0o600)

    def restore(self):
        """Put back what last started. Returns its version, or "" if there is nothing else to go back to."""
        if not self.unproven:
            return ""
        record, now = self.recorded(), self.installed()
        if not is_loadable(self.directory, record["version"]):
            return ""
        for path, file in record["files"].items():
            present = now["files"][path]["text"] if now else ""
            write(path, with_present_engine(file["text"], present), file["mode"])
        switch(self.directory, record["version"])
        return record["version"]


def with_present_engine(text, present):
    """A former configuration, with the engine's socket where it is now: the role may have moved it since."""
    line = _ENGINE.search(present)
    return _ENGINE.sub(lambda _match: line.group(), text) if line else text


def standing(client):
    """Returns (state, why): "member" for a working member of a swarm, "outside" for a host that is in none, "locked" for a manager that needs its
    unlock key, otherwise "broken"."""
    try:
        swarm = client.get("/info")["Swarm"]
        state = swarm.get("LocalNodeState")
        if state == "inactive":
            return "outside", ""
        if state == "locked":
            return "locked", "it is locked"
        if state != "active" or swarm.get("Error"):
            return "broken", "its state is %s%s" % (state, ": " + swarm["Error"] if swarm.get("Error") else "")
        if not swarm.get("ControlAvailable"):
            return "member", ""
        node = client.get("/nodes/" + swarm["NodeID"])
    except ApiError as error:
        return "broken", str(error)
    if node["Status"]["State"] != "ready":
        return "broken", "its node is %s" % node["Status"]["State"]
    reached = (node.get("ManagerStatus") or {}).get("Reachability", "reachable")
    return ("member", "") if reached == "reachable" else ("broken", "the other managers see it as %s" % reached)


def returned(client, wanted):
    """Wait until the host's standing is one of those that are wanted. Returns why it is not, or ""."""
    deadline = time.monotonic() + RETURN_S
    while True:
        state, why = standing(client)
        if state in wanted:
            return ""
        if state == "locked" or time.monotonic() > deadline:
            return why or "it is in no swarm any more"
        time.sleep(0.2)


def wait_for_spare_vote(client):
    """Like ``needed``, after time for a manager that has just restarted to reconnect. Raises ApiError."""
    deadline = time.monotonic() + QUORUM_WAIT_S
    while time.monotonic() < deadline:
        with contextlib.suppress(ApiError):
            if not needed(client):
                return []
        time.sleep(0.5)
    return needed(client)


def needed(client):
    """The managers that cannot be reached, if this host is one of those that the swarm needs for its majority; otherwise none."""
    if not client.get("/info")["Swarm"].get("ControlAvailable"):
        return []
    managers = [node for node in client.get("/nodes") if node.get("ManagerStatus")]
    away = sorted(node["Description"]["Hostname"] for node in managers if node["ManagerStatus"].get("Reachability") != "reachable")
    # With one or two managers, each restart interrupts the majority.
    return away if len(managers) > 2 and (len(managers) - len(away) - 1) * 2 <= len(managers) else []
