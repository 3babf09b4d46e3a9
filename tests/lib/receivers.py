"""Real servers that receive notifications: SMTP, and HTTP for webhooks, chat APIs and heartbeats.

with WebhookReceiver(host) as hook, MailReceiver(host) as mail:
    ...  # give hook.url and mail.url to swarmctl notify add
    message = hook.wait_for("NODE_DOWN", "worker-1")
"""

from __future__ import annotations

import email
import email.policy
import http.server
import json
import socketserver
import ssl
import threading
import time
from dataclasses import dataclass, field
from typing import Any


@dataclass(frozen=True)
class Received:
    """``raw``: the decoded JSON of a request, or the parsed mail. ``at``: of ``time.monotonic``."""

    title: str
    body: str
    raw: Any = field(repr=False)
    path: str = ""
    headers: Any = field(default=None, repr=False)
    at: float = field(default_factory=time.monotonic)

    @property
    def text(self) -> str:
        return f"{self.title}\n{self.body}"

    @property
    def is_resolution(self) -> bool:
        return self.title.startswith(("Resolved", "Closed"))


class _Server(socketserver.ThreadingTCPServer):
    daemon_threads = allow_reuse_address = True


class _Receiver:
    """Set ``status`` to reject messages with it, and ``hangs`` to leave requests without a response."""

    def __init__(self, handler, host, port):
        self.messages: list[Received] = []
        self.status = 0
        self.hangs = False
        self.attempts = 0
        self.closed = threading.Event()
        self._arrived = threading.Condition()
        self._server = _Server((host, port), handler)
        self._server.receiver = self
        self.address = f"{host}:{self._server.server_address[1]}"
        self._thread = threading.Thread(target=self._server.serve_forever, args=(0.02,), daemon=True)

    def __enter__(self):
        self._thread.start()
        return self

    def __exit__(self, *_):
        self.closed.set()
        self._server.shutdown()
        self._server.server_close()
        self._thread.join()

    def admit(self) -> bool:
        self.attempts += 1
        return not (self.hangs and self.closed.wait())

    def add(self, message: Received) -> None:
        with self._arrived:
            self.messages.append(message)
            self._arrived.notify_all()

    def wait_for(
        self, *words: str, resolved: bool = False, after: int = 0, timeout_s: float = 120
    ) -> Received:
        """Return the first report, or resolution, that has all words. ``after``: how many to skip."""

        def find():
            candidates = (one for one in self.messages[after:] if one.is_resolution == resolved)
            return next((one for one in candidates if all(word in one.text for word in words)), None)

        with self._arrived:
            found = self._arrived.wait_for(find, timeout_s)
        assert found, f"no message with {words} within {timeout_s:g} s, only {self.messages[after:]}"
        return found


class _HttpHandler(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        receiver = self.server.receiver
        data = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        if not receiver.admit():
            return
        if receiver.status:  # like many real servers, it quotes the path
            self._respond(receiver.status, f"cannot serve {self.path}".encode())
            return
        if self.command == "GET":
            receiver.heartbeats.append(time.monotonic())
        else:
            raw = json.loads(data)
            receiver.add(Received(raw.get("title", ""), raw.get("message", ""), raw, self.path, self.headers))
        self._respond(200, receiver.response)

    do_GET = do_POST  # noqa: N815

    def _respond(self, status, body):
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


class WebhookReceiver(_Receiver):
    """Takes a POST as a message in JSON, and a GET as a heartbeat."""

    def __init__(
        self,
        host: str = "127.0.0.1",
        port: int = 0,
        token: str = "hook-token",
        tls: ssl.SSLContext | None = None,
    ) -> None:
        super().__init__(_HttpHandler, host, port)
        if tls is not None:
            self._server.socket = tls.wrap_socket(self._server.socket, server_side=True)
        suffix = "" if tls is None else "s"
        self.heartbeats: list[float] = []
        self.response = b"ok"
        self.url = f"json{suffix}://{self.address}/{token}"
        self.heartbeat_url = f"http{suffix}://{self.address}/{token}"


class _SmtpHandler(socketserver.StreamRequestHandler):
    def handle(self):
        receiver = self.server.receiver
        if not receiver.admit():
            return
        self._reply("220 ready")
        for line in self.rfile:
            verb = line[:4].upper()
            if verb == b"EHLO":
                self._reply("250-hello\r\n250 AUTH PLAIN")
            elif verb == b"QUIT":
                self._reply("221 bye")
                return
            elif receiver.status:
                self._reply(f"{receiver.status} rejected: {line.decode().strip()}")
            elif verb == b"DATA":
                self._reply("354 go on")
                receiver.add(self._read_mail())
                self._reply("250 queued")
            else:
                self._reply("235 welcome" if verb == b"AUTH" else "250 ok")

    def _read_mail(self):
        lines = []
        while (line := self.rfile.readline()) not in (b".\r\n", b""):
            lines.append(line.removeprefix(b"."))
        mail = email.message_from_bytes(b"".join(lines), policy=email.policy.default)
        return Received(str(mail["Subject"]), mail.get_body(("plain", "html")).get_content(), mail)

    def _reply(self, text):
        self.wfile.write(f"{text}\r\n".encode())


class MailReceiver(_Receiver):
    """Accepts any login, without TLS."""

    def __init__(self, host: str = "127.0.0.1", port: int = 0, password: str = "mail-password") -> None:
        super().__init__(_SmtpHandler, host, port)
        self.url = f"mailto://swarm:{password}@{self.address}?from=swarm@example.com&to=ops@example.com"
