"""A read-only registry that logs its requests, and fails on demand. As a program: FOLDER ADDRESS PORT."""

import base64
import gzip
import hashlib
import http.server
import json
import sys
import threading
from pathlib import Path


def fill(folder, *images):
    folder.mkdir(exist_ok=True)
    for image in images:
        for digest, data in image.blobs.items():
            (folder / digest).write_bytes(data)


def publish(folder, tag, *images, layer_type="application/vnd.oci.image.layer.v1.tar+gzip", compress=None):
    """Serve ``MadeImage`` objects as one index with compressed layers, and return its digest."""

    def add(data, kind):
        digest = f"sha256:{hashlib.sha256(data).hexdigest()}"
        (folder / digest).write_bytes(data)
        return {"mediaType": kind, "digest": digest, "size": len(data)}

    compress = compress or (lambda data: gzip.compress(data, 6, mtime=0))
    folder.mkdir(exist_ok=True)
    children = []
    for image in images:
        manifest = json.loads(image.root)
        add(image.blobs[manifest["config"]["digest"]], "")
        layers = [compress(image.blobs[one["digest"]]) for one in manifest["layers"]]
        manifest["layers"] = [add(layer, layer_type) for layer in layers]
        child = add(json.dumps(manifest).encode(), manifest["mediaType"])
        children.append(child | {"platform": image.platform})
    kind = "application/vnd.oci.image.index.v1+json"
    index = json.dumps({"schemaVersion": 2, "mediaType": kind, "manifests": children}).encode()
    (folder / tag).write_bytes(index)
    return add(index, kind)["digest"]


def count_requests(folder, digest):
    log = folder / "log"
    return sum(line.endswith(digest) for line in log.read_text().splitlines()) if log.exists() else 0


class Registry(http.server.ThreadingHTTPServer):
    """``login``: USER:PASSWORD. ``fault``: "hang" in the middle of blobs, or "limit" the rate."""

    def __init__(self, folder, address="127.0.0.1", port=0):
        super().__init__((address, port), _Handler)
        self.folder, self.login, self.fault = folder, "", ""
        self.released = threading.Event()


class _Handler(http.server.BaseHTTPRequestHandler):
    default_request_version = (
        "HTTP/1.0"  # containerd tries plain HTTP only if its TLS hello gets a status line
    )

    def do_GET(self):
        server, name = self.server, self.path.rpartition("/")[2]
        expected = "Basic " + base64.b64encode(server.login.encode()).decode()
        if server.login and self.headers["Authorization"] != expected:
            self._refuse(401, "UNAUTHORIZED", {"WWW-Authenticate": 'Basic realm="test"'})
        elif self.path == "/v2/":
            self._respond(200, b"{}", {})
        elif server.fault == "limit":
            self._refuse(429, "TOOMANYREQUESTS", {"Retry-After": "0"})
        elif not (server.folder / name).is_file():
            self._refuse(404, "MANIFEST_UNKNOWN", {})
        else:
            with (server.folder / "log").open("a") as log:
                print(self.command, self.path, file=log)
            data = (server.folder / name).read_bytes()
            kind = json.loads(data)["mediaType"] if "/manifests/" in self.path else "application/octet-stream"
            digest = name if name.startswith("sha256:") else f"sha256:{hashlib.sha256(data).hexdigest()}"
            self._respond(200, data, {"Content-Type": kind, "Docker-Content-Digest": digest})

    do_HEAD = do_GET  # noqa: N815

    def _refuse(self, status, code, headers):
        body = json.dumps({"errors": [{"code": code, "message": code.lower()}]}).encode()
        self._respond(status, body, {"Content-Type": "application/json", **headers})

    def _respond(self, status, body, headers):
        self.send_response(status)
        for key, value in {**headers, "Content-Length": len(body)}.items():
            self.send_header(key, value)
        self.end_headers()
        if self.server.fault == "hang" and "/blobs/" in self.path:
            self.wfile.write(body[: len(body) // 2])
            self.server.released.wait()
        elif self.command == "GET":
            self.wfile.write(body)

    def log_message(self, *_arguments):
        pass


if __name__ == "__main__":
    Registry(Path(sys.argv[1]), sys.argv[2], int(sys.argv[3])).serve_forever()
