"""A task that ends connections as a killed worker does, in each protocol of a route."""

import contextlib
import socket
import socketserver
import ssl
import struct
import threading
import time

from tests.cluster.https.loopback import HOST, issue_once, route, serve
from tests.cluster.network.lab import until

PROTOCOLS = {"http": "http", "https": "https", "h2c": "h2c", "h2": "https"}
"""The route's protocol for each kind of task. Over TLS, a task chooses between HTTP/1.1 and HTTP/2."""
_DATA, _HEADERS, _SETTINGS = 0, 1, 4  # types of frames
_END_STREAM, _END_HEADERS = 1, 4
_STATUS_200, _STATUS_103 = b"\x88", b"\x08\x03103"


class DyingTask(socketserver.ThreadingTCPServer):
    """Records each path. It responds with 200 and keeps the connection, except below these paths:

    /close   closes the connection after the whole request
    /reset   resets it then
    /early   closes it before the body
    /hang    waits until the proxy closes it
    /once    closes it only at the first request for this path
    /cut     closes it in the middle of a response

    A path that contains "hints" gets status 103 first.
    """

    daemon_threads, request_queue_size = True, 128

    def __init__(self, kind, pem_file):
        super().__init__(("127.0.0.1", 0), None)
        self.name, self.server_port, self.paths = "dying", self.server_address[1], []
        self._serve = self._serve_http2 if kind.startswith("h2") else self._serve_http1
        self._context = None
        if PROTOCOLS[kind] == "https":
            self._context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            self._context.load_cert_chain(pem_file)
            self._context.set_alpn_protocols(["h2" if kind == "h2" else "http/1.1"])
        threading.Thread(target=self.serve_forever, args=(0.02,), daemon=True).start()

    def server_close(self):
        self.shutdown()
        super().server_close()

    def finish_request(self, connection, _):
        with contextlib.suppress(OSError):
            if self._context is not None:
                connection = self._context.wrap_socket(connection, server_side=True)
            with connection, connection.makefile("rb") as reader:
                path = self._serve(connection, reader)
                if path.startswith("/reset"):
                    connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
                elif path.startswith("/hang"):
                    reader.read()

    def _responds(self, path):
        return path.startswith("/ok") or (path.startswith("/once") and self.paths.count(path) > 1)

    def _serve_http1(self, connection, reader):
        """Return the path of the request that gets no response."""
        while line := reader.readline():
            self.paths.append(path := line.split()[1].decode())
            headers = dict(one.lower().split(b":", 1) for one in iter(reader.readline, b"\r\n"))
            if not path.startswith("/early"):
                reader.read(int(headers.get(b"content-length", 0)))
            if "hints" in path:
                connection.sendall(b"HTTP/1.1 103 Early Hints\r\nLink: </a.css>\r\n\r\n")
                time.sleep(0.05)
            if path.startswith("/cut"):
                connection.sendall(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n4\r\nhalf\r\n")
                time.sleep(0.3)
            if not self._responds(path):
                return path
            connection.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")
        return ""

    def _serve_http2(self, connection, reader):
        def send(kind, flags, stream, data):
            connection.sendall(len(data).to_bytes(3) + bytes((kind, flags)) + stream.to_bytes(4) + data)

        reader.read(len(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"))
        send(_SETTINGS, 0, 0, b"")
        path = ""
        while head := reader.read(9):
            kind, flags, stream = struct.unpack("!3xBBI", head)
            data = reader.read(int.from_bytes(head[:3]))
            if kind == _HEADERS:  # HAProxy sends the path as plain text, after its length
                start = data.index(b"/")
                self.paths.append(path := data[start : start + data[start - 1]].decode())
            has_ended = kind in (_DATA, _HEADERS) and flags & _END_STREAM
            if has_ended and "hints" in path:
                send(_HEADERS, _END_HEADERS, stream, _STATUS_103)
                time.sleep(0.05)
            if has_ended and path.startswith("/cut"):
                send(_HEADERS, _END_HEADERS, stream, _STATUS_200)
                send(_DATA, 0, stream, b"half")
                time.sleep(0.3)
            if path.startswith("/early") or (has_ended and not self._responds(path)):
                return path
            if has_ended:
                send(_HEADERS, _END_STREAM | _END_HEADERS, stream, _STATUS_200)
        return ""


@contextlib.contextmanager
def serve_dying_task(host, folder, kind):
    (folder / "pem").write_bytes(issue_once(HOST).pem)
    with DyingTask(kind, folder / "pem") as task:
        serve(host, route(task, protocol=PROTOCOLS[kind]))
        until(lambda: host.agent.meter.totals, "the first reading")
        yield task
