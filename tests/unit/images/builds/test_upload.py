"""From a saved archive to blobs in the store."""

import gzip
import io
import itertools
import json
import lzma
import random
import shutil
import subprocess
import sys
import threading
import tracemalloc
from pathlib import Path

import pytest

from swarm_agent.images.builds import blobs
from swarm_agent.images.builds.archive import SavedImage, read_archive
from swarm_agent.images.builds.blobs import Scratch
from swarm_agent.images.builds.errors import ImageError
from swarm_agent.images.builds.names import choose_name
from swarm_agent.images.builds.store_client import ImageStoreClient
from swarm_agent.images.builds.upload import RETRY_DELAYS_S, Uploader, select_platforms
from tests.lib.saved_images import (
    LAYOUTS,
    MemoryStore,
    RecordedProgress,
    digest,
    disconnect,
    list_members,
    make_config,
    make_tar,
)

NAME = "swarm.internal/web:1"
BASE = make_tar({"base": random.Random(1).randbytes(30_000)})
TOP, OTHER_TOP = make_tar({"app": b"one"}), make_tar({"app": b"two"})


def members(layout, *layers):
    layers = layers or (BASE, TOP)
    return list_members(layout, {"web:1": [(make_config(layers), layers)]})


def push(store, archive, nodes=("linux/amd64",), progress=None):
    with Scratch() as scratch:
        images = read_archive(scratch.copy(io.BytesIO(archive), "a.tar"), "a.tar", scratch)
        uploader = Uploader(ImageStoreClient(store), scratch, progress or RecordedProgress(), lambda _: None)
        prepared = uploader.prepare(NAME, select_platforms(NAME, images, nodes))
        uploader.upload(NAME, prepared)
    return prepared.digest


def test_layout_and_compressor_do_not_change_the_digest():
    store = MemoryStore()
    first = push(store, make_tar(members("classic", BASE, TOP, BASE)))
    store.received = 0
    for layout, pack in itertools.product(LAYOUTS, (bytes, gzip.compress, lzma.compress)):
        archive = pack(make_tar(members(layout, BASE, TOP, BASE)))
        assert push(store, archive) == first
        assert push(MemoryStore(), archive) == first
    assert store.received == 0


def test_manifest_bytes_are_stable():
    """Other bytes would give every built service a new digest after an upgrade of the client."""
    store, config = MemoryStore(), make_config([TOP])
    assert store.blobs[push(store, make_tar(members("oci", TOP)))].decode() == (
        f'{{"config":{{"digest":"{digest(config)}","mediaType":"application/vnd.oci.image.config.v1+json",'
        f'"size":{len(config)}}},"layers":[{{"digest":"{digest(TOP)}",'
        '"mediaType":"application/vnd.oci.image.layer.v1.tar","size":10240}],'
        '"mediaType":"application/vnd.oci.image.manifest.v1+json","schemaVersion":2}'
    )


@pytest.mark.parametrize("layout", LAYOUTS)
def test_only_the_changed_layer_is_uploaded(layout):
    store, progress = MemoryStore(), RecordedProgress()
    push(store, make_tar(members(layout)))
    store.received = 0
    changed = members(layout, BASE, OTHER_TOP)
    largest = max(changed, key=lambda name: len(changed[name]))
    changed[largest] = changed[largest][:4] + bytes(len(changed[largest]) - 4)  # a known layer is not read
    push(store, make_tar(changed), progress=progress)
    assert len(OTHER_TOP) < store.received < len(OTHER_TOP) + 1000
    assert "uploaded 1 of 2 layers" in progress.notes[-1]
    assert progress.steps[-1] == (store.received, store.received)


@pytest.mark.skipif(not shutil.which("zstd"), reason="not applicable without zstd")
def test_zstd_archive_without_the_library(monkeypatch):
    monkeypatch.delitem(blobs._OPENERS, blobs._ZSTD, raising=False)
    plain = make_tar(members("oci"))
    packed = subprocess.run(["zstd", "-c"], input=plain, capture_output=True, check=True).stdout
    assert push(MemoryStore(), packed) == push(MemoryStore(), plain)
    with pytest.raises(ImageError, match="zstd cannot decompress"):
        push(MemoryStore(), packed[:-100])


def test_zstd_archive_needs_no_program_with_the_library(monkeypatch):
    zstd = pytest.importorskip("compression.zstd", reason="not applicable before Python 3.14")
    monkeypatch.setenv("PATH", "")
    plain = make_tar(members("oci"))
    packed = zstd.compress(plain)
    assert push(MemoryStore(), packed) == push(MemoryStore(), plain)
    for damaged, problem in ((packed[:-100], "is incomplete"), (packed[:4] + b"\xff" * 100, "is damaged")):
        with pytest.raises(ImageError, match=problem):
            push(MemoryStore(), damaged)


def test_only_compressible_pieces_are_compressed_for_a_remote_manager():
    store = MemoryStore()
    store.is_remote = True
    push(store, make_tar(members("oci")))
    assert store.blobs[digest(BASE)] == BASE
    assert 30_000 < store.received < 35_000 < len(BASE) + len(TOP)


def test_platforms_of_the_nodes_are_uploaded_under_an_index():
    platforms = [
        (make_config([layer], cpu), [layer]) for cpu, layer in (("amd64", TOP), ("arm64", OTHER_TOP))
    ]
    archive = make_tar(
        list_members("containerd", {"web:1": [*platforms, (make_config([BASE], "s390x"), [BASE])]})
    )
    store = MemoryStore()
    index = json.loads(store.blobs[push(store, archive, ("linux/amd64", "linux/arm64"))])
    assert [entry["platform"]["architecture"] for entry in index["manifests"]] == ["amd64", "arm64"]
    assert digest(BASE) not in store.blobs
    with pytest.raises(
        ImageError, match="is for linux/amd64, linux/arm64, linux/s390x, but the nodes are linux/arm/v7"
    ):
        push(store, archive, ("linux/arm/v7",))


@pytest.mark.parametrize("when", ["before", "after"])
def test_upload_survives_the_loss_of_every_third_request(when):
    store, count = MemoryStore(), itertools.count()
    store.fault = lambda method, now: now == when and next(count) % 3 == 2 and disconnect()
    assert push(store, make_tar(members("oci"))) == store.names[NAME]
    assert store.received < len(BASE) + len(TOP) + 1000


def test_next_command_continues_an_interrupted_upload():
    store, progress = MemoryStore(), RecordedProgress()
    store.fault = lambda method, when: store.received > 20_000 and disconnect()
    with pytest.raises(ImageError, match="connection reset; repeat the command"):
        push(store, make_tar(members("oci")), progress=progress)
    assert not store.names
    assert len(progress.notes) <= len(RETRY_DELAYS_S)
    store.fault = lambda method, when: None
    push(store, make_tar(members("classic")))
    assert store.received < len(BASE) + len(TOP) + 1000


def test_blob_lost_before_the_commit_is_uploaded_again():
    store, losses = MemoryStore(), [digest(TOP)]
    store.fault = lambda method, when: len(store.blobs) == 4 and losses and store.blobs.pop(losses.pop())
    assert push(store, make_tar(members("oci"))) == store.names[NAME]
    assert not losses


@pytest.mark.parametrize("layout", LAYOUTS)
def test_damaged_layer_of_the_swarm_is_uploaded_again(layout):
    store, progress = MemoryStore(), RecordedProgress()
    push(store, make_tar(members(layout)))
    store.blobs[digest(BASE)] = bytes(len(BASE))
    push(store, make_tar(members(layout)), progress=progress)
    assert store.blobs[digest(BASE)] == BASE
    assert "uploaded 1 of 2 layers" in progress.notes[-1]


def test_store_that_loses_every_upload_ends_the_retries():
    store = MemoryStore()
    store.fault = lambda method, when: store.blobs.clear()
    with pytest.raises(ImageError, match="blobs are missing"):
        push(store, make_tar(members("oci")))


def replace(layout, old, new):
    changed = {name: new if data == old else data for name, data in members(layout).items()}
    return make_tar({name: data for name, data in changed.items() if data is not None})


BAD_ARCHIVES = {
    "empty": (b"", "not a tar archive"),
    "text": (b"FROM scratch\n" * 100, "not a tar archive"),
    "exported container": (BASE, "not from docker save"),
    "cut in a layer": (make_tar(members("classic"))[:20_000], "is incomplete"),
    "cut between members": (make_tar(members("classic"))[: 512 + len(BASE)], "is incomplete"),
    "cut gzip": (gzip.compress(make_tar(members("oci")))[:-200], "is incomplete"),
    "absent layer": (replace("oci", TOP, None), f"lacks layer {digest(TOP)}"),
    "absent configuration": (replace("oci", make_config([BASE, TOP]), None), "is incomplete"),
    "changed layer": (replace("classic", TOP, OTHER_TOP), "wrong digest"),
    "changed configuration": (
        replace("classic", make_config([BASE, TOP]), make_config([TOP])),
        "wrong digest",
    ),
    "damaged layer": (
        replace("containerd", gzip.compress(TOP, mtime=0), b"\x1f\x8b\x08" + bytes(99)),
        "damaged",
    ),
    "no JSON": (make_tar({"manifest.json": b"["}), "malformed"),
    "wrong JSON": (make_tar({"manifest.json": b'[{"Config": 1, "Layers": 2}]'}), "malformed"),
    "large manifest": (make_tar({"manifest.json": bytes(5 << 20)}), "larger than 4 MiB"),
    "link to itself": (replace("classic", TOP, "layer.tar"), "lacks layer"),
}


@pytest.mark.parametrize("case", BAD_ARCHIVES)
def test_bad_archive_is_rejected(case):
    store = MemoryStore()
    with pytest.raises(ImageError, match=BAD_ARCHIVES[case][1]):
        push(store, BAD_ARCHIVES[case][0])
    assert not store.names


def test_member_names_are_not_paths(tmp_path):
    outside = tmp_path / "layer.tar"
    outside.write_bytes(TOP)
    with pytest.raises(ImageError, match="lacks layer"):
        push(MemoryStore(), replace("classic", TOP, str(outside)))
    push(MemoryStore(), make_tar({**members("oci"), str(tmp_path / "written"): b"x"}))
    assert list(tmp_path.iterdir()) == [outside]


def test_decompression_stops_at_the_size_limit(monkeypatch):
    monkeypatch.setattr(blobs, "IMAGE_BYTES", 1 << 20)
    with pytest.raises(ImageError, match=r"layer sha256:\w+ of .* is larger than the limit"):
        push(MemoryStore(), make_tar(members("containerd", bytes(2 << 20))))


def test_memory_does_not_depend_on_the_layer():
    class Sink(MemoryStore):
        piece_bytes = 1 << 20

        def _serve(self, method, path, *rest):
            if method == "PUT":
                return 202, {}
            return super()._serve(method, path, *rest) if path.endswith("missing") else (200, {"Holders": []})

    archive = make_tar(members("containerd", bytes(24 << 20)))
    tracemalloc.start()
    try:
        push(Sink(), archive)
        assert tracemalloc.get_traced_memory()[1] < 8 << 20
    finally:
        tracemalloc.stop()


@pytest.mark.parametrize(
    ("image", "path"),
    [
        ("redis", "redis:latest"),
        ("docker.io/library/redis:7", "redis:7"),
        ("shop/web:1.4", "shop/web:1.4"),
        ("localhost:5000/shop/web", "shop/web:latest"),
        ("swarm.internal/library/web:1", "library/web:1"),
        (f"redis:7@{digest(b'')}", "redis:7"),
    ],
)
def test_name_in_the_swarm(image, path):
    assert choose_name(image) == f"swarm.internal/{path}"


@pytest.mark.parametrize("image", ["../x", "a/../b", "Web", "-o", "a b", digest(b""), f"redis@{digest(b'')}"])
def test_invalid_name_is_rejected(image):
    with pytest.raises(ImageError, match="pass one like --name"):
        choose_name(image)


def test_package_needs_only_the_standard_library():
    """An Ansible controller has none of the agent's dependencies."""
    root = Path(blobs.__file__).parents[3]
    subprocess.run(
        [sys.executable, "-S", "-c", "import swarm_agent.images.builds.project"], cwd=root, check=True
    )


def test_next_piece_is_compressed_while_one_is_sent():
    store, encoded = MemoryStore(), threading.Semaphore(0)
    client = ImageStoreClient(store)
    encode = client.encode

    def count(piece):
        encoded.release()
        return encode(piece)

    def wait_for_two_pieces(method, when):
        if (method, when) == ("PUT", "before") and not store.received:
            assert all(encoded.acquire(timeout=30) for _ in range(2))

    client.encode, store.fault = count, wait_for_two_pieces
    layer = bytes(3 * store.piece_bytes)
    with Scratch() as scratch:
        layers = ((digest(layer), scratch.copy(io.BytesIO(layer), "layer")),)
        uploader = Uploader(client, scratch, RecordedProgress())
        saved = SavedImage(frozenset(), "linux/amd64", make_config([layer]), layers)
        uploader.upload("web", uploader.prepare("web", [saved]))
    assert store.blobs[digest(layer)] == layer
