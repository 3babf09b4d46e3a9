# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: whether a version can take over a host, and what keeps it serving meanwhile."""

from __future__ import annotations

import contextlib
import json
import select
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

from ansible_collections.swarm.cluster.plugins.module_utils import _client

SOCKET = "/run/swarm-agent/docker.sock"
STATE = Path("/var/lib/swarm-agent")
MIGRATION = "migration"  # a directory in STATE, while a migration is unfinished
SAVED_HEARTBEAT = "swarm-agent-saved-heartbeat"  # a label of the swarm, so that any later run finds it
CHECK_TIMEOUT_S = 300
STANDBY_TIMEOUT_S = 30
RESTART_S = 240  # how long the leader waits for a restarting agent; enough for a rollback too
ANNOUNCE_TIMEOUT_S = 60  # the agent's own timeout is shorter, except on a very slow host
FIRST_LEVEL_WITH_ANNOUNCEMENT = 14
_FIRST_LEVEL_WITH_CHECK = 4
# Prints 0 for a release of state format 1.
_PRINT_LEVEL = "from swarm_agent.objects import features as f; print(getattr(f, 'latest', int)())"


class StateCheck(NamedTuple):
    error: str = ""
    required_level: int = 0


def connect() -> Any:
    return _client.Client(SOCKET, timeout=10, patience=0)


def read_membership() -> dict[str, Any]:
    try:
        return dict(json.loads((STATE / "membership.json").read_text()))
    except (OSError, ValueError, TypeError):
        return {}


def has_format_1() -> bool:
    return "front_door_port" in read_membership()


def needs_migration() -> bool:
    return has_format_1() or (bool(read_membership()) and (STATE / MIGRATION).exists())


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
        if error.status not in (404, 501):  # an agent before 0.12, or a lower feature level
            return f"the restart of the agent was not announced, so its tasks may move if it is slow: {error}"
    return ""


def unlock(agent: Any, key: str) -> None:
    """Unlock a restarted manager before its tasks are rescheduled. Callers check its state afterwards."""
    with contextlib.suppress(_client.ApiError):  # also if it is not locked
        if key:
            agent.call("POST", "/swarm/unlock", body={"UnlockKey": key})


def _run(version: Path, *arguments: str, stdin: str = "") -> tuple[str, str]:
    """Run a version's Python. Returns (output, error)."""
    command = [str(version / "bin" / "python3"), "-I", *arguments]
    try:
        done = subprocess.run(
            command, input=stdin, capture_output=True, text=True, timeout=CHECK_TIMEOUT_S, check=False
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        return "", str(error)
    if done.returncode:
        return "", done.stderr.strip().rpartition("\n")[2] or f"exit code {done.returncode}"
    return done.stdout, ""


def _read_level(version: Path) -> int | None:
    """The highest feature level that a version knows; None if it does not load."""
    output, error = _run(version, "-c", _PRINT_LEVEL)
    return None if error else int(output)


def _check_state(version: Path, unlock_key: str) -> StateCheck:
    output, error = _run(version, "-m", "swarm_agent.daemon", "--check-state", stdin=unlock_key)
    return StateCheck(error) if error else StateCheck("", json.loads(output)["RequiredLevel"])


def find_incompatibility(wanted: Path, current: Path, unlock_key: str, *, working: bool) -> str:
    """Why version ``wanted`` must not replace ``current``; "" if it may. ``working``: the host is now."""
    if not read_membership():
        return ""
    level = _read_level(wanted)
    if level is None or level >= _FIRST_LEVEL_WITH_CHECK:
        error = _check_state(wanted, unlock_key).error
        # What the current version cannot read either must not block a repair.
        if error and (not working or (_read_level(current) or 0) >= _FIRST_LEVEL_WITH_CHECK):
            return "" if _check_state(current, unlock_key).error else error
        return error
    if has_format_1() != (level == 0):
        return "it uses another state format"
    required = _check_state(current, unlock_key).required_level
    if level and required > level:
        return f"it knows feature level {level}, and the state needs level {required}"
    return ""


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
                subprocess.Popen(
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
