"""A stand-in for a Python package index, from which test hosts fetch the agent's dependencies.

Run this module to download the wheels.
"""

from __future__ import annotations

import hashlib
import re
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Self

from devtools.hosts.packages import build_once
from devtools.hosts.shell import run

_ROOT = Path(__file__).resolve().parents[2]
_LOCKS = (_ROOT / "requirements.lock", _ROOT / "roles/swarm_agent/files/pip.lock")


def fetch_wheels() -> Path:
    """Return a directory with the lock files' wheels for the usual host, which runs Debian 12."""
    machine = run(["uname", "-m"]).stdout.strip()
    tags = [*(f"manylinux_2_{minor}" for minor in range(36, 16, -1)), "manylinux2014"]
    command = [sys.executable, "-m", "pip", "download", "--quiet", "--no-deps", "--only-binary=:all:"]
    command += ["--python-version=3.11", *(f"--platform={tag}_{machine}" for tag in tags)]
    command += [f"-r{lock}" for lock in _LOCKS]
    digest = hashlib.sha256(b"".join(map(Path.read_bytes, _LOCKS))).hexdigest()
    name = f"hosts/wheels-{machine}-{digest[:8]}"
    return build_once(name, lambda directory: run([*command, f"--dest={directory}"], timeout=600))


class IndexHandler(BaseHTTPRequestHandler):
    """Serves the simple repository API: ``/simple/PROJECT/`` links to ``/files/WHEEL``."""

    server: PackageIndex

    def do_GET(self) -> None:
        self.server.requests.append(self.path)
        body = self.server.contents.get(self.path)
        if body is None:
            self.send_error(404)
        else:
            self.send_body(body)

    def send_body(self, body: bytes) -> None:
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *args: object, **keywords: object) -> None:
        pass


class PackageIndex(ThreadingHTTPServer):
    """Serves a directory of wheels from this process during a ``with`` block.

    Container hosts reach it at their gateway's address. Set ``swarm_agent_index`` to ``url``.
    """

    request_queue_size = 128

    def __init__(self, address: str, wheels: Path, handler: type[IndexHandler] = IndexHandler) -> None:
        super().__init__((address, 0), handler)
        self.url = f"http://{address}:{self.server_address[1]}/simple"
        self.requests: list[str] = []
        self.contents: dict[str, bytes] = {}
        for wheel in sorted(wheels.glob("*.whl")):
            data = self.contents[f"/files/{wheel.name}"] = wheel.read_bytes()
            page = f"/simple/{re.sub(r'[_.]+', '-', wheel.name.partition('-')[0]).lower()}/"
            link = f'<a href="../../files/{wheel.name}#sha256={hashlib.sha256(data).hexdigest()}">wheel</a>\n'
            self.contents[page] = self.contents.get(page, b"") + link.encode()

    def __enter__(self) -> Self:
        threading.Thread(target=self.serve_forever, args=(0.02,), daemon=True).start()
        return self

    def __exit__(self, *error: object) -> None:
        self.shutdown()
        self.server_close()


if __name__ == "__main__":
    fetch_wheels()
