"""Reading an image's configuration from a registry on the loopback interface."""

import asyncio
import base64
import json
import socket
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from swarm_agent.core.objects.errors import Unavailable
from swarm_agent.core.objects.image_facts import ImageFacts
from swarm_agent.core.objects.registries import header
from swarm_agent.images.builds.manifests import compute_digest
from swarm_agent.images.upstream import registry_client
from swarm_agent.images.upstream.no_proxy import bypasses_proxy

INFO = {"RegistryConfig": {"InsecureRegistryCIDRs": ["127.0.0.0/8"]}, "NoProxy": "127.0.0.1"}
PLATFORMS = frozenset({("linux", "amd64"), ("linux", "arm64")})
LOGIN = header({"username": "ann", "password": "secret"})
BASIC = "Basic " + base64.b64encode(b"ann:secret").decode()
CONFIG = {"Volumes": {"/data": {}}, "Env": ["A=1"], "Cmd": ["serve"], "Healthcheck": {"Test": ["CMD", "ok"]}}
FACTS = ImageFacts(volumes=("/data",), env=("A=1",), cmd=("serve",), has_healthcheck=True)


class Handler(BaseHTTPRequestHandler):
    """Like Docker Hub, it redirects requests for blobs to a storage service that rejects its tokens."""

    def do_GET(self):
        server, given = self.server, self.headers.get("Authorization")
        name = self.path.rpartition("/")[2]
        if self.path.startswith("/token?service=test&scope=repository%3Aapp%3Apull"):
            self.respond(200 if given == BASIC else 401, b'{"token": "t"}')
        elif name == "moved":  # with a body that never arrives
            self.send_response(307)
            self.send_header("Location", server.location)
            self.send_header("Content-Length", str(1 << 40))
            self.end_headers()
            self.rfile.read(1)
        elif name == "locked":
            self.respond(401, b"", ("WWW-Authenticate", f'Bearer realm="http://{server.host}/collect"'))
        elif self.path.startswith("/collect"):
            server.collected.append(given)
            self.respond(200, b'{"token": "t"}')
        elif self.path.startswith("/storage/"):
            self.respond(400 if given else 200, server.documents[name])
        elif server.challenge and given != ("Bearer t" if "Bearer" in server.challenge else BASIC):
            self.respond(401, b"", ("WWW-Authenticate", server.challenge))
        elif "/blobs/" in self.path:
            self.respond(307, b"", ("Location", f"/storage/{name}"))
        else:
            self.respond(200 if name in server.documents else 404, server.documents.get(name, b""))

    def respond(self, status, body, *headers):
        self.send_response(status)
        for name, value in (*headers, ("Content-Length", str(len(body)))):
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)

    def parse_request(self):
        return self.raw_requestline.startswith(b"GET") and super().parse_request()

    def handle(self):
        if self.connection.recv(1, socket.MSG_PEEK) == b"G":  # otherwise a TLS handshake
            super().handle()

    def log_message(self, *_):
        pass


class Registry(ThreadingHTTPServer):
    def __init__(self):
        super().__init__(("127.0.0.1", 0), Handler)
        self.documents, self.challenge, self.collected = {}, "", []
        self.host = f"127.0.0.1:{self.server_port}"

    def add(self, document, tag=""):
        data = json.dumps(document).encode()
        self.documents[compute_digest(data)] = self.documents[tag] = data
        return {"digest": compute_digest(data), "size": len(data)}

    def add_image(self, config, tag=""):
        return self.add({"schemaVersion": 2, "config": self.add({"config": config})}, tag)


@pytest.fixture
def registry():
    with Registry() as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield server
        server.shutdown()


def read(image, *logins, info=INFO):
    return asyncio.run(registry_client.read_facts(image, logins, PLATFORMS, info))


def test_tag_and_digest_are_read(registry):
    digest = registry.add_image(CONFIG, "latest")["digest"]
    assert read(f"{registry.host}/app") == read(f"{registry.host}/app:other@{digest}") == FACTS
    with pytest.raises(Unavailable, match="404"):
        read(f"{registry.host}/app:other")


@pytest.mark.parametrize("challenge", ['Basic realm="x"', 'Bearer realm="http://{}/token",service="test"'])
def test_private_image_needs_one_valid_login(registry, challenge):
    registry.add_image(CONFIG, "1")
    registry.challenge = challenge.format(registry.host)
    wrong = header({"username": "ann", "password": "wrong"})
    assert read(f"{registry.host}/app:1", wrong, LOGIN) == FACTS
    with pytest.raises(Unavailable, match="401"):
        read(f"{registry.host}/app:1", wrong)


def test_index_has_the_volumes_of_the_platforms_of_the_nodes(registry):
    children = [
        registry.add_image({"Volumes": {f"/{name}": {}}})
        | {"platform": {"os": "linux", "architecture": name}}
        for name in ("amd64", "s390x", "arm64")
    ]
    registry.add({"schemaVersion": 2, "manifests": children}, "1")
    assert read(f"{registry.host}/app:1").volumes == ("/amd64", "/arm64")


def test_changed_document_is_rejected(registry):
    digest = registry.add_image(CONFIG)["digest"]
    registry.add_image({}, digest)
    with pytest.raises(Unavailable, match="document from the registry does not match"):
        read(f"{registry.host}/app@{digest}")


def test_plain_http_needs_an_insecure_registry(registry):
    registry.add_image(CONFIG, "1")
    with pytest.raises(Unavailable):
        read(f"{registry.host}/app:1", info={"NoProxy": "127.0.0.1"})


def test_hung_registry_times_out(monkeypatch):
    monkeypatch.setattr(registry_client, "TIMEOUT_S", 0.2)
    with socket.create_server(("127.0.0.1", 0)) as silent, pytest.raises(Unavailable, match="in time"):
        read(f"127.0.0.1:{silent.getsockname()[1]}/app:1")


def test_body_of_a_redirect_is_not_read(registry, monkeypatch):
    monkeypatch.setattr(registry_client, "TIMEOUT_S", 3)
    registry.add_image(CONFIG, "1")
    registry.location = "/v2/app/manifests/1"
    assert read(f"{registry.host}/app:moved") == FACTS


def test_redirect_to_another_protocol_is_rejected(registry, monkeypatch):
    monkeypatch.setattr(registry_client, "TIMEOUT_S", 3)
    registry.location = f"ftp://{registry.host}/file"
    with pytest.raises(Unavailable, match="does not use HTTPS"):
        read(f"{registry.host}/app:moved")


def test_invalid_challenge_is_rejected(registry):
    registry.challenge = "Bearer realm="
    with pytest.raises(Unavailable):
        read(f"{registry.host}/app:1")


def test_target_of_a_redirect_cannot_ask_for_the_login(registry):
    with Registry() as other:
        threading.Thread(target=other.serve_forever, args=(0.01,), daemon=True).start()
        registry.location = f"http://{other.host}/locked"
        try:
            with pytest.raises(Unavailable, match="401"):
                read(f"{registry.host}/app:moved", LOGIN)
        finally:
            other.shutdown()
    assert other.collected == []


@pytest.mark.parametrize(
    ("no_proxy", "url", "is_direct"),
    [
        ("", "https://registry.test", False),
        ("", "https://localhost:5000", True),
        ("", "http://127.1.2.3", True),
        ("", "https://[::1]:5000", True),
        ("", "https://[::ffff:127.0.0.1]", True),
        ("a.test, 10.0.0.0/8", "https://10.1.2.3:5000", True),
        ("10.9.9.9/8", "https://10.1.2.3", True),
        ("10.0.0.0/8", "https://11.1.2.3", False),
        ("10.0.0.0/8", "https://10.test", False),
        ("fd00::/8", "https://[fd00::1]", True),
        ("fd00::/8", "https://10.1.2.3", False),
        ("fd00:0::1", "https://[fd00::1]:5000", True),
        ("[fd00::1]:443", "https://[fd00::1]", True),
        ("10.1.2.3:80", "http://10.1.2.3", True),
        ("10.1.2.3:80", "https://10.1.2.3", False),
        ("*.Example.com", "https://a.b.example.COM:5000", True),
        ("*.example.com", "https://example.com", False),
        ("*.example.com", "https://badexample.com", False),
        ("*.example.com:5000", "https://a.example.com:5000", True),
        ("*.example.com:5000", "https://a.example.com", False),
        ("example.com:443", "https://example.com", True),
        ("example.com", "https://a.example.com", True),
        ("example.com", "https://badexample.com", False),
        ("a.test,*", "https://registry.test", True),
        (",:443,10.0.0.0/99,[", "https://registry.test.", False),
        ("a.test", "https://registry.test:port", False),
        (".example.com", "https://example.com", True),  # only Python's rules match these two
        ("[fd00::1]", "https://[fd00::1]:5000", True),
    ],
)
def test_proxy_is_bypassed_as_by_the_engine(no_proxy, url, is_direct):
    assert bypasses_proxy(f"{url}/v2/", no_proxy) == is_direct


def test_redirect_from_a_direct_registry_goes_through_the_proxy(registry):
    registry.location = "http://storage.test/locked"
    with Registry() as proxy:
        threading.Thread(target=proxy.serve_forever, args=(0.01,), daemon=True).start()
        info = {
            "RegistryConfig": {
                "InsecureRegistryCIDRs": ["127.0.0.0/8"],
                "IndexConfigs": {"storage.test": {"Secure": False}},
            },
            "HttpProxy": f"http://{proxy.host}",
        }
        try:
            with pytest.raises(Unavailable, match="401"):  # only the proxy responds for that name
                asyncio.run(registry_client.read_facts(f"{registry.host}/app:moved", [], PLATFORMS, info))
        finally:
            proxy.shutdown()
