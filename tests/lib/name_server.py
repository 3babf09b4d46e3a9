"""Knot as the authoritative server of a zone and a subzone, and a mock of PowerDNS's API in front of it.

RFC 2136 needs port 53, so use them in a network namespace. Knot has no recursion or forwarding.
"""

import base64
import contextlib
import json
import subprocess
import threading
import time

import dns.message
import dns.query
import dns.tsigkeyring
import dns.update

from tests.cluster.programs import build_command

KEY = base64.b64encode(b"hush" * 8).decode()
TOKEN = "hush-token"
_CONFIGURATION = """
server:
  listen: {address}@53
  rundir: {folder}
database:
  storage: {folder}
key:
  - id: acme
    algorithm: hmac-sha256
    secret: {key}
acl:
  - id: update
    key: acme
    action: update
template:
  - id: default
    file: {folder}/zone
    zonefile-sync: -1
    acl: update
zone:
  - domain: {zone}
  - domain: _acme-challenge.delegated.{zone}
"""


class NameServer:
    def __init__(self, zone="example.com", address="127.0.0.1"):
        self.zone, self.address = zone, address

    @contextlib.contextmanager
    def run(self, folder):
        folder = folder / self.address
        folder.mkdir()
        name = f"ns.{self.zone}."
        records = f"@ 60 SOA {name} hostmaster 1 60 60 60 60\n@ 60 NS {name}\nns 60 A {self.address}\n"
        (folder / "zone").write_text(records)
        (folder / "knot.conf").write_text(_CONFIGURATION.format(folder=folder, key=KEY, **vars(self)))
        command = [*build_command("knot", "usr/sbin/knotd"), "--config", folder / "knot.conf"]
        with subprocess.Popen(command, stdout=subprocess.DEVNULL) as process:
            try:
                while not self._is_serving():
                    assert process.poll() is None
                    time.sleep(0.05)
                yield self
            finally:
                process.kill()

    def _ask(self, name, kind):
        return dns.query.tcp(dns.message.make_query(name, kind), self.address, 10).answer

    def _is_serving(self):
        with contextlib.suppress(OSError):
            return self._ask(self.zone, "SOA")

    def list_texts(self, name):
        return sorted(one.to_text() for rrset in self._ask(name, "TXT") for one in rrset)

    def replace(self, name, kind, *values):
        keyring = dns.tsigkeyring.from_text({"acme": ("hmac-sha256", KEY)})
        update = dns.update.UpdateMessage(self.zone, keyring=keyring)
        update.delete(f"{name}.", kind)
        for value in values:
            update.add(f"{name}.", 60, kind, value)
        assert dns.query.tcp(update, self.address, 10).rcode() == 0


class PowerDnsApi:
    """Serves the TXT records of one name. ``faults``: for the next changes, each as ``fault(apply)``."""

    def __init__(self, server, name):
        self._server, self._name = server, name
        self.faults, self.changes = [], 0

    def respond(self, handler):
        body = json.loads(handler.rfile.read(int(handler.headers["Content-Length"])))
        assert handler.path == f"/api/v1/servers/localhost/zones/{self._server.zone}."
        if (token := handler.headers["X-API-Key"]) != TOKEN:
            return 401, {}, f"unknown key {token}".encode()
        if handler.command == "GET":
            records = [{"content": text, "disabled": False} for text in self._server.list_texts(self._name)]
            rrset = {"name": f"{self._name}.", "type": "TXT", "ttl": 60, "records": records}
            return 200, {}, json.dumps({"kind": "Native", "rrsets": [rrset] if records else []}).encode()

        def apply():
            (rrset,) = body["rrsets"]
            self._server.replace(rrset["name"][:-1], "TXT", *(one["content"] for one in rrset["records"]))
            self.changes += 1
            return 204, {}, b""

        return self.faults.pop(0)(apply) if self.faults else apply()


def fail_after_effect(apply):
    apply()
    return 502, {}, TOKEN.encode()


def hang_after_effect(apply):
    apply()
    threading.Event().wait()
