"""A registry on the loopback interface that only accepts the pushes of the user's engine.

It reports every blob as present unless that blob is wanted, so the engine reads nothing else. It serves no
data. Other local programs can write to it, so the caller must verify what it has received.
"""

from __future__ import annotations

import contextlib
import io
import secrets
import socket
import socketserver
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler
from urllib.parse import parse_qs, urlsplit

from swarm_agent.images.builds.archive import MAX_DOCUMENT_BYTES
from swarm_agent.images.builds.blobs import FileRange, Scratch
from swarm_agent.images.builds.errors import ImageError
from swarm_agent.images.builds.manifests import compute_digest

_TLS_HELLO = b"\x16"
_MAX_LINE_BYTES = 256


class PushReceiver(socketserver.ThreadingTCPServer):
    """``blobs``: by digest. ``name``: the tag under which the engine pushes to it."""

    daemon_threads = True
    request_queue_size = 64

    def __init__(self, scratch: Scratch) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.scratch = scratch
        self.repository = f"swarmctl-{secrets.token_hex(8)}"
        self.name = f"127.0.0.1:{self.server_address[1]}/{self.repository}:build"
        self.is_reached = False
        self.wanted: set[str] = set()
        self.blobs: dict[str, FileRange] = {}
        self.uploads: dict[str, FileRange] = {}
        self.manifests: list[bytes] = []


@contextlib.contextmanager
def receive_pushes(scratch: Scratch) -> Iterator[PushReceiver]:
    """The blobs stay in ``scratch`` after the block. Raises OSError."""
    with PushReceiver(scratch) as receiver:
        threading.Thread(target=receiver.serve_forever, args=(0.02,), daemon=True).start()
        try:
            yield receiver
        finally:
            receiver.shutdown()


class _Body(io.RawIOBase):
    """A request's body, chunked or not. Raises ValueError if it is malformed or ends early."""

    def __init__(self, request: BaseHTTPRequestHandler) -> None:
        self._stream = request.rfile
        self._has_chunks = request.headers["Transfer-Encoding"] == "chunked"
        self._remaining = int(request.headers["Content-Length"] or 0)

    def read(self, count: int = -1) -> bytes:
        if self._has_chunks and not self._remaining:
            self._remaining = int(self._stream.readline(_MAX_LINE_BYTES), 16)
        size = min(count, self._remaining)
        data = self._stream.read(max(0, size))
        if len(data) != size:
            raise ValueError("the body is incomplete")
        self._remaining -= size
        if self._has_chunks and not self._remaining:
            self._stream.readline(_MAX_LINE_BYTES)
            self._has_chunks = bool(data)
        return data


class _Handler(BaseHTTPRequestHandler):
    server: PushReceiver
    protocol_version = "HTTP/1.1"
    timeout = 60

    def handle(self) -> None:
        with contextlib.suppress(OSError):  # the push fails, which the caller notices
            if self.connection.recv(1, socket.MSG_PEEK) == _TLS_HELLO:
                self.connection.recv(1 << 16)
                self.wfile.write(b"HTTP/1.1 400 Bad Request\r\n\r\n")  # engines then try plain HTTP
            else:
                super().handle()

    def _respond(self) -> None:
        try:
            status, headers = self._route()
        except (ImageError, ValueError, LookupError):
            status, headers = 400, {"Connection": "close"}
        self.send_response(status)
        common = {"Content-Length": "0", "Docker-Distribution-Api-Version": "registry/2.0"}
        for name, value in (common | headers).items():
            self.send_header(name, value)
        self.end_headers()

    do_GET = do_HEAD = do_POST = do_PATCH = do_PUT = _respond  # noqa: N815

    def _route(self) -> tuple[int, dict[str, str]]:
        receiver, url = self.server, urlsplit(self.path)
        root = f"/v2/{receiver.repository}/"
        if not url.path.startswith(root):
            return 200 if url.path == "/v2/" else 404, {}
        receiver.is_reached = True
        match self.command, url.path.removeprefix(root).split("/"):
            case "HEAD", ["blobs", digest] if digest in receiver.blobs or digest not in receiver.wanted:
                size = receiver.blobs[digest].size if digest in receiver.blobs else 1
                return 200, {"Content-Length": str(size), "Docker-Content-Digest": digest}
            case "POST", ["blobs", "uploads", ""]:
                upload = secrets.token_hex(8)
                return 202, {"Location": url.path + upload, "Docker-Upload-UUID": upload}
            case "PATCH", ["blobs", "uploads", upload] if upload not in receiver.uploads:
                blob = receiver.uploads[upload] = receiver.scratch.copy(_Body(self), "a layer")
                return 202, {
                    "Location": url.path,
                    "Docker-Upload-UUID": upload,
                    "Range": f"0-{blob.size - 1}",
                }
            case "PUT", ["blobs", "uploads", upload]:
                digest = parse_qs(url.query)["digest"][0]
                blob = receiver.uploads.get(upload) or receiver.scratch.copy(_Body(self), "a layer")
                receiver.blobs[digest] = blob
                return 201, {"Docker-Content-Digest": digest}
            case "PUT", ["manifests", _]:
                manifest = receiver.scratch.copy(_Body(self), "a manifest").read(0, MAX_DOCUMENT_BYTES)
                receiver.manifests.append(manifest)
                return 201, {"Docker-Content-Digest": compute_digest(manifest)}
        return 404, {}

    def log_message(self, *_: object) -> None:
        pass
