"""One SSH login that carries all channels to a host, as sessions of an OpenSSH control master.

The master is the first of these:

1. The user's own, if it runs, or if the configuration asks for one that persists.
2. A private one, which ends with swarmctl. It also replaces a user's master that has failed.
3. None, if ``ssh`` is not OpenSSH. Each channel is then a login.

Heartbeats through the master detect a dead connection, unless the user's keep-alives do so in time.

A channel that exceeds sshd's MaxSessions takes the heartbeats' session, or else gets a login of its own.

If the host rejects the first connection, a firewall may be limiting logins, and each further attempt would
prolong that. The link therefore waits for the limit's whole window, and then tries once more.
"""

from __future__ import annotations

import contextlib
import itertools
import os
import re
import shlex
import socket
import subprocess
import sys
import tempfile
import threading
import time
from collections import deque
from collections.abc import Iterator
from contextvars import ContextVar
from pathlib import Path

from swarm_agent.cli.links import link, ssh_options
from swarm_agent.cli.links.link import AgentLink, LinkChannel, LinkError, LinkLost, LinkRefused

# "ufw limit ssh" refuses the sixth connection within 30 s, and counts a refused one twice.
_LIMIT_WINDOW_S = 31.0
_MAX_LOGINS = 4  # leaves one for the user
FAILED_LOGIN_INTERVAL_S = 16.0
_SESSION_TIMEOUT_S = 30.0
_NO_SESSION = "Session open refused by peer"
_NEW_SESSION = "master session id"  # printed by ssh -v once sshd has opened it
_RELEASE_TIMEOUT_S = 5.0
# Without the ProxyCommand, each session that loses its master would log in at once by itself.
_SESSION_OPTIONS = ("-o", "ControlMaster=no", "-o", "PermitLocalCommand=no", "-o", "ProxyCommand=false")
# Responds to each heartbeat of three lines. An identity's forced command passes them to the agent instead.
_RESPONDER = "sh -c 'while read a && read b && read c; do echo HTTP/1.1 204 OK; echo; done'"
_POLL_S = 0.005
_PROBE_POLL_S = 0.1
_LOCAL_TIMEOUT_S = 60.0  # "Match exec" may run any program
_SSH_FAILED = 255  # any other exit code is the remote command's
_NOT_FOUND = 127
_REFUSAL = re.compile(r"Permission denied \(|Too many authentication failures|Host key verification failed")
# A relay, such as a forwarded port, closes the connection instead of refusing it.
_REJECTION = re.compile(r"Connection refused|kex_exchange_identification")
_LOGIN_TIMEOUT = re.compile(r"Connection to .* timed out")
_LIMIT = 'A firewall rule such as "ufw limit ssh" does that after five logins within 30 s'
_SHARING = (
    "To let commands share one login, give the host these lines in ~/.ssh/config:\n"
    "    ControlMaster auto\n    ControlPath ~/.ssh/control-%C\n    ControlPersist 10m"
)
_MAY_WAIT = ContextVar("may_wait", default=True)
# Makes ssh log its evaluation of the host's greeting, which precedes every prompt of a direct connection.
_LOG_GREETING = ("-o", "LogVerbose=compat.c:*")
_GREETING = re.compile(r"debug\d: compat\.c:")
_SHORT_FOLDER = re.compile(r"[\w/.-]{1,56}", re.ASCII)  # ssh expands other characters


class ConnectionRejected(LinkError):
    """The host has rejected the connection before any key was offered."""


@contextlib.contextmanager
def skip_firewall_wait(is_skipped: bool = True) -> Iterator[None]:
    """Let a rejected connection fail at once, for a caller that can try another host."""
    token = _MAY_WAIT.set(not is_skipped)
    try:
        yield
    finally:
        _MAY_WAIT.reset(token)


class SshLink(AgentLink):
    """``destination``: the last arguments of ssh."""

    def __init__(self, destination: list[str]) -> None:
        super().__init__("ssh")
        self._destination = destination
        self._logging_in = threading.Lock()  # guards all that follows
        self._settings: ssh_options.SshSettings | None = None
        self._may_share = True  # whether the user's master may be used
        self._monitored_path = ""  # the control socket that gets heartbeats
        self._heartbeats: LinkChannel | None = None
        self._master: subprocess.Popen[bytes] | None = None
        self._numbers = itertools.count()
        self._control_path = ""
        self._is_unused = False  # whether the master has had no session yet
        self._logins = deque[float](maxlen=_MAX_LOGINS)  # their times
        self._next_login_at = 0.0
        self._has_waited = False  # for a firewall
        self._failure: LinkError | None = None  # of the last login
        self._login_log = ""  # of the login in progress

    def start_login(self) -> None:
        def log_in() -> None:
            with self._logging_in, contextlib.suppress(OSError):  # the first channel gets the failure
                if settings := self._read_settings():
                    self._wait_for_master(settings)

        if self._settings is None:
            threading.Thread(target=log_in, daemon=True).start()

    def _read_settings(self) -> ssh_options.SshSettings:
        if self._settings is None:
            self._settings = ssh_options.parse_settings(self._query("-G") or "")
        return self._settings

    def is_logging_in(self) -> bool:
        return bool(self._login_log)

    def may_prompt(self) -> bool:
        settings, log = self._settings, self._login_log
        if not settings:  # with another program than OpenSSH, each channel is a login
            return settings is not None and not self.has_worked
        if not log or "logverbose" not in settings or ssh_options.has_proxy(settings):
            return bool(log)
        with contextlib.suppress(OSError):
            return bool(_GREETING.search(Path(log).read_text(errors="replace")))
        return False

    def is_silent(self, timeout_s: float) -> bool:
        if not self._settings or self.may_prompt():
            return False
        began = time.monotonic()
        if self._logging_in.locked():  # a new login has not reached the host yet
            self._closed.wait(timeout_s)
            return self._logging_in.locked() and not self.may_prompt()
        path = self._settings.get("controlpath", "") if self._may_share else self._control_path
        options = [*ssh_options.list_options(self._settings), *_SESSION_OPTIONS, "-S", path]
        if self._is_silent(options, timeout_s):
            return self.received_at < began
        self.received_at = time.monotonic()
        return False

    def check_stray_output(self, output: bytes) -> None:
        raise LinkRefused(
            f"the remote shell printed {output.decode(errors='replace').strip()!r} before the response. "
            "Its startup files, such as ~/.bashrc, must print nothing in sessions without a terminal"
        )

    def check_exit(self, channel: LinkChannel) -> None:
        self._processes.forget_ended()
        code, errors = channel.process.returncode, _read_log(channel.log)
        if code == _SSH_FAILED or (code or 0) < 0:
            # The errors of a session would only name the ProxyCommand that has kept it from logging in.
            failure = self._explain(errors if _REFUSAL.search(errors) else "")
            if not self._settings:
                self._record(failure)
            raise failure
        if code == _NOT_FOUND:
            raise LinkRefused("the host has no docker command. Run the playbook swarm.cluster.site")
        if errors and not channel.has_responded:
            raise ConnectionError(errors.rstrip("."))

    def _make_folder(self) -> str:
        parent = tempfile.gettempdir()
        parent = parent if _SHORT_FOLDER.fullmatch(parent) else "/tmp"  # noqa: S108 - gets a private folder
        self._folder = tempfile.mkdtemp(prefix="swarmctl-", dir=parent)
        return self._folder

    def _name_file(self) -> str:
        return f"{self._folder}/{next(self._numbers)}"

    def _connect(self, remote_socket: str) -> LinkChannel:
        """Check each session but a new master's first: sshd may refuse it, or the link may be dead."""
        is_retry = False
        while True:
            self._check_in_use()
            channel = self._dial(remote_socket)
            with self._logging_in:
                is_first, self._is_unused = self._is_unused, False
            if is_first or not self._settings:
                return channel
            try:
                channel.ping(_SESSION_TIMEOUT_S)
            except OSError as err:
                channel.close()
                if _NO_SESSION in _read_log(channel.log):
                    if self._release_heartbeats():
                        continue
                    return self._dial_separately(remote_socket, self._settings)
                if is_retry or not isinstance(err, LinkError) or isinstance(err, LinkRefused):
                    raise
                is_retry = True
            else:
                return channel

    def _dial(self, remote_socket: str) -> LinkChannel:
        earlier = self._failure
        with self._logging_in:
            if self._failure is not None and self._failure is not earlier:
                raise self._failure  # another thread has just tried
            options = ssh_options.list_options(self._read_settings())
            if self._settings:
                control_path = self._wait_for_master(self._settings)
                options += [*_SESSION_OPTIONS, "-S", control_path]
                if control_path != self._monitored_path and not ssh_options.has_keep_alive(self._settings):
                    self._monitored_path = control_path
                    self._start_monitor(options)
            else:
                self._wait_for_turn()
        return self._start_session(options, remote_socket)

    def _dial_separately(self, remote_socket: str, settings: ssh_options.SshSettings) -> LinkChannel:
        with self._logging_in:
            self._count_login()
        return self._start_session([*ssh_options.list_options(settings), "-S", "none"], remote_socket)

    def _start_session(self, options: list[str], remote_socket: str, remote: str = "") -> LinkChannel:
        remote = remote or f"docker --host {shlex.quote('unix://' + remote_socket)} system dial-stdio"
        command = ["ssh", *options, *self._destination, remote]
        if not self._settings:
            return self._start_channel(command, remote_socket, None)
        # A master holds this file for as long as the session exists, so it must not be the user's pipe.
        with open(self._name_file(), "wb") as log:
            channel = self._start_channel(command, remote_socket, log)
        channel.log = log.name
        return channel

    def _query(self, *words: str) -> str | None:
        """Return the output of an ssh that makes no connection, or None if it fails."""
        try:
            done = subprocess.run(
                ["ssh", *words, *self._destination],
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=subprocess.DEVNULL,
                timeout=_LOCAL_TIMEOUT_S,
                check=False,
            )
        except subprocess.TimeoutExpired:
            raise LinkError(f"ssh {' '.join(words)} did not finish within {_LOCAL_TIMEOUT_S:g} s") from None
        return None if done.returncode else done.stdout.decode(errors="replace")

    def _wait_for_master(self, settings: ssh_options.SshSettings) -> str:
        """Return a master's control socket, after waiting once for a firewall's limit if necessary."""
        try:
            return self._find_master(settings)
        except ConnectionRejected:
            # Behind a proxy, the same error follows when the jump host has refused the key.
            if self._has_waited or not _MAY_WAIT.get() or ssh_options.has_proxy(settings):
                raise
            self._has_waited = True
            notice = f"{self._destination[-1]} has rejected the SSH connection. {_LIMIT}"
            notice += f"; trying again in {_LIMIT_WINDOW_S:g} s"
            print(f"{notice}\n{_SHARING}", file=sys.stderr, flush=True)
            if self._closed.wait(_LIMIT_WINDOW_S):
                raise
        self._next_login_at = 0.0
        return self._find_master(settings)

    def _find_master(self, settings: ssh_options.SshSettings) -> str:
        """Log in unless a master runs, and return its control socket."""
        options = ssh_options.list_options(settings)
        if self._may_share and "controlpath" in settings:
            if self._query("-O", "check") is not None:
                return settings["controlpath"]
            if not self.has_worked and ssh_options.wants_persistent_login(settings):
                self._log_in(options, "")
                return settings["controlpath"]
        self._may_share = False
        if (
            self._master is None
            or self._master.poll() is not None
            or not Path(self._control_path).is_socket()
        ):
            self._control_path = self._name_file()
            options += ["-o", "ControlMaster=yes", "-o", "ControlPersist=no", "-S", self._control_path]
            self._master = self._log_in(options, self._control_path)
        return self._control_path

    def _count_login(self) -> None:
        """Wait until one more login stays within the firewall's limit."""
        if len(self._logins) == _MAX_LOGINS:
            self._closed.wait(max(0, self._logins[0] + _LIMIT_WINDOW_S - time.monotonic()))
        self._logins.append(time.monotonic())

    def _wait_for_turn(self) -> None:
        remaining = self._next_login_at - time.monotonic()
        if remaining > 0:
            if self._failure is not None and (isinstance(self._failure, LinkRefused) or not self.has_worked):
                raise self._failure
            self._closed.wait(remaining)

    def _log_in(self, options: list[str], control_path: str) -> subprocess.Popen[bytes]:
        """Wait for the control socket of a private master or, without ``control_path``, start the user's.

        That one runs ``true``: with -N, an ssh that loses the race for the socket would stay forever.
        ssh has its own timeouts, and a person may take any time for a passphrase.
        """
        self._wait_for_turn()
        self._count_login()
        with open(self._name_file(), "ab") as log:
            # Prompts and banners need the terminal. A pipe must not be held by a master that persists.
            is_shown = os.isatty(2) or (bool(control_path) and not self.has_worked)
            greeting = _LOG_GREETING if "logverbose" in (self._settings or ()) else ()
            words = ["-E", log.name, *greeting, *options, *self._destination]
            command = ["ssh", "-N", *words] if control_path else ["ssh", *words, "true"]
            master = self._processes.start(command, subprocess.DEVNULL, None if is_shown else log)
        self._login_log = log.name
        while master.poll() is None and not Path(control_path).is_socket():
            time.sleep(_POLL_S)
        self.logged_in_at, self._login_log = time.monotonic(), ""
        self._processes.forget_ended()
        if master.returncode == _SSH_FAILED or (control_path and master.returncode is not None):
            failure = self._explain(_read_log(log.name))
            self._record(failure)
            raise failure
        self._failure, self._is_unused = None, True
        if not self.has_worked and (warnings := _read_log(log.name)):
            print(warnings, file=sys.stderr)
        return master

    def _record(self, failure: LinkError) -> None:
        self._failure, self._next_login_at = failure, time.monotonic() + FAILED_LOGIN_INTERVAL_S

    def _explain(self, errors: str) -> LinkError:
        if _REFUSAL.search(errors):
            advice = "" if "Host key" in errors else "\nCheck the user, and that the host accepts your key"
            return LinkRefused(f"ssh could not log in: {errors}{advice}")
        if self.has_worked:
            return LinkLost(
                errors.rpartition("\n")[2].rstrip(".") or "the host has closed it, or does not respond"
            )
        if _REJECTION.search(errors):
            advice = "Otherwise check the address, the port, and that sshd runs"
            return ConnectionRejected(f"the SSH connection was rejected. {_LIMIT}. {advice}: {errors}")
        if self._settings and _LOGIN_TIMEOUT.search(errors) and "banner exchange" not in errors:
            seconds = ssh_options.compute_login_timeout(self._settings)
            return LinkError(
                f"the host accepted the SSH connection, but the login was not completed within {seconds} s. "
                "It may be waiting for an approval, or the host may be overloaded: try it with ssh"
            )
        return LinkError(f"ssh failed. Check the address and the network{f': {errors}' if errors else ''}")

    def _start_monitor(self, options: list[str]) -> None:
        """Send heartbeats through the current master, and give it up when one times out."""
        master = self._master  # None for the user's

        def is_current() -> bool:
            return self._may_share if master is None else master is self._master and master.poll() is None

        def dial() -> LinkChannel:
            self._heartbeats = channel = self._start_session(options, "", _RESPONDER)
            return channel

        def give_up() -> None:
            self._may_share, self._master = False, None
            self._cut()
            if master is not None:
                self._processes.end(master)

        def monitor() -> None:
            timeout_s = link.SILENCE_S / 2  # for the heartbeat, and then for sshd itself
            while self._wait_for_silence(dial, is_current, timeout_s):
                if self._is_silent(options, timeout_s):
                    with self._logging_in:
                        if is_current():
                            give_up()
                    return

        threading.Thread(target=monitor, daemon=True).start()

    def _is_silent(self, options: list[str], timeout_s: float) -> bool:
        """Return whether sshd neither opens nor refuses a session. A heartbeat may wait for a busy agent."""
        deadline = time.monotonic() + timeout_s
        with contextlib.suppress(OSError), self._start_session(["-v", *options], "", _RESPONDER) as channel:
            while channel.process.poll() is None and _NEW_SESSION not in _read_log(channel.log):
                if self._closed.wait(_PROBE_POLL_S) or time.monotonic() > deadline:
                    return True
        return False

    def _release_heartbeats(self) -> bool:
        """End the heartbeats' session, and return whether there was one. Refusals of sshd then replace it."""
        channel, self._heartbeats = self._heartbeats, None
        if channel is None or not channel.has_responded or channel.process.poll() is not None:
            return False
        with contextlib.suppress(OSError, subprocess.TimeoutExpired):
            channel.shutdown(socket.SHUT_WR)
            channel.process.wait(_RELEASE_TIMEOUT_S)
        return True


def _read_log(path: str) -> str:
    with contextlib.suppress(OSError):
        lines = Path(path).read_bytes()[-4096:].decode(errors="replace").splitlines()
        return "\n".join(line for line in lines if not _GREETING.match(line)).strip()
    return ""
