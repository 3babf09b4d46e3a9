"""Pebble, Let's Encrypt's ACME server for tests, with a DNS server that knows only the test's names.

with Pebble(folder, address) as pebble:
    pebble.set_addresses("shop.example.com", "10.0.0.1")
    ...  # POST pebble.settings to /swarm-agent/acme; clients trust pebble.fetch_root()

Its clients connect through ``pebble.front``, which records requests and can fail them.
"""

from __future__ import annotations

import contextlib
import http.client
import http.server
import json
import os
import socket
import ssl
import subprocess
import threading
import time

from tests.cluster.programs import require

TIMEOUT_S = 60


def find_free_port(address="127.0.0.1"):
    with socket.socket() as probe:
        probe.bind((address, 0))
        return probe.getsockname()[1]


class QuietServer(http.server.ThreadingHTTPServer):
    """Serves in a thread while it is entered. ``respond(handler)`` returns status, headers and body."""

    def __init__(self, address, respond, context=None):
        class Handler(http.server.BaseHTTPRequestHandler):
            def do_GET(self):
                status, headers, body = respond(self)
                self.send_response(status)
                for name, value in {**headers, "Content-Length": len(body)}.items():
                    self.send_header(name, value)
                self.end_headers()
                self.wfile.write(body)

            do_POST = do_PATCH = do_HEAD = do_GET  # noqa: N815

            def log_message(self, *_):
                pass

        super().__init__(address, Handler)
        if context is not None:
            self.socket = context.wrap_socket(self.socket, server_side=True)

    def __enter__(self):
        threading.Thread(target=self.serve_forever, args=(0.02,), daemon=True).start()
        return self

    def __exit__(self, *_):
        self.shutdown()
        self.server_close()

    def handle_error(self, *_):
        pass  # a client that was killed, or a response that a test drops


class Front:
    """``faults[word](forward)`` responds to requests whose path has the word; ``forward()`` asks Pebble."""

    def __init__(self, port, context):
        self._port, self._context = port, context
        self.requests = []  # path and body
        self.faults = {}
        self.released = threading.Event()

    def count(self, word):
        """New orders have "order-plz" in their path, and finalizations "finalize"."""
        return sum(word in path for path, _ in self.requests)

    def hold(self, word):
        """Let such requests take effect, but withhold their responses until ``release``."""
        self.released.clear()
        self.faults[word] = lambda forward: (forward(), self.released.wait(600))[0]

    def release(self):
        self.faults.clear()
        self.released.set()

    def respond(self, handler):
        body = handler.rfile.read(int(handler.headers.get("Content-Length", 0)))
        self.requests.append((handler.path, body))

        def forward():
            upstream = http.client.HTTPSConnection("127.0.0.1", self._port, timeout=20, context=self._context)
            with contextlib.closing(upstream):
                upstream.request(handler.command, handler.path, body, dict(handler.headers))
                response = upstream.getresponse()
                names = ("Content-Type", "Location", "Link", "Replay-Nonce", "Retry-After")
                headers = {name: response.getheader(name) for name in names if response.getheader(name)}
                return response.status, headers, response.read()

        fault = next((fault for word, fault in list(self.faults.items()) if word in handler.path), None)
        return forward() if fault is None else fault(forward)


class Pebble:
    """Validates names at ``http_port``. ``config`` adds to Pebble's, such as certificateValidityPeriod.

    ``resolver``: HOST:PORT of a DNS server that it asks instead of its own.
    """

    def __init__(
        self, folder, address="127.0.0.1", *, http_port=80, dns_port=0, bad_nonces=5, resolver="", **config
    ):
        self._folder, self._address, self._bad_nonces = folder, address, bad_nonces
        self._config = {"httpPort": http_port, "tlsPort": 1, **config}
        self._dns = f"{address}:{dns_port or find_free_port(address)}"
        self._resolver = resolver or self._dns
        self._stack = contextlib.ExitStack()

    def __enter__(self):
        with self._stack as stack:
            self._start()
            self._stack = stack.pop_all()
        return self

    def __exit__(self, *_):
        self.front.release()
        self._stack.close()

    def _start(self):
        programs, cert, key = (
            require("pebble") / "usr/bin",
            self._folder / "tls.crt",
            self._folder / "tls.key",
        )
        request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=pebble"
        names = f"subjectAltName=IP:{self._address},IP:127.0.0.1"
        command = [*request.split(), "-addext", names, "-out", cert, "-keyout", key]
        subprocess.run(command, check=True, capture_output=True)
        self.ca_cert, self._trusting = cert.read_text(), ssl.create_default_context(cafile=cert)
        port, self._management, self._dns_management = (find_free_port() for _ in range(3))
        config = {
            "listenAddress": f"127.0.0.1:{port}",
            "managementListenAddress": f"127.0.0.1:{self._management}",
            "certificate": str(cert),
            "privateKey": str(key),
            **self._config,
        }
        (self._folder / "pebble.json").write_text(json.dumps({"pebble": config}))
        off = [f"-{name}=" for name in ("http01", "https01", "tlsalpn01", "defaultIPv4", "defaultIPv6")]
        management = f"127.0.0.1:{self._dns_management}"
        self._run(programs / "pebble-challtestsrv", "-dns01", self._dns, "-management", management, *off)
        self._run(programs / "pebble", "-config", self._folder / "pebble.json", "-dnsserver", self._resolver)
        for listening in (port, self._management, self._dns_management):
            self._wait_for(listening)
        serving = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        serving.load_cert_chain(cert, key)
        self.front = Front(port, self._trusting)
        server = self._stack.enter_context(QuietServer((self._address, 0), self.front.respond, serving))
        self.directory = f"https://{self._address}:{server.server_port}/dir"

    def _run(self, *command):
        settings = {"VA_NOSLEEP": 1, "AUTHZREUSE": 0, "WFE_NONCEREJECT": self._bad_nonces}
        environment = {
            "PATH": os.defpath,
            **{f"PEBBLE_{name}": str(value) for name, value in settings.items()},
        }
        log = self._stack.enter_context((self._folder / "pebble.log").open("ab"))
        process = self._stack.enter_context(
            subprocess.Popen(command, env=environment, stdout=log, stderr=log)
        )
        self._stack.callback(process.kill)

    def _wait_for(self, port):
        deadline = time.monotonic() + TIMEOUT_S
        while True:
            with socket.socket() as probe:
                if probe.connect_ex(("127.0.0.1", port)) == 0:
                    return
            assert time.monotonic() < deadline, (self._folder / "pebble.log").read_text()
            time.sleep(0.05)

    @property
    def settings(self):
        return {"Directory": self.directory, "AgreeToTerms": True, "CACert": self.ca_cert}

    def set_addresses(self, host, *addresses):
        for path, body in (("/clear-a", {}), ("/add-a", {"addresses": addresses}))[: 1 + bool(addresses)]:
            connection = http.client.HTTPConnection("127.0.0.1", self._dns_management, timeout=TIMEOUT_S)
            with contextlib.closing(connection):
                connection.request("POST", path, json.dumps({"host": host, **body}))
                assert connection.getresponse().status == 200

    def fetch_root(self):
        """Return the root of the certificates that it issues, as PEM."""
        connection = http.client.HTTPSConnection(
            "127.0.0.1", self._management, timeout=TIMEOUT_S, context=self._trusting
        )
        with contextlib.closing(connection):
            connection.request("GET", "/roots/0")
            return connection.getresponse().read().decode()
