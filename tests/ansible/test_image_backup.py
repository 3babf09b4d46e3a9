"""The backup of uploaded images: packs and their verification, and the whole action against a fake agent."""

import http.server
import json
import socketserver
import sys
import threading
from urllib.parse import parse_qsl, urlsplit

import pytest

from devtools.hosts.swarm import play
from tests.lib.ansible_modules import COLLECTIONS
from tests.lib.sim_images import MadeImage, digest_of, make_layer

sys.path.insert(0, COLLECTIONS)
from ansible_collections.swarm.cluster.plugins.plugin_utils import blob_directory

LARGE = make_layer(1, 5_000_000)


def test_blobs_are_split_grouped_and_verified(tmp_path, monkeypatch):
    monkeypatch.setattr(blob_directory, "PACK_BYTES", 10)
    blobs = {digest_of(data): data for data in (b"a" * 25, b"", b"bb", b"ccc", b"damaged")}
    source, target = (blob_directory.BlobDirectory(tmp_path / name) for name in ("source", "target"))
    source.create()
    target.create()
    for digest, data in blobs.items():
        (source.path / digest.replace(":", "/")).write_bytes(data.replace(b"damaged", b"DAMAGED"))
    packs = list(blob_directory.plan_packs({digest: len(data) for digest, data in blobs.items()}))
    assert [sum(one.length for one in ranges) for ranges in packs] == [10, 10, 10, 7]
    damaged = []
    for ranges in packs:
        source.write_pack(ranges, tmp_path / "pack")
        damaged += target.read_pack(ranges, tmp_path / "pack")
    assert damaged == [digest_of(b"damaged")]
    assert [target.has(digest) for digest in blobs] == [source.has(digest) for digest in blobs]
    assert [target.has(digest) for digest in blobs] == [True, True, True, True, False]
    with pytest.raises(ValueError, match="invalid digest"):
        target.has("sha256:../key")


class Agent(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        url, server = urlsplit(self.path), self.server
        query, digest = dict(parse_qsl(url.query)), url.path.rpartition("/")[2]
        body, status = self.rfile.read(int(self.headers["Content-Length"] or 0)), 200
        lost = [
            {"Digest": d, "Size": n}
            for d, n in server.sizes.items()
            if digest_of(server.blobs.get(d, b"")) != d
        ]
        if url.path == "/info":
            found = {"Swarm": {"FeatureLevel": 8, "LocalNodeState": "active", "ControlAvailable": True}}
        elif url.path == "/swarm-agent/images":
            image = {"Repository": "swarm.internal/web", "Digest": "d", "Blobs": server.sizes}
            image |= {"Services": ["web"], "Current": server.current}
            found = [{**image, "Holders": [] if lost else ["m1"]}]
        elif self.command == "POST":
            found = {"Missing": lost}
        elif self.command == "PUT":
            server.blobs[digest], found = server.blobs.get(digest, b"")[: int(query["offset"])] + body, {}
        elif digest in server.blobs:
            found = server.blobs[digest][int(query["offset"]) :][: int(query["length"])]
        else:
            status, found = 503, {"message": "no manager can provide it"}
        self.send_response(status)
        self.end_headers()
        self.wfile.write(found if isinstance(found, bytes) else json.dumps(found).encode())

    do_POST = do_PUT = do_GET  # noqa: N815

    def log_message(self, *_arguments):
        pass


@pytest.mark.part("programs")
def test_backup_is_incremental_and_reports_what_it_lacks(tmp_path):
    image, folder = MadeImage(LARGE, make_layer(2)), tmp_path / "images"
    inventory = tmp_path / "inventory"
    inventory.write_text(f"localhost ansible_connection=local ansible_python_interpreter={sys.executable}")

    def run(state, *words):
        options = {"path": str(folder), "state": state, "socket": str(tmp_path / "socket")}
        report = {"content": "{{ result | to_json }}", "dest": str(tmp_path / "result")}
        tasks = [
            {"swarm.cluster.swarm_image_backup": options, "register": "result"},
            {"ansible.builtin.copy": report, "check_mode": False},
        ]
        book = tmp_path / "book.yml"
        book.write_text(
            json.dumps([{"hosts": "all", "gather_facts": False, "become": False, "tasks": tasks}])
        )
        done = play(inventory, *words, playbook=str(book))
        assert done.code == 0, done.said
        result = json.loads((tmp_path / "result").read_text())
        assert ("lacks blob" in done.said) == bool(result["incomplete"])
        assert result["missing"] == (result["incomplete"] if server.current else [])
        return result["transferred"], result["incomplete"]

    with socketserver.ThreadingUnixStreamServer(str(tmp_path / "socket"), Agent) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        server.sizes = {digest: len(data) for digest, data in image.blobs.items()}
        server.blobs = {digest: data for digest, data in image.blobs.items() if data != LARGE}
        total, incomplete = sum(server.sizes.values()), ["swarm.internal/web@d"]
        server.current = []  # only an earlier revision has the image
        assert run("saved") == (total - len(LARGE), incomplete)
        server.blobs, server.current = {}, ["web"]
        assert run("restored", "--check") == (total - len(LARGE), incomplete)
        assert server.blobs == {}
        server.blobs = dict(image.blobs)
        (folder / image.digest.replace(":", "/")).write_text("damaged")
        assert run("saved") == (len(LARGE) + len(image.root), [])
        server.blobs = {}
        assert run("restored") == (total, [])
        assert server.blobs == image.blobs
        server.shutdown()
