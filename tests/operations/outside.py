"""The servers outside the swarm: an ACME CA with DNS, a bucket and a webhook.

Their addresses and certificates stay the same when a run continues.
"""

import contextlib
import json
import re
import ssl
import time
from dataclasses import dataclass

from devtools.hosts.hosts import ROOT
from devtools.hosts.shell import run
from tests.getting_started.world import serve_bucket
from tests.lib.pebble import Pebble, QuietServer, find_free_port
from tests.operations.verdicts import parse_message

_CODES = (ROOT / "docs/reference/codes.md").read_text()
CRITICAL_CODES = frozenset(re.findall(r"^\| `(\w+)` \| critical", _CODES, re.MULTILINE))


@dataclass(frozen=True)
class Outside:
    pebble: Pebble
    acme_directory: str
    acme_ca_cert: str
    repository: str
    webhook: str


def choose_ports():
    ports = set()
    while len(ports) < 3:
        ports.add(find_free_port())
    return dict(zip(("acme", "bucket", "webhook"), ports, strict=True))


def _create_tls_context(folder, address):
    cert, key = folder / "acme.crt", folder / "acme.key"
    if not cert.exists():
        request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=acme"
        run([*request.split(), "-addext", f"subjectAltName=IP:{address}", "-out", cert, "-keyout", key])
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(cert, key)
    return context


@contextlib.contextmanager
def serve_outside(folder, address, ports, reports, log):
    """Append the webhook's problems to ``reports``, and Pebble's root to the laptop's ``root.pem``."""

    def receive(request):
        message = json.loads(request.rfile.read(int(request.headers["Content-Length"])))
        log(f"notification: {message['title']}", message["message"])
        reports.extend(parse_message(time.time(), message["type"], message["message"], CRITICAL_CODES))
        return 200, {}, b"{}"

    with contextlib.ExitStack() as stack:
        pebble = stack.enter_context(Pebble(folder, address, dns_port=53))
        with (folder / "home/root.pem").open("a") as roots:  # each start has a new one
            roots.write(pebble.fetch_root())
        context = _create_tls_context(folder, address)
        stack.enter_context(QuietServer((address, ports["acme"]), pebble.front.respond, context))
        stack.enter_context(QuietServer((address, ports["webhook"]), receive))
        bucket = stack.enter_context(serve_bucket(folder / "s3", address, ports["bucket"]))
        yield Outside(
            pebble,
            f"https://{address}:{ports['acme']}/dir",
            (folder / "acme.crt").read_text(),
            f"s3:{bucket}/backups",
            f"json://{address}:{ports['webhook']}/hook",
        )
