# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: find out what a process runs with, from the process itself and not from what a playbook has changed.

A playbook may be interrupted between writing a file and restarting the service that reads it. So nothing here relies on remembering that:

- the program: the command line contains the version's own directory;
- the unit file: it passes a digest of itself in the process's environment;
- an upgraded package: the kernel says that the process's own file was deleted;
- the configuration: the agent reports its digest to systemd, and ``systemctl status`` shows it;
- the Docker Engine's settings: the engine does not report all of them, so they are in a record that is bound to the process and to the
  file; without a record, the file must be older than the process.
"""

from __future__ import annotations

import json
import os
import subprocess
import tempfile
import time

SETTINGS = "/etc/docker/daemon.json"
# The environment variable with the digest of the unit file that a process was started from.
MARK = "SWARM_AGENT_UNIT"
_PROPERTIES = "Id,LoadState,ActiveState,MainPID,NeedDaemonReload,StatusText,UnitFileState"
_CONFIGURATION = "configuration "


def _systemctl(*words):
    try:
        return subprocess.run(  # pylint: disable=ansible-bad-function
            ["systemctl"] + list(words), stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=20, check=False
        ).stdout
    except (OSError, subprocess.TimeoutExpired):
        return ""


def parse_show(text):
    """Blocks of ``systemctl show``, by their Id."""
    found = {}
    for block in text.split("\n\n"):
        properties = dict(line.split("=", 1) for line in block.splitlines() if "=" in line)
        if "Id" in properties:
            found[properties["Id"]] = properties
    return found


def units(names):
    """The state of units and their processes, by unit name; units that are not installed are included."""
    shown = parse_show(_systemctl("show", "--property=" + _PROPERTIES, *names))
    return {name: unit(shown.get(name) or {}) for name in names}


def has_job(name: str) -> bool:
    """Return whether systemd is starting or stopping a unit, or will once the units before it have started."""
    shown = parse_show(_systemctl("show", "--property=Id,Job", name))
    return bool(shown.get(name, {}).get("Job"))


def unit(shown):
    pid = int(shown.get("MainPID") or 0)
    said = shown.get("StatusText") or ""
    seen = process(pid) if pid else None
    if seen is not None and said.startswith(_CONFIGURATION):
        seen["configuration"] = said[len(_CONFIGURATION) :]
    return {
        "there": shown.get("LoadState") not in (None, "not-found"),
        "state": shown.get("ActiveState") or "inactive",
        "enabled": shown.get("UnitFileState") == "enabled",
        "reload": shown.get("NeedDaemonReload") == "yes",
        "process": seen,
    }


def process(pid):
    """A process, identified by its pid together with its start time; None if it has ended."""
    try:
        with open("/proc/%d/stat" % pid) as file:
            started = int(file.read().rpartition(")")[2].split()[19])
        with open("/proc/%d/cmdline" % pid, "rb") as file:
            command = file.read().split(b"\0")[0].decode("utf-8", "replace")
        with open("/proc/%d/environ" % pid, "rb") as file:
            environment = dict(pair.split(b"=", 1) for pair in file.read().split(b"\0") if b"=" in pair)
        program = os.readlink("/proc/%d/exe" % pid)
    except (OSError, ValueError, IndexError):
        return None
    return {
        "pid": pid,
        "started": started,
        # /opt/swarm-agent/VERSION/bin/python3
        "version": os.path.basename(os.path.dirname(os.path.dirname(command))),
        "unit": environment.get(MARK.encode(), b"").decode("utf-8", "replace"),
        "configuration": "",
        # Its file was replaced since, as by an upgrade.
        "outdated": program.endswith(" (deleted)"),
    }


def age(seen):
    """How many seconds ago a process was started."""
    with open("/proc/uptime") as file:
        return float(file.read().split()[0]) - seen["started"] / os.sysconf("SC_CLK_TCK")


def last_words(name, lines=5):
    command = ["journalctl", "--unit", name, "--lines", str(lines), "--no-pager", "--output", "cat"]
    try:
        done = subprocess.run(  # pylint: disable=ansible-bad-function
            command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=10, check=False
        )
    except (OSError, subprocess.TimeoutExpired):
        return ""
    return done.stdout.strip()


# -- the Docker Engine's settings


def settings_file(path=SETTINGS):
    """The settings in the file, and what identifies this version of the file. ``error`` is set if it is malformed."""
    try:
        with open(path) as file:
            text = file.read()
            state = os.fstat(file.fileno())
    except OSError:
        return {"settings": {}, "error": None, "identity": None, "changed": None}
    found = {"settings": {}, "error": None, "identity": [state.st_ino, state.st_ctime_ns], "changed": state.st_ctime}
    try:
        settings = json.loads(text) if text.strip() else {}
    except ValueError as error:
        return dict(found, error="%s is not JSON: %s" % (path, error))
    if not isinstance(settings, dict):
        return dict(found, error="%s does not contain a JSON object" % path)
    return dict(found, settings=settings)


def reloaded(before, now, reloadable):
    """The settings in force after a reload: the reloadable ones as they are in the file now, all others as before. None: unknown."""
    if before is None:
        return None
    taken = {key: value for key, value in now.items() if key in reloadable}
    return dict(before, **taken)


def write_record(path, seen, file, settings):
    """Record that this process has applied these settings, and the present version of the file. ``settings`` None: unknown."""
    record = {"pid": seen["pid"], "started": seen["started"], "identity": file["identity"], "settings": settings}
    handle, new = tempfile.mkstemp(dir=os.path.dirname(path), prefix=".swarm-")
    with os.fdopen(handle, "w") as out:
        json.dump(record, out)
    os.rename(new, path)


def read_record(path):
    try:
        with open(path) as file:
            record = json.load(file)
    except (OSError, ValueError):
        return None
    return record if isinstance(record, dict) else None


def taken_up(seen, file, record, started_ago, now=None):
    """The settings that the engine's process has applied, as far as they can be known.

    ``settings``: those at its start or at our last reload, null if unknown. ``current``: whether the file is unchanged since then, so that
    a reload by somebody else has not applied any others.
    """
    if record is not None and (record.get("pid"), record.get("started")) == (seen["pid"], seen["started"]):
        return {"settings": record.get("settings"), "current": record.get("identity") == file["identity"]}
    now = time.time() if now is None else now
    if file["changed"] is None or now - file["changed"] > started_ago:
        return {"settings": file["settings"], "current": True}
    return {"settings": None, "current": False}
