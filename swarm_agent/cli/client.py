"""What all commands of swarmctl share: calls to the local agent, and adding a command with its help."""

from __future__ import annotations

import argparse
import contextlib
import http.client
import json
import socket
import subprocess
import sys
from collections.abc import Callable
from contextvars import ContextVar
from typing import Any
from urllib.parse import urlsplit

from swarm_agent.config import AgentConfig
from swarm_agent.objects.causes import decoder
from swarm_agent.objects.causes.codes import Cause
from swarm_agent.objects.errors import strip_rpc_prefix

EXIT_FAILED = 2
PATIENCE_S = 30.0
SSH = "ssh://"
CONTEXT = "context://"
OUTCOME_UNKNOWN = "The request may have arrived: check whether it took effect before you repeat it."
UNKNOWN_ROUTE = (
    "this server does not know the command: upgrade swarm-agent there, or connect to a host that runs it"
    " with -H ssh://USER@HOST or DOCKER_HOST"
)
_SSH_FAILED = 255  # any other exit code is the remote command's
_NOT_FOUND = 127
_EXIT_WAIT_S = 1.0
_UNAVAILABLE = (502, 503, 504)
_tunnels: list[subprocess.Popen[bytes]] = []  # each ends with its connection
_stale: list[
    str
] = []  # how old the last answer was, if it was; said once, because commands that wait ask again and again
NEEDS_LEADER = ContextVar("needs_leader", default=False)  # whether stale responses are errors
Run = Callable[[str, argparse.Namespace], None]  # the socket's path, and the parsed arguments


class Failed(Exception):
    """The message is for the user. ``code``: swarmctl's exit code."""

    status = 0  # of the error response, if there was one
    cause_code = ""

    def __init__(self, message: str, code: int = EXIT_FAILED) -> None:
        super().__init__(strip_rpc_prefix(message))
        self.code = code


class AgentUnavailable(Failed):
    """The agent cannot be reached or cannot serve yet, as during its restart or an election."""


class LeaderMissing(AgentUnavailable):
    """The swarm has no leader, or a node has yet to connect to the new one."""


class ApiConnection(http.client.HTTPConnection):
    """``path``: the socket's, or ``ssh://[USER@]HOST[:PORT]`` for that of another host's agent."""

    def __init__(self, path: str, patience_s: float = PATIENCE_S, remote_socket: str = "") -> None:
        super().__init__("agent", timeout=patience_s)
        self._path = path
        self._remote_socket = remote_socket  # over SSH, instead of the agent's
        self._tunnel: subprocess.Popen[bytes] | None = None

    def connect(self) -> None:
        if self._path.startswith((SSH, CONTEXT)):
            self.sock, self._tunnel = (
                _over_ssh(self._path, self._remote_socket)
                if self._path.startswith(SSH)
                else _dial_context(self._path)
            )
            self.sock.settimeout(self.timeout)
            return
        self.sock = socket.socket(socket.AF_UNIX)
        self.sock.settimeout(self.timeout)
        self.sock.connect(self._path)

    def describe_failure(self, err: OSError | http.client.HTTPException) -> str:
        """Return the message for a failed request. If ssh itself failed, it has printed the cause."""
        subject = f"cannot reach swarm-agent at {self._path}"
        advice = "Is it running (systemctl status swarm-agent)?"
        if self._tunnel is not None and self._path.startswith(SSH):
            with contextlib.suppress(subprocess.TimeoutExpired):
                if self._tunnel.wait(_EXIT_WAIT_S) == _SSH_FAILED:
                    return f"{subject}: ssh failed. Check the address, and that the host accepts your key"
                if self._tunnel.returncode == _NOT_FOUND:
                    return f"{subject}: the host has no docker command. Run the playbook swarm.cluster.site"
                if urlsplit(self._path).username != "root":
                    advice += ' After "permission denied", add the user to the group docker.'
        elif isinstance(err, FileNotFoundError):
            advice += " For another host, use -H ssh://USER@HOST or DOCKER_HOST."
        return f"{subject}: {str(err) or 'no answer'}. {advice}"


def _over_ssh(url: str, remote_socket: str = "") -> tuple[socket.socket, subprocess.Popen[bytes]]:
    """A connection with the agent's socket on another host, as the docker command makes one: ssh keeps to its own configuration, and says itself what fails.

    Raises:
        Failed: the URL is wrong, or there is no ssh.
    """
    try:
        parts = urlsplit(url)
        name, port = parts.hostname, parts.port
    except ValueError as err:
        raise Failed(f"{url}: {err}") from err
    if not name or parts.path.strip("/") or parts.password is not None:
        raise Failed(f"{url} is not like ssh://USER@HOST or ssh://HOST:PORT")
    if ":" not in name:  # urlsplit lowers the name, but the Host patterns of ssh are case-sensitive
        name = parts.netloc.rpartition("@")[2].partition(":")[0]
    words = ["ssh", "-T", "-o", "ConnectTimeout=30"]
    words += [*(("-l", parts.username) if parts.username else ()), *(("-p", str(port)) if port else ())]
    remote = f"docker --host unix://{remote_socket or AgentConfig().socket} system dial-stdio"
    return _open_tunnel([*words, "--", name, remote])


def _dial_context(url: str) -> tuple[socket.socket, subprocess.Popen[bytes]]:
    """The docker CLI makes the connection, with the context's TLS settings."""
    return _open_tunnel(["docker", f"--context={url.removeprefix(CONTEXT)}", "system", "dial-stdio"])


def _open_tunnel(command: list[str]) -> tuple[socket.socket, subprocess.Popen[bytes]]:
    _tunnels[:] = [process for process in _tunnels if process.poll() is None]
    ours, theirs = socket.socketpair()
    with theirs:
        try:
            end = theirs.fileno()
            tunnel = subprocess.Popen(command, stdin=end, stdout=end)
        except OSError as err:
            ours.close()
            raise Failed(f"cannot run {command[0]}: {err}") from err
    _tunnels.append(tunnel)
    return ours, tunnel


def call(path: str, method: str, target: str, body: Any = None, patience_s: float = PATIENCE_S) -> Any:
    """Send one request and return the decoded response. ``patience_s``: how long the agent may be silent.

    Raises:
        Failed: the agent cannot be reached, or it refused.
    """
    data = exchange(path, method, target, body, patience_s)
    try:
        return json.loads(data) if data.strip() else None
    except ValueError as err:
        raise Failed(f"the response of {path} is not JSON: is swarm-agent listening there?") from err


def fetch(path: str, target: str) -> str:
    """The text at ``target``. Raises Failed."""
    return exchange(path, "GET", target, None).decode()


def exchange(path: str, method: str, target: str, body: Any = None, patience_s: float = PATIENCE_S) -> bytes:
    """The answer's body as it is. Raises Failed."""
    connection, is_sent = ApiConnection(path, patience_s), False
    try:
        if body is None:
            connection.request(method, target)
        else:
            connection.request(method, target, json.dumps(body), {"Content-Type": "application/json"})
        is_sent = True
        answer = connection.getresponse()
        data = answer.read()
    except (OSError, http.client.HTTPException) as err:
        doubt = f"\n{OUTCOME_UNKNOWN}" if is_sent and method != "GET" else ""
        raise AgentUnavailable(connection.describe_failure(err) + doubt) from err
    finally:
        connection.close()
    stale = answer.getheader("Swarm-Stale")
    if stale and NEEDS_LEADER.get():
        raise AgentUnavailable("the swarm has no leader; docker info names the missing managers")
    said_before = bool(_stale)
    _stale[:] = [stale] if stale else []
    if stale and not said_before:
        seconds = stale.partition(" ")[2]
        print(
            f"warning: the swarm has no leader; this is its state of {seconds} s ago (docker info names the missing managers)",
            file=sys.stderr,
        )
    if answer.status >= 400:
        raise make_failure(answer.status, data)
    return data


def make_failure(status: int, body: bytes) -> Failed:
    """Return the exception for an error response, which may come from a proxy or an engine instead."""
    try:
        error = json.loads(body)
        text, cause = str(error["message"]), decoder.read_api_error(error)
    except (ValueError, LookupError, TypeError):
        text = f"the server responded with status {status}: {body[:200].decode(errors='replace').strip()!r}"
        cause = ""
    kind = AgentUnavailable if status in _UNAVAILABLE else Failed
    if status >= 500 and cause == Cause.NO_LEADER:  # like Docker's, some of these have the status 500
        kind = LeaderMissing
    failure = kind(UNKNOWN_ROUTE if cause == Cause.UNKNOWN_ROUTE else text)
    failure.status, failure.cause_code = status, cause
    return failure


def describe_refusal(status: int, body: bytes) -> str:
    """Return the message of an error response."""
    return str(make_failure(status, body))


def add_command(
    commands: Any, name: str, text: str, run: Run | None = None, alias: str = ""
) -> argparse.ArgumentParser:
    """Add a command. Without ``run``, it has subcommands of its own.

    ``text``: what it does, for the list of commands and for its own help; in the imperative, lower case and without a full stop.
    """
    command: argparse.ArgumentParser = commands.add_parser(
        name, aliases=[alias] if alias else [], help=text, description=f"{text[0].upper()}{text[1:]}."
    )
    if run is not None:
        command.set_defaults(run=run)
    return command
