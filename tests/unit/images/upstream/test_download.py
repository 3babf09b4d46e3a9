"""Real skopeo, old and new, copies from a registry on the loopback interface into a real blob store."""

import asyncio
import json
import os
import threading

import pytest

from swarm_agent.core.objects import limits, registries
from swarm_agent.core.objects.errors import SwarmError
from swarm_agent.core.store import Store
from swarm_agent.data.node import processes
from swarm_agent.data.placement.volume_images import list_volume_images
from swarm_agent.images.copies import ImageContext
from swarm_agent.images.disk import BlobDisk
from swarm_agent.images.manifests import OCI_INDEX, OCI_MANIFEST
from swarm_agent.images.service import ImageService
from swarm_agent.images.upstream import download, skopeo
from tests.cluster import programs
from tests.lib import upstream_registry
from tests.lib.sim_images import MadeImage, describe, digest_of, make_layer

pytestmark = pytest.mark.part("programs")

INFO = {"RegistryConfig": {"InsecureRegistryCIDRs": ["127.0.0.0/8"]}}
LAYER = make_layer(1, 2_000_000)


@pytest.fixture(autouse=True, params=["installed", "old"])
def skopeo_release(request, monkeypatch):
    if request.param == "old":
        monkeypatch.setenv("PATH", f"{programs.require('old-skopeo')}/usr/bin:{os.environ['PATH']}")


@pytest.fixture
def registry(tmp_path, monkeypatch):
    for name in ("http_proxy", "https_proxy", "HTTP_PROXY", "HTTPS_PROXY"):
        monkeypatch.delenv(name, raising=False)
    with upstream_registry.Registry(tmp_path / "served") as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield server
        server.released.set()
        server.shutdown()


def copy(registry, image, logins=(), info=INFO, platforms=(("linux", "amd64"),), proven=None):
    async def run():
        context = ImageContext("node", Store(), None, None, None, None, None, list_volume_images)
        images = ImageService(context, BlobDisk(registry.folder.parent / "images"))
        name = f"127.0.0.1:{registry.server_port}/team/web@{image.digest}"
        try:
            return await download.ImageDownload(images, name, set(proven or ()), lambda: None).run(
                logins, frozenset(platforms), info
            )
        finally:
            await images.stop()

    try:
        return asyncio.run(run())
    finally:
        assert not list(registry.folder.parent.glob("images/upstream/*"))


def read_stored(registry):
    return {
        f"sha256:{path.name}": path.read_bytes() for path in registry.folder.parent.glob("images/sha256/*")
    }


def test_docker_manifest_keeps_its_digest_and_the_password_is_on_no_command_line(registry, monkeypatch):
    image, commands, run = MadeImage(LAYER, LAYER), [], processes.run
    manifest = json.loads(image.blobs.pop(image.digest))
    config = {**manifest["config"], "mediaType": "application/vnd.docker.container.image.v1+json"}
    layer = describe(LAYER, "application/vnd.docker.image.rootfs.diff.tar.gzip")
    image.set_root(
        "application/vnd.docker.distribution.manifest.v2+json", config=config, layers=[layer, layer]
    )
    upstream_registry.fill(registry.folder, image)
    registry.login = "ci:s3cret"
    monkeypatch.setattr(
        processes, "run", lambda argv, **more: commands.append((argv, more)) or run(argv, **more)
    )
    with pytest.raises(SwarmError, match="unauthorized"):
        copy(registry, image)
    logins = [registries.header({"username": "ci", "password": one}) for one in ("revoked", "s3cret")]
    assert copy(registry, image, logins).digest == image.digest
    assert read_stored(registry) == image.blobs
    assert "s3cret" not in str(commands)
    assert "Y2k6czNjcmV0" not in str(commands)


def test_only_the_nodes_platforms_are_copied_and_each_once(registry):
    amd, arm = MadeImage(LAYER), MadeImage(make_layer(2), architecture="arm64")
    attestation, index = MadeImage(b"{}", architecture="unknown", os="unknown"), MadeImage()
    statement = json.loads(attestation.blobs.pop(attestation.digest))
    statement["layers"][0]["mediaType"] = "application/vnd.in-toto+json"
    attestation.set_root(OCI_MANIFEST, config=statement["config"], layers=statement["layers"])
    children = [
        {**describe(one.root, OCI_MANIFEST), "platform": one.platform} for one in (arm, amd, attestation)
    ]
    children[2]["annotations"] = {"vnd.docker.reference.digest": amd.digest}
    index.blobs.clear()
    index.set_root(OCI_INDEX, manifests=children)
    upstream_registry.fill(registry.folder, amd, arm, attestation, index)
    assert [str(one) for one in copy(registry, index).platforms] == ["linux/amd64"]
    assert read_stored(registry) == amd.blobs | attestation.blobs | index.blobs
    both = [("linux", "amd64"), ("linux", "arm64")]
    assert len(copy(registry, index, platforms=both, proven=read_stored(registry)).platforms) == 2
    assert upstream_registry.count_requests(registry.folder, digest_of(LAYER)) == 1
    with pytest.raises(SwarmError, match="it has no image for linux/s390x"):
        copy(registry, index, platforms=[("linux", "s390x")])


def make_attested_index(image):
    """Return an index and its attestation, which is an OCI artifact as from BuildKit 0.32 on."""
    attestation, index, statement = MadeImage(), MadeImage(), b'{"predicate": {}}'
    attestation.blobs = {digest_of(data): data for data in (b"{}", statement)}
    attestation.set_root(
        OCI_MANIFEST,
        artifactType="application/vnd.docker.attestation.manifest.v1+json",
        config={**describe(b"{}", "application/vnd.oci.empty.v1+json"), "data": "e30="},
        layers=[describe(statement, "application/vnd.in-toto+json")],
        subject=describe(image.root, OCI_MANIFEST),
    )
    attests = {
        **describe(attestation.root, OCI_MANIFEST),
        "platform": {"os": "unknown", "architecture": "unknown"},
        "annotations": {
            "vnd.docker.reference.digest": image.digest,
            "vnd.docker.reference.type": "attestation-manifest",
        },
    }
    index.blobs.clear()
    index.set_root(
        OCI_INDEX, manifests=[{**describe(image.root, OCI_MANIFEST), "platform": image.platform}, attests]
    )
    return index, attestation


def test_attestation_that_is_an_artifact_is_stored(registry):
    image = MadeImage(LAYER)
    index, attestation = make_attested_index(image)
    upstream_registry.fill(registry.folder, image, attestation, index)
    stored = copy(registry, index)
    assert [str(one) for one in stored.platforms] == ["linux/amd64"]
    assert read_stored(registry) == image.blobs | attestation.blobs | index.blobs
    assert stored.blobs.keys() == read_stored(registry).keys()


def test_copy_fails_without_its_attestation(registry):
    image = MadeImage(LAYER)
    index, _ = make_attested_index(image)
    upstream_registry.fill(registry.folder, image, index)
    with pytest.raises(SwarmError, match=r"manifest.unknown"):
        copy(registry, index)


def test_manifest_that_skopeo_has_changed_is_rejected(registry, monkeypatch):
    image, original = MadeImage(LAYER), skopeo.Skopeo.download

    async def convert(program, digest, folder):
        await original(program, digest, folder)
        (folder / "manifest.json").write_bytes(image.root.replace(b": 2", b":2 ", 1))

    monkeypatch.setattr(skopeo.Skopeo, "download", convert)
    upstream_registry.fill(registry.folder, image)
    with pytest.raises(SwarmError, match="skopeo changed the manifest"):
        copy(registry, image)


def test_stored_layer_of_another_repository_is_not_used(registry):
    image = MadeImage(LAYER)
    upstream_registry.fill(registry.folder, image)
    copy(registry, image)
    (registry.folder / digest_of(LAYER)).unlink()
    with pytest.raises(SwarmError, match="skopeo failed"):
        copy(registry, image)


@pytest.mark.parametrize(
    ("fault", "error"),
    [
        ("hang", "the registry sent no data"),
        ("limit", "toomanyrequests"),
        ("damage", "(?i)digest did not match"),
        ("full", "no space for the image"),
        ("secure", "HTTP response to HTTPS client|does not look like a TLS"),
    ],
)
def test_failure_names_its_cause(registry, monkeypatch, fault, error):
    image = MadeImage(LAYER)
    upstream_registry.fill(registry.folder, image)
    registry.fault = fault
    if fault == "hang":
        monkeypatch.setattr(download, "SILENCE_S", 5)
    elif fault == "damage":
        (registry.folder / digest_of(LAYER)).write_bytes(LAYER[::-1])
    elif fault == "full":
        monkeypatch.setattr(limits, "IMAGE_RESERVE", 1 << 60)
        monkeypatch.setattr(limits, "SMALL_UPLOAD_RESERVE", 1 << 60)
    with pytest.raises(SwarmError, match=error):
        copy(registry, image, info={} if fault == "secure" else INFO)
    assert digest_of(LAYER) not in read_stored(registry)
