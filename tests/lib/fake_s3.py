"""The part of S3 that restic uses, in memory and on loopback. It can refuse, stall and fail requests."""

import contextlib
import hashlib
import re
import socket
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qs, unquote, urlsplit

CREDENTIALS = {
    "AWS_ACCESS_KEY_ID": "test-access-id",
    "AWS_SECRET_ACCESS_KEY": "test-access-secret",
    "AWS_DEFAULT_REGION": "us-east-1",
}
STALL = "stall"
_STATUS = {"AccessDenied": 403, "NoSuchKey": 404, "NoSuchBucket": 404, "InternalError": 500, "SlowDown": 503}


class FakeS3(ThreadingHTTPServer):
    """``fault(method, key)`` returns an S3 error code, STALL, or None to serve the request."""

    def __init__(self):
        super().__init__(("127.0.0.1", 0), _Handler)
        # The kernel may otherwise buffer a whole upload, and the client would not notice ``rate``.
        self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 256 * 1024)
        self.location = f"s3:http://127.0.0.1:{self.server_port}/bucket"
        self.objects = {}
        self.fault = lambda method, key: None
        self.rate = float("inf")  # of uploads, in bytes per second
        self.closing = threading.Event()

    def handle_error(self, request, client_address):
        """Tests kill their clients."""


@contextlib.contextmanager
def serve_s3():
    with FakeS3() as server:
        threading.Thread(target=server.serve_forever, args=(0.05,)).start()
        try:
            yield server
        finally:
            server.closing.set()
            server.shutdown()


class _Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def log_message(self, *_):
        pass

    def _serve(self):
        url, objects = urlsplit(self.path), self.server.objects
        key = unquote(url.path).removeprefix("/bucket").lstrip("/")
        fault = self.server.fault(self.command, key)
        if fault == STALL:
            self.server.closing.wait()
            return
        body = self._read_body()
        if fault or (key and self.command in ("GET", "HEAD") and key not in objects):
            code = fault or "NoSuchKey"
            self._respond(_STATUS[code], f"<Error><Code>{code}</Code></Error>".encode())
        elif not key:
            self._respond(200, self._list(parse_qs(url.query).get("prefix", [""])[0]))
        elif self.command == "PUT":
            objects[key] = body
            self._respond(200)
        elif self.command == "DELETE":
            objects.pop(key, None)
            self._respond(204)
        elif part := re.fullmatch(r"bytes=(\d+)-(\d*)", self.headers.get("Range", "")):
            self._respond(206, objects[key][int(part[1]) : int(part[2]) + 1 if part[2] else None])
        else:
            self._respond(200, objects[key])

    do_GET = do_HEAD = do_PUT = do_DELETE = _serve  # noqa: N815

    def _read_body(self):
        body, length = b"", int(self.headers.get("Content-Length", 0))
        while chunk := self.rfile.read(min(100_000, length - len(body))):
            body += chunk
            self.server.closing.wait(len(chunk) / self.server.rate)
        if not self.headers.get("X-Amz-Content-Sha256", "").startswith("STREAMING"):
            return body
        chunks, start = [], 0
        while size := int(body[start : body.index(b";", start)], 16):
            start = body.index(b"\r\n", start) + 2
            chunks.append(body[start : start + size])
            start += size + 2
        return b"".join(chunks)

    def _list(self, prefix):
        rows = (
            f"<Contents><Key>{key}</Key><Size>{len(data)}</Size></Contents>"
            for key, data in sorted(self.server.objects.items())
            if key.startswith(prefix)
        )
        return f"<ListBucketResult>{''.join(rows)}</ListBucketResult>".encode()

    def _respond(self, status, body=b""):
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.send_header("ETag", f'"{hashlib.sha1(body).hexdigest()}"')
        self.send_header("Last-Modified", self.date_time_string())
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(body)
