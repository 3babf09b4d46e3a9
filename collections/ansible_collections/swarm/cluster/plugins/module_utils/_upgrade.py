# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: whether a version can take over a host, and what keeps it serving meanwhile."""

from __future__ import annotations

import contextlib
import json
import re
import select
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from ansible_collections.swarm.cluster.plugins.module_utils import (
    _client,
    _commands,
    _process,
)
from ansible_collections.swarm.cluster.plugins.module_utils._shared.client import release_check

AGENT = "swarm-agent.service"
SOCKET = "/run/swarm-agent/docker.sock"
STATE = Path("/var/lib/swarm-agent")
CONFIGURATION = Path("/etc/swarm-agent/agent.toml")
MIGRATION = "migration"  # a directory in STATE, while a migration is unfinished
PREVIOUS = "previous"  # a file there, with the version that ran before
STARTED = "started"  # a file there, once the new version may have changed the state
SAVED_HEARTBEAT = "swarm-agent-saved-heartbeat"  # a label of the swarm, so that any later run finds it
CHECK_TIMEOUT_S = 300
STANDBY_TIMEOUT_S = 30
RESTART_S = 240  # how long the leader waits for a restarting agent; enough for a rollback too
ANNOUNCE_TIMEOUT_S = 60  # the agent's own timeout is shorter, except on a very slow host
PREVIOUS_NAME = "0.13.0"  # the only release that can run beside this one
PREVIOUS_COMMIT = "58d86d0ce"
_PIN = re.compile(r"^[ \t]*feature_level[ \t]*=[ \t]*(\d+).*$", re.MULTILINE)


def connect() -> Any:
    return _client.Client(SOCKET, timeout=10, patience=0)


def read_membership() -> dict[str, Any]:
    try:
        return dict(json.loads((STATE / "membership.json").read_text()))
    except (OSError, ValueError, TypeError):
        return {}


def is_too_old(version: str) -> bool:
    """Whether a version, or the name of its directory, belongs to a release before the previous one."""
    release = re.match(r"(\d+)\.(\d+)", version)
    return release is not None and tuple(map(int, release.groups())) < release_check.OLDEST_RELEASE


def find_running() -> str:
    """Return the version of the agent's process; "" if it is stopped."""
    return str((_process.units([AGENT])[AGENT]["process"] or {}).get("version", ""))


def find_installed(directory: Path) -> str:
    """Return the version that the agent starts with, even if its Python is gone; "" if there is none."""
    return (directory / "current").resolve().name if (directory / "current").is_symlink() else ""


def has_started(running: str) -> bool:
    """Whether the new version of an unfinished migration has run, as it also does after a reboot."""
    directory = STATE / MIGRATION
    previous = _read(directory / PREVIOUS)
    return (directory / STARTED).exists() or bool(previous and running and running != previous)


def inspect_migration(directory: Path, running: str, level: int | None) -> dict[str, bool]:
    """Return the facts that forbid a rolling restart. ``level``: the swarm's, if this host knows it."""
    membership = read_membership()
    is_held_back = membership.get("role") == "manager" and _has_low_pin(_read(CONFIGURATION))
    is_old = is_held_back or is_too_old(running) or is_too_old(find_installed(directory))
    return {
        "is_due": bool(membership) and (is_old or (level is not None and level < release_check.PREVIOUS)),
        "is_unfinished": bool(membership) and (STATE / MIGRATION).exists(),
        "has_started": bool(membership) and has_started(running),
    }


def _read(path: Path) -> str:
    try:
        return path.read_text(errors="replace")
    except OSError:
        return ""


def _has_low_pin(configuration: str) -> bool:
    pin = _PIN.search(configuration)
    return pin is not None and 0 < int(pin[1]) < release_check.PREVIOUS


def is_heartbeat_held(agent: Any) -> bool:
    """Whether this host is a manager, and an interrupted run has left the heartbeat period lengthened."""
    with contextlib.suppress(_client.ApiError):
        if read_membership().get("role") == "manager":
            return SAVED_HEARTBEAT in agent.get("/swarm")["Spec"]["Labels"]
    return False


def fetch_unlock_key(agent: Any) -> str:
    """The autolock key, if this host is an unlocked manager and the swarm has one.

    Unlike ``get``, this accepts the response of a manager without a leader, whose own key is the right one.
    """
    try:
        response, body = agent.exchange("GET", "/swarm/unlockkey", None, {})
    except _client.ApiError:
        return ""
    return str(json.loads(body)["UnlockKey"]) if response.status == 200 else ""


def announce_restart() -> str:
    """Make the leader wait for this node while its agent restarts. Returns a warning, or "".

    A failure does not prevent the restart, which may be what repairs the swarm.
    """
    if not read_membership():
        return ""
    agent = _client.Client(SOCKET, timeout=ANNOUNCE_TIMEOUT_S, patience=0)
    try:
        agent.call("POST", "/swarm-agent/announce-restart", {"seconds": RESTART_S})
    except _client.ApiError as error:
        return f"the restart of the agent was not announced, so a slow one may move or kill tasks: {error}"
    return ""


def unlock(agent: Any, key: str) -> None:
    """Unlock a restarted manager before its tasks are rescheduled. Callers check its state afterwards."""
    with contextlib.suppress(_client.ApiError):  # also if it is not locked
        if key:
            agent.call("POST", "/swarm/unlock", body={"UnlockKey": key})


def _check_state(version: Path, unlock_key: str) -> str:
    """Return why a version cannot use this host's state; "" if it can."""
    command = [version / "bin" / "python3", "-I", "-m", "swarm_agent.daemon", "--check-state"]
    configuration = _read(CONFIGURATION)
    try:
        with tempfile.NamedTemporaryFile("w") as unpinned:
            # The role refuses such a pin in the inventory, so it is about to remove this one.
            if _has_low_pin(configuration):
                unpinned.write(_PIN.sub("", configuration) + "\n")
                unpinned.flush()
                command += ["--config", unpinned.name]
            done = _commands.run(command, CHECK_TIMEOUT_S, data=unlock_key)
    except OSError as error:
        return str(error)
    if not done.returncode:
        return ""
    return str(done.stderr.strip().rpartition("\n")[2] or f"exit code {done.returncode}")


def find_incompatibility(wanted: Path, current: Path, unlock_key: str) -> str:
    """Why version ``wanted`` must not replace ``current``; "" if it may."""
    if not read_membership():
        return ""
    if is_too_old(wanted.name):
        return f"the earliest version that these playbooks install is {PREVIOUS_NAME}"
    error = _check_state(wanted, unlock_key)
    # What the current version cannot read either must not block a repair. A migration is no repair.
    is_repair = error and not is_too_old(current.resolve().name) and _check_state(current, unlock_key)
    return "" if is_repair else error


def _stop(server: subprocess.Popen[bytes]) -> None:
    try:
        server.communicate(timeout=STANDBY_TIMEOUT_S)  # closing its input ends it
    except subprocess.TimeoutExpired:
        server.kill()


@contextlib.contextmanager
def serve_dns(directory: Path) -> Iterator[None]:
    """Answer containers' queries during the block, with any installed version that has a standby server."""
    with contextlib.ExitStack() as stack:
        for version in sorted(directory.glob("*/bin/python3"), reverse=True):  # "current" first
            if not version.exists():
                continue
            command = [str(version), "-I", "-m", "swarm_agent.netd.standby_dns", str(STATE / "net")]
            server = stack.enter_context(
                subprocess.Popen(  # pylint: disable=ansible-bad-function
                    command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL
                )
            )
            stack.callback(_stop, server)
            if (
                server.stdout
                and select.select([server.stdout], [], [], STANDBY_TIMEOUT_S)[0]
                and server.stdout.readline()
            ):
                break
            server.kill()
        yield
