"""A changed image is not read whole, on each engine and image store. The swarm's store is a fake."""

import ctypes
import os
import random
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest

from swarm_agent.images.builds import new_layers
from swarm_agent.images.builds.blobs import Scratch
from swarm_agent.images.builds.engine import UserEngine
from swarm_agent.images.builds.project import ProjectBuilder
from swarm_agent.images.builds.store_client import ImageStoreClient
from tests.cluster.builds.workstation import Workstation, restart_engine
from tests.cluster.swarm_lab import swarm_lab
from tests.lib.saved_images import MemoryStore, RecordedProgress

pytestmark = [pytest.mark.engine, pytest.mark.part("cluster-services")]

BASE_BYTES = 12 << 20  # the classic store sends layers of up to 10 MiB again to each new registry


class Laptop(UserEngine):
    def __init__(self, host):
        super().__init__(Workstation(host).environment | {"DOCKER_HOST": f"unix://{host.engine_socket}"})
        self.host, self.store, self.verbs = host, MemoryStore(), []
        self.store.piece_bytes = 32 << 20
        self.folder = host.folder / "project"
        self.folder.mkdir()
        (self.folder / "Dockerfile").write_text("FROM scratch\nCOPY base /\nCOPY line /\n")
        (self.folder / "base").write_bytes(random.Random(0).randbytes(BASE_BYTES))

    def run(self, words, *more, **options):
        self.verbs.append(words[0])
        return super().run(words, *more, **options)

    def call(self, verb, *more):
        self.verbs.append(verb)
        return super().call(verb, *more)

    def deploy_remotely(self, line, *, dry_run=False):
        """Return the image with its digest. This thread's loopback interface is not the engine's."""
        (self.folder / "line").write_text(line)
        self.verbs.clear()
        container = {"Image": "swarm.internal/shop/web:latest"}
        build = {"Service": "web", "Platforms": ["linux/amd64"], "Options": {"Context": str(self.folder)}}
        service = {"Name": "web", "TaskTemplate": {"ContainerSpec": container}}
        builder = ProjectBuilder(
            ImageStoreClient(self.store), self, RecordedProgress(), {}, subprocess.DEVNULL
        )
        builder.run({"Builds": [build | container], "Spec": {"Services": [service]}}, dry_run=dry_run)
        return container["Image"]

    def deploy(self, line, **options):
        def enter():
            with open(f"/proc/{self.host.space.holder.pid}/ns/net") as namespace:
                assert ctypes.CDLL(None).setns(namespace.fileno(), 0) == 0

        with ThreadPoolExecutor(1, initializer=enter) as pool:
            return pool.submit(self.deploy_remotely, line, **options).result()


@pytest.fixture(scope="module", params=["20.10", "28", "28 containerd"])
def laptop(request, tmp_path_factory):
    release, _, store = request.param.partition(" ")
    with (
        swarm_lab(tmp_path_factory.mktemp("layers"), (1,), engines={1: release}, agents=False) as lab,
        pytest.MonkeyPatch.context() as patch,
    ):
        patch.setattr(new_layers, "MIN_SKIPPED_BYTES", 1)
        patch.setattr(new_layers, "PROBE_TIMEOUT_S", 60)
        if store:
            restart_engine(lab[1], containerd_store=True)
        found = Laptop(lab[1])
        if release == "20.10":
            found.environment["PATH"] = os.defpath
        found.deploy("first")
        assert ("push" in found.verbs, "save" in found.verbs) == (bool(store), not store)
        found.deploy("second")  # the classic store compresses each layer once
        yield found


def test_only_the_new_layer_is_read(laptop, monkeypatch):
    copy, read = Scratch.copy, []
    monkeypatch.setattr(Scratch, "copy", lambda *words: read.append(copy(*words)) or read[-1])
    planned = laptop.deploy("changed", dry_run=True)
    assert laptop.deploy("changed") == planned
    assert "save" not in laptop.verbs
    assert 0 < sum(blob.size for blob in read) < 100_000
    assert "127.0.0.1" not in laptop.host.docker("images", "--digests")


def test_remote_engine_saves_the_same_image_and_never_pushes(laptop):
    planned = laptop.deploy("remote", dry_run=True)
    assert laptop.deploy_remotely("remote") == planned
    assert ("save" in laptop.verbs, "push" in laptop.verbs) == (True, False)


def test_skipped_layer_that_is_damaged_is_uploaded_again(laptop):
    digest, base = max(laptop.store.blobs.items(), key=lambda blob: len(blob[1]))
    laptop.store.blobs[digest] = bytes(len(base))
    laptop.deploy("repaired")
    assert "push" in laptop.verbs
    assert laptop.store.blobs[digest] == base


@pytest.mark.parametrize(
    ("name", "value"), [("PUSH_TIMEOUT_S", 0.001), ("summarise_config", repr)], ids=["timeout", "other image"]
)
def test_failed_push_is_replaced_by_a_save(laptop, monkeypatch, name, value):
    monkeypatch.setattr(new_layers, name, value)
    assert laptop.deploy(name).partition("@")[2] in laptop.store.names.values()
    assert {"push", "save"} <= set(laptop.verbs)
    assert "127.0.0.1" not in laptop.host.docker("images", "--digests")
