"""Reads OCI and Docker manifests, indexes and configurations. Pure."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Annotated, TypeVar

import msgspec

from swarm_agent.core.http.server import HttpError
from swarm_agent.core.objects import image_facts, limits
from swarm_agent.core.objects.errors import UNDECODABLE
from swarm_agent.core.objects.stored.image_records import ImagePlatform
from swarm_agent.core.objects.units import format_bytes

T = TypeVar("T")

OCI_MANIFEST = "application/vnd.oci.image.manifest.v1+json"
OCI_INDEX = "application/vnd.oci.image.index.v1+json"
_MANIFESTS = (OCI_MANIFEST, "application/vnd.docker.distribution.manifest.v2+json")
_INDEXES = (OCI_INDEX, "application/vnd.docker.distribution.manifest.list.v2+json")
MEDIA_TYPES = (*_INDEXES, *_MANIFESTS)
_CONFIGS = (
    "application/vnd.oci.image.config.v1+json",
    "application/vnd.docker.container.image.v1+json",
    "application/octet-stream",  # from early Docker releases
    "",
)
_DIGEST = re.compile(r"sha256:[0-9a-f]{64}")
_Word = Annotated[str, msgspec.Meta(pattern=r"^[\w.-]{0,32}\Z")]


class _Platform(msgspec.Struct, frozen=True):
    os: _Word
    architecture: _Word
    variant: _Word | None = None


class _Configuration(msgspec.Struct, frozen=True):
    config: dict[str, object] | None = None


class _RootFs(msgspec.Struct, frozen=True):
    diff_ids: tuple[str, ...] | None = None


class _Layers(msgspec.Struct, frozen=True):
    rootfs: _RootFs


class OciDescriptor(msgspec.Struct, frozen=True, rename="camel"):
    digest: str
    size: Annotated[int, msgspec.Meta(ge=0)]
    urls: tuple[str, ...] | None = None
    media_type: str | None = None


class OciManifest(msgspec.Struct, frozen=True, rename="camel"):
    """A manifest, or an index if it has no ``config``."""

    schema_version: int
    media_type: str = ""
    config: OciDescriptor | None = None
    layers: tuple[OciDescriptor, ...] | None = None
    manifests: tuple[OciDescriptor, ...] = ()

    @property
    def descriptors(self) -> tuple[OciDescriptor, ...]:
        return (self.config, *(self.layers or ())) if self.config else self.manifests

    @property
    def is_artifact(self) -> bool:
        """Whether it describes something that cannot run, such as an attestation or a signature."""
        return self.config is not None and (self.config.media_type or "") not in _CONFIGS


def is_digest(text: str) -> bool:
    return _DIGEST.fullmatch(text) is not None


def check_digest(text: str) -> None:
    """Raise unless this is a digest. Nothing else from a client becomes part of a path."""
    if not is_digest(text):
        raise HttpError(400, f"invalid digest {text[:80]!r}: expected sha256: and 64 lower-case hex digits")


def check_blobs(blobs: Mapping[str, int]) -> None:
    """Raise unless these sizes by digest are valid, and within the limits of an image."""
    if len(blobs) > limits.IMAGE_BLOBS:
        raise HttpError(413, f"the image has {len(blobs)} blobs, and the limit is {limits.IMAGE_BLOBS}")
    for digest, size in blobs.items():
        check_digest(digest)
        if size < 0:
            raise HttpError(400, f"the size of {digest} is negative")
    if (total := sum(blobs.values())) > limits.IMAGE_BYTES:
        raise HttpError(
            413, f"the image has {format_bytes(total)}, and the limit is {format_bytes(limits.IMAGE_BYTES)}"
        )


def check_document_size(digest: str, size: int) -> None:
    if size > limits.IMAGE_DOCUMENT:
        raise HttpError(
            400,
            f"{digest} has {format_bytes(size)}, but a manifest or configuration may have at most "
            f"{format_bytes(limits.IMAGE_DOCUMENT)}",
        )


def parse_manifest(digest: str, data: bytes) -> OciManifest:
    """Return a manifest or index, with its media type filled in."""
    found = _decode(digest, data, OciManifest, "manifest")
    allowed = _MANIFESTS if found.config else _INDEXES
    media_type = found.media_type or allowed[0]
    if found.schema_version != 2 or media_type not in allowed or bool(found.config) == bool(found.manifests):
        raise HttpError(400, f"{digest} is not an OCI or Docker schema 2 manifest or index")
    check_blobs(dict.fromkeys((one.digest for one in found.descriptors), 0))
    if any(one.urls for one in found.descriptors):
        raise HttpError(400, f"{digest} refers to foreign layers, which engines would fetch from elsewhere")
    return msgspec.structs.replace(found, media_type=media_type)


def parse_platform(digest: str, config: bytes) -> ImagePlatform:
    found = _decode(digest, config, _Platform, "configuration")
    return ImagePlatform(os=found.os, architecture=found.architecture, variant=found.variant or "")


def parse_diff_ids(digest: str, config: bytes) -> tuple[str, ...]:
    """Return the digests of an image's layers after decompression."""
    return _decode(digest, config, _Layers, "configuration").rootfs.diff_ids or ()


def parse_facts(digest: str, config: bytes) -> image_facts.ImageFacts:
    try:
        return image_facts.parse_facts(_decode(digest, config, _Configuration, "configuration").config)
    except UNDECODABLE as err:
        raise HttpError(400, f"{digest} is not an image configuration: {err}") from err


def _decode(digest: str, data: bytes, kind: type[T], what: str) -> T:
    try:
        return msgspec.json.decode(data, type=kind)
    except UNDECODABLE as err:
        raise HttpError(400, f"{digest} is not an image {what}: {err}") from err
