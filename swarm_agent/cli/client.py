"""What all commands of swarmctl share: calls to the agent, and adding a command with its help."""

from __future__ import annotations

import argparse
import atexit
import contextlib
import http.client
import json
import shlex
import socket
import sys
import threading
from collections.abc import Callable, Collection, Iterator, Mapping
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any, Self
from urllib.parse import urlsplit

from swarm_agent.cli.links.link import AgentLink, ContextLink, LinkChannel, LinkError, LinkLost, LinkRefused
from swarm_agent.cli.links.ssh_options import parse_destination
from swarm_agent.shared import api_errors
from swarm_agent.shared.client import release_check, repetition
from swarm_agent.shared.client.requests import AgentClient, ApiError, Unreachable, read_refusal

if TYPE_CHECKING:
    from swarm_agent.cli.manager_choice import ManagerChoice

EXIT_FAILED = 2
EXIT_TIMED_OUT = 4  # the outcome is not known
PATIENCE_S = 30.0
AGENT_SOCKET = "/run/swarm-agent/docker.sock"  # the default of AgentConfig, which is slow to import
SSH = "ssh://"
CONTEXT = "context://"
OUTCOME_UNKNOWN = repetition.OUTCOME_UNKNOWN
UNKNOWN_ROUTE = (
    "this server does not know the command: run the playbook swarm.cluster.upgrade, or connect to a host"
    " that runs swarm-agent with -H ssh://USER@HOST or DOCKER_HOST"
)
_WRITE_BYTES = 256 << 10  # the timeout applies to each write, so that a slow link does not exceed it
_UNAVAILABLE = (502, 503, 504)
_links: dict[str, AgentLink] = {}  # by URL
_key_sources: dict[str, repetition.KeySource] = {}  # by path
_links_lock = threading.Lock()
_closers: list[Callable[[], None]] = []
_MAX_FAILOVERS = 3  # of one request
_stale: list[
    str
] = []  # how old the last answer was, if it was; said once, because commands that wait ask again and again
NEEDS_LEADER = ContextVar("needs_leader", default=False)  # whether stale responses are errors
_CHECK_PATIENCE_S = 10.0  # /info needs the engine, which may hang
_release_is_unknown = threading.Event()  # set while the command has yet to check the agent's release
Run = Callable[[str, argparse.Namespace], None]  # the socket's path, and the parsed arguments


class Failed(ApiError):
    """The message is for the user. ``code``: swarmctl's exit code."""

    def __init__(self, message: str, code: int = EXIT_FAILED) -> None:
        super().__init__(message)
        self.code = code


class AgentUnavailable(Failed, Unreachable):
    """The agent cannot be reached or cannot serve yet, as during its restart or an election."""


class LeaderMissing(AgentUnavailable):
    """The swarm has no leader, or a node has yet to connect to the new one."""


class ConnectionLost(AgentUnavailable):
    """The network between swarmctl and the host has failed, which reveals nothing about the swarm."""

    def __init__(self, message: str, code: int = EXIT_TIMED_OUT) -> None:
        super().__init__(message, code)


class ManagerPath(str):
    """The path of the manager that was chosen first. A connection to it reaches the one that is current."""

    __slots__ = ("choice",)
    choice: ManagerChoice

    def __new__(cls, choice: ManagerChoice) -> Self:
        path = super().__new__(cls, choice.current())
        path.choice = choice
        return path


def get_manager(path: str) -> str:
    """Return the path that a request would use now."""
    return path.choice.current() if isinstance(path, ManagerPath) else path


def fail_over(path: str, failed: str) -> bool:
    """Return whether another manager of ``path`` has replaced the one that has failed."""
    return isinstance(path, ManagerPath) and path.choice.replace(failed)


class ApiConnection(http.client.HTTPConnection):
    """``path``: the socket's, or ``ssh://[USER@]HOST[:PORT]`` for that of another host's agent.

    All connections with a remote agent share one link. One that is closed while ``is_reusable`` serves
    the next request. One that ``is_repeatable`` is cut when another manager replaces its ``manager``.
    """

    def __init__(self, path: str, patience_s: float = PATIENCE_S, remote_socket: str = "") -> None:
        super().__init__("agent", timeout=patience_s)
        self._path = path
        self._remote_socket = remote_socket or AGENT_SOCKET  # over SSH
        self.is_reused = False
        self.is_reusable = False
        self.is_repeatable = False
        self.manager = get_manager(path)

    def connect(self) -> None:
        if not isinstance(self._path, ManagerPath):
            self._connect()
            return
        with self._path.choice.connecting() as self.manager:
            self._connect()
            self._path.choice.track(self.sock, self.manager, is_repeatable=self.is_repeatable)

    def _connect(self) -> None:
        if is_remote(self.manager):
            self.sock = channel = _find_link(self.manager).open(self._remote_socket)
            self.is_reused = channel.has_responded
            self.sock.settimeout(self.timeout)
            return
        self.sock = socket.socket(socket.AF_UNIX)
        self.sock.settimeout(self.timeout)
        self.sock.connect(self.manager)

    def send(self, data: Any) -> None:
        try:
            super().send(data)
        except (BrokenPipeError, ConnectionResetError):
            if isinstance(self.sock, LinkChannel):
                self.sock.check_end()
            raise

    def close(self) -> None:
        if self.is_reusable and isinstance(self.sock, LinkChannel):
            if isinstance(self._path, ManagerPath):
                self._path.choice.forget(self.sock)
            self.sock.link.release(self.sock)
            self.sock = None
        super().close()


def is_remote(path: str) -> bool:
    return path.startswith((SSH, CONTEXT))


def _find_link(url: str) -> AgentLink:
    from swarm_agent.cli.links.ssh import SshLink  # noqa: PLC0415 - slow to import

    with _links_lock:
        if url not in _links:
            try:
                is_ssh = url.startswith(SSH)
                _links[url] = SshLink(parse_destination(url)) if is_ssh else ContextLink(url[len(CONTEXT) :])
            except ValueError as err:
                raise Failed(str(err)) from err
        return _links[url]


def start_login(path: str) -> None:
    """Log in to a remote host in the background. The first request waits for that, and reports a failure."""
    if path.startswith(SSH):
        with contextlib.suppress(Failed, LinkError):
            _find_link(get_manager(path)).start_login()


def get_link(url: str) -> AgentLink | None:
    return _links.get(url)


def retire_link(url: str, kept: Collection[socket.socket] = ()) -> None:
    """End a link with its login, or later if ``kept`` still need it. The next request gets a new one."""
    with _links_lock:
        link = _links.pop(url, None)
    if link is not None and kept:
        link.retire(kept)
        call_at_close(link.close)
    elif link is not None:
        link.close()


def call_at_close(close: Callable[[], None]) -> None:
    _closers.append(close)


@atexit.register
def close_links() -> None:
    """End all programs that were started to reach other hosts."""
    while _closers:
        _closers.pop()()
    with _links_lock:
        while _links:
            _links.popitem()[1].close()


def explain_failure(path: str, err: OSError | http.client.HTTPException, remark: str = "") -> Failed:
    """Return the exception for a request that got no complete response."""
    if isinstance(err, LinkLost):
        return ConnectionLost(f"the connection to {path} was lost: {err}{remark}")
    subject = f"cannot reach swarm-agent at {path}"
    if isinstance(err, LinkError):
        return (Failed if isinstance(err, LinkRefused) else AgentUnavailable)(f"{subject}: {err}{remark}")
    advice = "Is it running (systemctl status swarm-agent)?"
    if path.startswith(SSH) and urlsplit(path).username != "root":
        advice += ' After "permission denied", add the user to the group docker.'
        advice += f" A shared login keeps its old groups until you run ssh -O exit {shlex.quote(path)}"
    elif isinstance(err, FileNotFoundError):
        advice += " For another host, use -H ssh://USER@HOST or DOCKER_HOST."
    return AgentUnavailable(f"{subject}: {str(err) or 'no answer'}. {advice}{remark}")


def call(path: str, method: str, target: str, body: Any = None, patience_s: float = PATIENCE_S) -> Any:
    """Send one request and return the decoded response. ``patience_s``: how long the agent may be silent.

    Raises:
        Failed: the agent cannot be reached, or it refused.
    """
    try:
        return CommandClient(path, patience_s).call(method, target, body=body)
    except Failed:
        raise
    except ApiError as err:
        raise to_failure(err) from err


def fetch(path: str, target: str) -> str:
    """The text at ``target``. Raises Failed."""
    return str(CommandClient(path).call("GET", target, raw=True).decode())


@contextlib.contextmanager
def refuse_old_releases() -> Iterator[None]:
    """Check the agent's release with the first request of the block."""
    _release_is_unknown.set()
    _key_sources.clear()
    try:
        yield
    finally:
        _release_is_unknown.clear()


def check_release(path: str, response: http.client.HTTPResponse | None = None) -> None:
    """Raise Failed if the agent or its swarm is too old. Only the first call has any cost.

    ``response``: that to a read. Without one, as before a change, this needs a request of its own.
    """
    if not _release_is_unknown.is_set():
        return
    if response is None:
        response = _send(path, ("GET", "/swarm?noTokens=1"), None, {}, PATIENCE_S, is_repeatable=True)[0]
    elif response.status in _UNAVAILABLE:  # it is reported as it is
        return
    is_accepted = release_check.is_accepted(response.getheader(release_check.HEADER))
    if not is_accepted and (refusal := _find_refusal(path)):
        raise Failed(refusal)
    _release_is_unknown.clear()


def _find_refusal(path: str) -> str:
    """Judge an agent without the header, as releases before 0.13 are."""

    def read(target: str, timeout_s: float) -> Any:
        response, body = _send(path, ("GET", target), None, {}, timeout_s, is_repeatable=True)
        if response.status >= 400:
            raise make_failure(response.status, body)
        return json.loads(body)

    with contextlib.suppress(
        Failed, LookupError, TypeError, ValueError
    ):  # it is no manager, or its engine is down
        return release_check.judge_level(read("/info", _CHECK_PATIENCE_S)["Swarm"]["FeatureLevel"])
    try:
        return release_check.judge_release(read(release_check.RELEASE_PATH, PATIENCE_S)["info"]["version"])
    except (LookupError, TypeError, ValueError):
        return UNKNOWN_ROUTE


def send_request(
    path: str,
    request: tuple[str, str],
    body: bytes | None,
    headers: Mapping[str, str],
    timeout_s: float,
    *,
    is_repeatable: bool,
) -> tuple[http.client.HTTPResponse, bytes]:
    """Return the response of any status, and its body. ``request``: method and target. Raises Failed."""
    if not repetition.is_read(*request):
        check_release(path)
    response, content = _send(path, request, body, headers, timeout_s, is_repeatable=is_repeatable)
    check_release(path, response)
    return response, content


def _send(
    path: str,
    request: tuple[str, str],
    body: bytes | None,
    headers: Mapping[str, str],
    timeout_s: float,
    *,
    is_repeatable: bool,
) -> tuple[http.client.HTTPResponse, bytes]:
    """Send a request without the check of the release.

    A repeatable request is sent once more if the link is lost, or if an idle connection had ended.
    It also goes to a project's other managers, as does any request whose connection could not be opened.
    The caller repeats a write with a key, which may therefore be cut like a read.
    """
    may_cut = is_repeatable or repetition.KEY_HEADER in headers
    data = memoryview(body or b"")
    headers = {**headers, "Content-Length": str(len(data))} if body is not None else headers
    may_repeat, failovers = is_repeatable, _MAX_FAILOVERS
    while True:
        connection, is_connected, is_sent = ApiConnection(path, timeout_s), False, False
        connection.is_repeatable = may_cut and len(data) <= _WRITE_BYTES  # an upload is left to finish
        writes = [data[start : start + _WRITE_BYTES] for start in range(0, len(data), _WRITE_BYTES)]
        try:
            connection.connect()
            is_connected = True
            with contextlib.suppress(BrokenPipeError, ConnectionResetError):  # a refusal may precede the body
                connection.request(*request, writes or None, headers)
                is_sent = True
            response = connection.getresponse()
            content = response.read()
            connection.is_reusable = is_sent
        except (OSError, http.client.HTTPException) as err:
            connection.close()
            if (is_repeatable or not is_connected) and failovers and fail_over(path, connection.manager):
                failovers -= 1
                continue
            has_ended = connection.is_reused or (is_sent and isinstance(err, LinkLost))
            if not (may_repeat and has_ended) or isinstance(err, TimeoutError):
                if is_sent and may_cut and not is_repeatable:
                    fail_over(path, connection.manager)
                failure = explain_failure(connection.manager, err)
                failure.may_have_arrived = is_sent and not is_repeatable
                raise failure from err
            may_repeat = False
        else:
            return response, content
        finally:
            connection.close()


def open_response(connection: ApiConnection, path: str, target: str) -> http.client.HTTPResponse:
    """Return a response whose body may be silent for any time. Raises Failed."""
    failovers = _MAX_FAILOVERS
    while True:
        try:
            connection.request("GET", target)
            sock = connection.sock
            response = connection.getresponse()
            check_release(path, response)
            if response.status >= 400:
                raise make_failure(response.status, response.read())
        except (OSError, http.client.HTTPException, AgentUnavailable) as err:
            connection.close()
            if failovers and fail_over(path, connection.manager):
                failovers -= 1
            elif isinstance(err, AgentUnavailable):
                raise
            else:
                raise explain_failure(connection.manager, err) from err
        else:
            sock.settimeout(None)
            return response


class CommandClient(AgentClient):
    """``patience_s``: how long the agent may be silent."""

    syntax = "swarmctl"

    def __init__(self, path: str, patience_s: float = PATIENCE_S) -> None:
        super().__init__(path, _key_sources.setdefault(path, repetition.KeySource()))
        self._patience_s = patience_s
        self._last_key = ""

    def exchange(
        self, method: str, target: str, data: bytes | None, headers: Mapping[str, str]
    ) -> tuple[http.client.HTTPResponse, bytes]:
        """A read, and a write that is being repeated, also leave a manager that cannot serve them."""
        manager, is_read = get_manager(self.path), repetition.is_read(method, target)
        key = headers.get(repetition.KEY_HEADER, "")
        is_repeated, self._last_key = bool(key) and key == self._last_key, key
        request = (self.path, (method, target), data, headers, self._patience_s)
        reply = send_request(*request, is_repeatable=is_read)
        if (is_read or is_repeated) and _replace_unfit_manager(self.path, manager, *reply) and is_read:
            return send_request(*request, is_repeatable=True)
        return reply

    def check_response(self, response: http.client.HTTPResponse, content: bytes) -> None:
        stale = response.getheader("Swarm-Stale")
        if stale and NEEDS_LEADER.get():
            raise AgentUnavailable("the swarm has no leader; docker info names the missing managers")
        if stale and not _stale:
            print(
                f"warning: the swarm has no leader, so this is its state from {stale.partition(' ')[2]} s "
                "ago (docker info names the missing managers)",
                file=sys.stderr,
            )
        _stale[:] = [stale] if stale else []
        if response.status >= 300:
            raise make_failure(response.status, content)

    def report_doubt(self, error: ApiError) -> ApiError:
        failure = type(to_failure(error))(f"{error}\n{OUTCOME_UNKNOWN}", EXIT_TIMED_OUT)
        failure.status, failure.cause = error.status, error.cause
        return failure


def _replace_unfit_manager(path: str, manager: str, response: http.client.HTTPResponse, body: bytes) -> bool:
    """Return whether another manager is now current. Without a leader, the other managers are rarely better."""
    if not isinstance(path, ManagerPath):
        return False
    failure = make_failure(response.status, body) if response.status >= 500 else None
    if response.getheader("Swarm-Stale") or isinstance(failure, LeaderMissing):
        path.choice.look_for_leader()
        return False
    return isinstance(failure, AgentUnavailable) and path.choice.replace(manager)


def make_failure(status: int, body: bytes) -> Failed:
    """Return the exception for an error response."""
    return to_failure(read_refusal(status, body))


def to_failure(error: ApiError) -> Failed:
    """Give an error of the client library its exit code, and the class that shows whether to wait."""
    if isinstance(error, Failed):
        return error
    kind = AgentUnavailable if error.status in _UNAVAILABLE else Failed
    if error.status >= 500 and error.cause == api_errors.NO_LEADER:  # like Docker's, some have the status 500
        kind = LeaderMissing
    failure = kind(UNKNOWN_ROUTE if error.cause == api_errors.UNKNOWN_ROUTE else str(error))
    vars(failure).update(vars(error))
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
