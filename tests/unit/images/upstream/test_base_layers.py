"""From the uploader through a manager's API to a registry on the loopback interface."""

import asyncio
import gzip
import io
import json
import socket
import threading

import pytest

from swarm_agent.core.objects import limits
from swarm_agent.core.objects.stored.policy_records import PolicySpec, StackPolicy
from swarm_agent.core.objects.stored.records import Login
from swarm_agent.images.builds import bases, blobs
from swarm_agent.images.builds.archive import SavedImage
from swarm_agent.images.builds.bases import BaseImage
from swarm_agent.images.builds.blobs import Scratch
from swarm_agent.images.builds.errors import ImageRequestFailed
from swarm_agent.images.builds.store_client import IMAGES, ImageStoreClient
from swarm_agent.images.builds.upload import Uploader
from swarm_agent.images.disk import BlobDisk
from swarm_agent.images.upstream import base_layers, registry_client
from tests.lib import upstream_registry
from tests.lib.saved_images import RecordedProgress, digest, make_config
from tests.lib.sim_images import MadeImage, make_layer
from tests.unit.access.identity_bed import Clients
from tests.unit.core.api.backend_double import play

pytestmark = pytest.mark.slow

INFO = {"RegistryConfig": {"InsecureRegistryCIDRs": ["127.0.0.0/8"]}, "NoProxy": "127.0.0.1"}
LOWER, UPPER, OWN = make_layer(1, 50_000), make_layer(2, 2_500_000), make_layer(3, 20_000)
BLOB = digest(gzip.compress(UPPER, 6, mtime=0))


@pytest.fixture
def registry(tmp_path, monkeypatch):
    monkeypatch.setattr(bases, "MIN_BYTES", 1)
    monkeypatch.setattr(registry_client, "STEP_BYTES", 1 << 18)
    with upstream_registry.Registry(tmp_path / "served") as server:
        server.name = f"127.0.0.1:{server.server_port}/base"
        other = MadeImage(b"other", architecture="arm64")
        server.digest = upstream_registry.publish(server.folder, "1", other, MadeImage(LOWER, UPPER))
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield server
        server.released.set()
        server.shutdown()


class Laptop:
    """Its blocking methods run in a thread. ``sent``: the bytes of all bodies."""

    piece_bytes, is_remote = 1 << 20, True

    def __init__(self, home):
        home.engine.answers["/info"] = lambda call: call.whole(json.dumps(INFO).encode())
        self.backend, self.clients, self.loop = (
            home.backend,
            Clients(home.backend),
            asyncio.get_running_loop(),
        )
        self.identity, self.sent, self.notes = "admin", 0, ""

    def request(self, method, target, body, headers, timeout_s):
        body = gzip.decompress(body) if "Content-Encoding" in headers else body
        self.sent += len(body or b"")
        call = self.clients.call(self.identity, method, target, body)
        status, text = asyncio.run_coroutine_threadsafe(call, self.loop).result(timeout_s)
        return status, text.encode()

    def allow(self, *images):
        self.identity = "deployer"
        self.backend.put(StackPolicy(id="shop", spec=PolicySpec(images=images)))

    def deploy(self, *references, own=OWN, stack="shop"):
        self.sent = 0
        self.notes = upload(self, references, own, stack)

    def fetch(self, image, size=0, platform="linux/amd64"):
        body = {
            "Image": image,
            "Platform": platform,
            "Blobs": [{"Digest": digest(UPPER), "Size": size or len(UPPER)}],
        }
        status, data = self.request("POST", f"{IMAGES}/fetch", json.dumps(body).encode(), {}, 60)
        return status, data.decode()


def upload(transport, references, own=OWN, stack="shop"):
    """Upload an image once for each reference of its base. A manager commits only verified layers."""
    layers, progress = (LOWER, UPPER, own), RecordedProgress()
    with Scratch() as scratch:
        parts = tuple((digest(one), scratch.copy(io.BytesIO(one), "layer")) for one in layers)
        saved = SavedImage(frozenset(), "linux/amd64", make_config(layers), parts)
        uploader, name = Uploader(ImageStoreClient(transport), scratch, progress), f"swarm.internal/{stack}/a"
        found = [BaseImage((one,), "linux/amd64", (digest(LOWER), digest(UPPER))) for one in references]
        uploader.upload(name, uploader.prepare(name, [saved]), found)
    return "\n".join(progress.notes)


@pytest.fixture
def run(tmp_path):
    return lambda story: play(tmp_path, lambda home: asyncio.to_thread(story, Laptop(home)))


def test_only_the_own_layer_is_sent_and_a_change_asks_no_registry(run, registry):
    def story(laptop):
        laptop.deploy(f"{registry.name}:1")
        assert "uploaded 1 of 3 layers (21.0 kB), fetched 2 (2.5 MB)" in laptop.notes
        assert laptop.sent < 1.3 * len(OWN)
        (registry.folder / "log").unlink()
        laptop.deploy(f"{registry.name}:1", own=b"changed")
        assert not (registry.folder / "log").exists()

    run(story)


def test_moved_tag_delivers_the_common_layers(run, registry):
    def story(laptop):
        upstream_registry.publish(registry.folder, "1", MadeImage(LOWER, b"newer"))
        laptop.deploy(f"{registry.name}:1")
        assert "uploaded 2 of 3 layers" in laptop.notes

    run(story)


@pytest.mark.parametrize(
    ("tag", "cause"),
    [("absent", "404"), ("other", "differ from those of the build"), ("zstd", "zstd are not supported")],
)
def test_unusable_image_is_uploaded(run, registry, tag, cause, monkeypatch):
    monkeypatch.setattr(blobs, "HAS_ZSTD", False)

    def story(laptop):
        upstream_registry.publish(registry.folder, "other", MadeImage(b"newer"))
        upstream_registry.publish(registry.folder, "zstd", MadeImage(LOWER, UPPER), layer_type="tar+zstd")
        laptop.deploy(f"{registry.name}:{tag}")
        assert cause in laptop.notes
        assert "uploaded 3 of 3 layers" in laptop.notes

    run(story)


@pytest.mark.parametrize("damage", ["none", "cut", "garbage"])
def test_zstd_layers_are_fetched_unless_they_are_damaged(run, registry, damage):
    zstd = pytest.importorskip("compression.zstd", reason="not applicable before Python 3.14")

    def compress(data):  # in two frames with a skippable one between them, like zstd:chunked
        whole = zstd.compress(data[:1000]) + b"\x50\x2a\x4d\x18\1\0\0\0x" + zstd.compress(data[1000:])
        return {"none": whole, "cut": whole[:-100], "garbage": whole[:4] + b"\xff" * 100}[damage]

    def story(laptop):
        image = MadeImage(LOWER, UPPER)
        upstream_registry.publish(registry.folder, "zstd", image, layer_type="tar+zstd", compress=compress)
        laptop.deploy(f"{registry.name}:zstd")
        assert f"uploaded {1 if damage == 'none' else 3} of 3 layers" in laptop.notes

    run(story)


@pytest.mark.parametrize(("password", "uploaded"), [("secret", 1), ("hush", 3)])
def test_private_base_needs_the_login_of_the_swarm(run, registry, password, uploaded):
    def story(laptop):
        registry.login = "ann:secret"
        laptop.backend.put(Login(id=registry.name, username="ann", password=password))
        laptop.deploy(f"{registry.name}@{registry.digest}")
        assert f"uploaded {uploaded} of 3 layers" in laptop.notes
        assert password not in laptop.notes

    run(story)


@pytest.mark.parametrize("identity", ["admin", "deployer"])
@pytest.mark.parametrize("damage", ["other", "longer", "shorter", "cut"])
def test_wrong_data_is_replaced_by_the_upload(run, registry, damage, identity):
    def story(laptop):
        size = {"longer": 2 * len(UPPER), "shorter": len(UPPER) // 2}.get(damage, len(UPPER))
        data = gzip.compress(bytes(size))
        (registry.folder / BLOB).write_bytes(data[: len(data) * 3 // 4] if damage == "cut" else data)
        laptop.allow(registry.name)
        laptop.identity = identity
        laptop.deploy(f"{registry.name}:1")
        assert "cannot fetch" in laptop.notes
        assert "uploaded 2 of 3 layers" in laptop.notes

    run(story)


def test_upload_continues_where_a_stalled_registry_stopped(run, registry, monkeypatch):
    respond = registry.RequestHandlerClass._respond

    def stall(handler, *words):
        registry.fault = "hang" if handler.path.endswith(BLOB) else ""
        respond(handler, *words)

    def story(laptop):
        laptop.deploy(f"{registry.name}:1")
        assert "did not respond in time" in laptop.notes
        assert laptop.sent < 0.7 * len(UPPER)

    monkeypatch.setattr(registry.RequestHandlerClass, "_respond", stall)
    monkeypatch.setattr(registry_client, "STEP_S", 1.0)
    run(story)


@pytest.mark.usefixtures("registry")
def test_silent_registry_is_asked_once(run, monkeypatch):
    def story(laptop):
        with socket.create_server(("127.0.0.1", 0)) as silent:
            laptop.deploy(*(f"127.0.0.1:{silent.getsockname()[1]}/{name}" for name in "ab"))
        assert laptop.notes.count("did not respond in time") == 1
        assert "uploaded 3 of 3 layers" in laptop.notes

    monkeypatch.setattr(base_layers, "LOOKUP_S", 0.1)
    run(story)


def test_deployer_fetches_only_the_images_of_its_policy(run, registry):
    def story(laptop):
        laptop.allow(f"{registry.name}ment")
        assert laptop.fetch(f"{registry.name}:1")[0] == 403
        laptop.identity = "viewer"
        assert laptop.fetch(f"{registry.name}:1")[0] == 403
        assert not (registry.folder / "log").exists()
        laptop.allow(registry.name)
        laptop.deploy(f"{registry.name}:1")
        assert "uploaded 1 of 3 layers" in laptop.notes

    run(story)


def test_deployer_gains_no_stored_layer_that_an_image_only_lists(run, registry):
    def story(laptop):
        laptop.deploy(stack="foreign")
        (registry.folder / BLOB).write_bytes(gzip.compress(bytes(len(UPPER))))
        laptop.allow(registry.name)
        assert "does not match layer" in laptop.fetch(f"{registry.name}:1")[1]
        assert ImageStoreClient(laptop).find_sizes([digest(UPPER)]) == {}

    run(story)


def test_invalid_request_and_full_disk_ask_no_registry(run, registry, monkeypatch):
    def story(laptop):
        for image in ("", "a b", "swarm.internal/shop/a", digest(UPPER)):
            assert laptop.fetch(image)[0] == 400
        assert laptop.fetch(registry.name, platform="linux")[0] == 400
        assert laptop.fetch(registry.name, size=limits.IMAGE_BYTES + 1)[0] == 413
        monkeypatch.setattr(BlobDisk, "measure_free", lambda _: limits.SMALL_UPLOAD_RESERVE)
        assert laptop.fetch(registry.name)[0] == 507
        assert not (registry.folder / "log").exists()

    run(story)


def test_upload_resumes_if_the_agent_restarts_during_a_fetch(run, registry, monkeypatch):
    def story(laptop):
        request, failing = laptop.request, [f"{IMAGES}/missing", f"{IMAGES}/fetch"]

        def restart(method, target, *rest):
            if failing and target == failing[-1]:
                raise ImageRequestFailed(f"no response to {failing.pop()}")
            return request(method, target, *rest)

        monkeypatch.setattr(laptop, "request", restart)
        laptop.deploy(f"{registry.name}:1")
        assert not failing
        assert "uploaded 3 of 3 layers" in laptop.notes

    run(story)
