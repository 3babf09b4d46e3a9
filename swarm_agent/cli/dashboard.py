"""``swarmctl dashboard``: a door on this machine through which a browser reaches the pages of a manager, and nothing else of its API."""

from __future__ import annotations

import argparse
import base64
import contextlib
import hashlib
import hmac
import html
import http.client
import os
import re
import secrets
import sys
import tempfile
import threading
import time
import webbrowser
from collections.abc import Iterator
from http.cookies import CookieError, SimpleCookie
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any, Final
from urllib.parse import parse_qs

from swarm_agent.cli.client import ApiConnection, Failed, ManagerPath, add_command, explain_failure
from swarm_agent.cli.links.link import LinkRefused
from swarm_agent.cli.manager_choice import ManagerChoice
from swarm_agent.shared.client.repetition import OUTCOME_UNKNOWN, Repetition

PAGES: Final = "/swarm-agent/dashboard"
KNOWN: Final = re.compile(
    rf"{PAGES}/(?:|nodes|services|stacks|routes|volumes|network|managers|what-if|time|plan|events"
    r"|(?:services|tasks|logs|assets)/[^/?#]+|logs/[^/?#]+/lines)(?:\?[^#]*)?"
)
"""Pages that the agent answers itself: it would pass anything else on to the engine."""
DO: Final = f"{PAGES}/do"  # what forms are sent to
_FORM: Final = 4096  # bytes
_FAILS: Final = (OSError, http.client.HTTPException, Failed)  # how a manager does
_CLOSE: Final = ("Connection", "close")  # as nobody has read what was sent
STREAM: Final = "text/event-stream"
SILENCE_S: Final = 6.0  # managers send something every two seconds in a stream
LINK_S: Final = 60.0  # for how long the link can be opened, once
_PASSED_ON: Final = ("content-type", "content-length", "content-security-policy", "x-content-type-options", "referrer-policy", "cross-origin-opener-policy", "cross-origin-resource-policy", "cache-control", "location", "refresh")  # fmt: skip
RELOAD_S: Final = 3  # of a page for which no manager responds
_RELOADS: Final = "This page loads again every few seconds."
_TRY_AGAIN: Final = "Reload this page to try again."
_ASK_AGAIN: Final = "Reload this page to ask again. The action takes effect only once."
_STYLE: Final = (
    "body { max-width: 44rem; margin: 3rem auto; padding: 0 1rem; font: 1rem/1.45 system-ui, sans-serif; }"
    "h1 { font-size: 1.4rem; } p { overflow-wrap: anywhere; }"
)
_PAGE: Final = (
    '<!doctype html><html lang="en"><title>No connection - swarm-agent</title>'
    '<meta name="viewport" content="width=device-width, initial-scale=1">'
    '<meta name="color-scheme" content="light dark"><style>{style}</style>'
    "<main><h1>{headline}</h1><p>{cause}</p><p>{advice}</p></main></html>"
)
_STYLE_HASH: Final = base64.b64encode(hashlib.sha256(_STYLE.encode()).digest()).decode()
_POLICY: Final = f"default-src 'none'; style-src 'sha256-{_STYLE_HASH}'; frame-ancestors 'none'"


def dashboard(path: str, arguments: argparse.Namespace) -> None:
    """Serve the dashboard to a browser on this machine until interrupted."""
    managers = path.choice if isinstance(path, ManagerPath) else ManagerChoice(path)
    managers.add(arguments.fallback)
    if (found := managers.find()) != path:
        print(f"showing the swarm through {found}", file=sys.stderr)
    try:
        door = Door(managers, arguments.port, only_reads=arguments.read_only)
    except OSError as err:
        raise Failed(f"cannot listen on port {arguments.port} of 127.0.0.1: {err.strerror}") from err
    print(
        f"Open {door.link} in a browser on this machine, within {LINK_S:g} s. It works once. Control-C ends the dashboard.",
        flush=True,
    )
    try:
        with opened(door.link) if arguments.open else contextlib.nullcontext():
            door.serve_forever()
    except KeyboardInterrupt:
        print(file=sys.stderr)
    finally:
        door.server_close()


@contextlib.contextmanager
def opened(link: str) -> Iterator[None]:
    """Have the browser open the link from a file that only this user can read: others see the arguments of programs."""
    temporary = tempfile.TemporaryDirectory(prefix="swarmctl-dashboard-", dir=_choose_page_folder())
    expiry = threading.Timer(LINK_S, temporary.cleanup)  # a closed terminal would leave the folder behind
    expiry.daemon = True
    with temporary as folder:
        page = Path(folder, "swarm.html")
        page.write_text(
            f'<!doctype html><meta http-equiv="refresh" content="0; url={link}"><title>swarm</title>'
        )
        expiry.start()
        try:
            webbrowser.open(page.as_uri())
            yield
        finally:
            expiry.cancel()


def _choose_page_folder() -> Path | None:
    """Return the home directory if a browser is a snap, which can read neither /tmp nor hidden folders."""
    home = Path(os.environ.get("HOME", "/"))
    has_snap = any(os.access(home / "snap" / name, os.F_OK) for name in ("firefox", "chromium", "brave"))
    return home if has_snap and os.access(home, os.W_OK) else None


class Door(ThreadingHTTPServer):
    """Lets in the browser that has opened ``link``."""

    daemon_threads = True

    def __init__(self, managers: ManagerChoice, port: int = 0, *, only_reads: bool = False) -> None:
        super().__init__(("127.0.0.1", port), Visit)
        self.managers = managers
        self.only_reads = only_reads
        self.session = secrets.token_urlsafe(32)
        self._token = secrets.token_urlsafe(32)
        self._until = time.monotonic() + LINK_S
        # browsers send cookies to all ports of a host: under a name of its own, nobody else gets this one
        self.host = f"{secrets.token_hex(8)}.localhost:{self.server_port}"
        self.link = f"http://{self.host}/login/{self._token}"

    def server_close(self) -> None:
        super().server_close()
        self.managers.close()

    def handle_error(self, request: Any, client_address: Any) -> None:
        if not isinstance(sys.exc_info()[1], OSError):  # a browser that has gone is no error
            super().handle_error(request, client_address)

    def opens(self, token: str) -> bool:
        """Whether this is the link's token, for the first time and in time."""
        good = (
            bool(self._token)
            and hmac.compare_digest(token.encode(), self._token.encode())
            and time.monotonic() < self._until
        )
        if good:
            self._token = ""
        return good


class Visit(BaseHTTPRequestHandler):
    """One connection of the browser, with one to the manager."""

    protocol_version = "HTTP/1.1"
    server: Door
    _manager: ApiConnection | None = None
    _asked = ""  # the manager at its other end

    def do_POST(self) -> None:
        length = self.headers.get("Content-Length", "")
        own = self.headers.get("Origin", "") == f"http://{self.server.host}"
        if not self._is_addressed():
            return
        if not own or not self._is_known():
            self._say(403, "Only the dashboard's own pages may do this.", _CLOSE)
        elif self.server.only_reads:
            self._say(403, "Actions are disabled: the dashboard was started with --read-only.", _CLOSE)
        elif self.path != DO or not length.isdigit() or int(length) > _FORM:
            self._say(400, "Invalid form submission.", _CLOSE)
        else:
            self._pass_on(self.rfile.read(int(length)))

    def do_GET(self) -> None:
        if not self._is_addressed():
            return
        if self.path.startswith("/login/"):
            if not self.server.opens(self.path.removeprefix("/login/")):
                self._say(403, "This link has expired or was already used. Run swarmctl dashboard again.")
                return
            # a strict one would not come with the first page after a link from elsewhere; forms need the right origin, too
            cookie = f"session={self.server.session}; HttpOnly; SameSite=Lax; Path=/"
            self._say(303, "", ("Location", f"{PAGES}/"), ("Set-Cookie", cookie))
        elif not self._is_known():
            self._say(403, "Open the link that swarmctl dashboard has printed.")
        elif not KNOWN.fullmatch(self.path):
            self._say(303, "", ("Location", f"{PAGES}/"))
        else:
            self._pass_on()

    def _is_addressed(self) -> bool:
        """A stranger's page may have made its own name lead here: then this has answered."""
        good = self.headers.get("Host", "") == self.server.host
        if not good:
            self._say(421, "This is not the dashboard's address.", _CLOSE)
        return good

    def _is_known(self) -> bool:
        try:
            shown = SimpleCookie(self.headers.get("Cookie", "")).get("session")
        except CookieError:
            return False
        return shown is not None and hmac.compare_digest(shown.value.encode(), self.server.session.encode())

    def _pass_on(self, form: bytes | None = None) -> None:
        has_key = form is not None and "key" in parse_qs(form.decode(errors="replace"))
        attempts = Repetition(may_repeat=has_key)
        try:
            path, answer = self._fetch() if form is None else self._submit(form, attempts, has_key=has_key)
        except _FAILS as err:
            self._hang_up()
            doubt = _ASK_AGAIN if has_key else OUTCOME_UNKNOWN
            self._show_failure(err, doubt if attempts.is_in_doubt else "")
            return
        self.send_response(answer.status)
        for name in _PASSED_ON:
            if value := answer.getheader(name):
                self.send_header(name, value)
        self.close_connection = answer.getheader("Content-Length") is None
        if self.close_connection:
            self.send_header("Connection", "close")
        self.end_headers()
        if answer.getheader("Content-Type") == STREAM:
            with contextlib.closing(answer):
                self._follow(answer, path)
            return
        try:
            while piece := answer.read1(1 << 16):
                self.wfile.write(piece)
            answer.close()  # or the connection takes no other request
        except _FAILS:  # either side has gone
            self.close_connection = True

    def _follow(self, answer: http.client.HTTPResponse, path: str) -> None:
        """Pass on a stream, which ends only if the manager fails, or the browser goes."""
        while True:
            try:
                piece = answer.read1(1 << 16)
            except _FAILS:
                piece = b""
            if not piece:  # the browser hears at once that the stream is lost, and asks again while another manager is looked for
                threading.Thread(target=self.server.managers.replace, args=(path,), daemon=True).start()
                return
            try:
                self.wfile.write(piece)
            except OSError:
                return

    def _fetch(self) -> tuple[str, http.client.HTTPResponse]:
        """Return the manager that was asked for a page, and its response. Ask another if the first fails."""
        managers = self.server.managers
        path = managers.current()
        try:
            answer = self._get(path)
        except _FAILS:
            if not managers.replace(path):
                raise
        else:
            if answer.status != 503 or not managers.replace(path):
                return path, answer
        self._hang_up()
        path = managers.current()
        return path, self._get(path)

    def _submit(
        self, form: bytes, attempts: Repetition, *, has_key: bool
    ) -> tuple[str, http.client.HTTPResponse]:
        """Send a form, and repeat one with a key until its outcome is known, at whichever manager works."""
        managers = self.server.managers
        while True:
            path, is_sent = managers.current(), False
            try:
                manager = self._connect(is_repeatable=has_key)  # an old connection would leave doubt
                is_sent = True
                answer = self._exchange(manager, form)
            except _FAILS as err:
                if self._may_resend(path, attempts, is_lost=is_sent, is_final=isinstance(err, LinkRefused)):
                    continue
                raise
            cause = answer.getheader("Swarm-Cause")
            is_unserved = has_key and (answer.status == 503 or cause == "no_leader")
            if is_unserved and self._may_resend(path, attempts, is_lost=cause == "outcome_unknown"):
                continue
            if manager.sock is not None:  # the action has its result
                with contextlib.suppress(OSError):
                    managers.track(manager.sock, self._asked, is_repeatable=True)
            return path, answer

    def _may_resend(self, path: str, attempts: Repetition, *, is_lost: bool, is_final: bool = False) -> bool:
        """Take an attempt that failed at ``path``. ``is_final``: that manager would only fail again."""
        attempts.is_in_doubt |= is_lost
        is_replaced = self.server.managers.replace(path)
        if not attempts.is_in_doubt:
            return is_replaced
        return (is_replaced or not is_final) and attempts.wait_after_loss(may_have_arrived=is_lost)

    def _get(self, path: str) -> http.client.HTTPResponse:
        if self._manager is not None and self._asked == path:
            with contextlib.suppress(*_FAILS):  # the agent has restarted since
                return self._exchange(self._manager, None)
        return self._exchange(self._connect(is_repeatable=True), None)

    def _connect(self, *, is_repeatable: bool) -> ApiConnection:
        self._hang_up()
        self._manager = manager = ApiConnection(ManagerPath(self.server.managers))
        manager.is_repeatable, manager.auto_open = is_repeatable, 0
        manager.connect()
        self._asked = manager.manager
        return manager

    def _exchange(self, manager: ApiConnection, form: bytes | None) -> http.client.HTTPResponse:
        headers = {"Swarm-Read-Only": "1"} if self.server.only_reads else {}
        if "text/html" in self.headers.get("Accept", ""):
            headers["Accept"] = "text/html"
        manager.request("GET" if form is None else "POST", self.path, form, headers)
        sock = manager.sock
        answer = manager.getresponse()
        if answer.getheader("Content-Type") == STREAM:
            sock.settimeout(SILENCE_S)
        if answer.getheader("Swarm-Stale"):
            self.server.managers.look_for_leader()
        return answer

    def _hang_up(self) -> None:
        if self._manager is not None:
            self._manager.close()
            self._manager = None

    def _show_failure(self, err: OSError | http.client.HTTPException | Failed, doubt: str) -> None:
        """``doubt``: what to do about a form that may have arrived."""
        why = err if isinstance(err, Failed) else explain_failure(self.server.managers.current(), err)
        if doubt:
            self._show(502, "The outcome is unknown", str(why), doubt)
        elif isinstance(err, LinkRefused):  # repeated logins would get this machine banned
            self._show(403, "The manager refuses the connection", str(why), _TRY_AGAIN)
        elif self.command == "GET":
            self._show(502, "No manager responds", str(why), _RELOADS, ("Refresh", str(RELOAD_S)))
        else:
            self._show(502, "No manager responds", str(why), _TRY_AGAIN)

    def _show(self, status: int, headline: str, cause: str, advice: str, *headers: tuple[str, str]) -> None:
        """Send the browser an error page that is built locally, because no manager may be reachable."""
        page = _PAGE.format(style=_STYLE, headline=headline, cause=html.escape(cause), advice=advice)
        self._say(status, page, ("Content-Security-Policy", _POLICY), *headers, kind="text/html")

    def _say(self, status: int, text: str, *headers: tuple[str, str], kind: str = "text/plain") -> None:
        body = f"{text}\n".encode()
        self.send_response(status)
        for name, value in (
            ("Content-Type", f"{kind}; charset=utf-8"),
            ("Content-Length", str(len(body))),
            ("Referrer-Policy", "no-referrer"),
            *headers,
        ):
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)

    def finish(self) -> None:
        super().finish()
        self._hang_up()

    def log_message(self, format: str, *args: Any) -> None:  # noqa: A002 - its name there
        """Nothing: the link's token would stand there."""


def register(commands: Any) -> None:
    command = add_command(commands, "dashboard", "show the swarm in a browser on this machine", dashboard)
    command.add_argument(
        "--port", type=int, default=0, metavar="PORT", help="the port on 127.0.0.1 (default: any free one)"
    )
    command.add_argument(
        "--read-only", action="store_true", help="disable actions; their plans are still shown"
    )
    command.add_argument(
        "--fallback", action="append", default=[], metavar="URL",
        help="a manager to fail over to: ssh://[USER@]HOST[:PORT], or a socket's path; may be repeated",
    )  # fmt: skip
    command.add_argument("--open", action="store_true", help="open a browser")
