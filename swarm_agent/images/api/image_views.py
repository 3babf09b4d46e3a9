"""The JSON of ``/swarm-agent/images``."""

from __future__ import annotations

from collections import defaultdict
from typing import Any

import msgspec

from swarm_agent.core.api.answers import ApiAnswer
from swarm_agent.core.api.views import time_text
from swarm_agent.core.objects.stored.image_records import StoredImage
from swarm_agent.core.store import View
from swarm_agent.images import catalog, retention


class ImagePlatformView(ApiAnswer, frozen=True, kw_only=True):
    os: str = msgspec.field(name="OS")
    architecture: str
    variant: str


class StoredImageView(ApiAnswer, frozen=True, kw_only=True):
    """Holders are host names. Services have a kept revision that uses the image.

    Current are those whose present spec uses it. PushedAt is the last push, even if it changed nothing.
    """

    repository: str
    tags: list[str]
    digest: str
    size: int
    platforms: list[ImagePlatformView]
    holders: list[str]
    services: list[str]
    current: list[str]
    pushed_at: str
    blobs: dict[str, int]
    inputs: str  # identifies what it was built from


class ImagePushedView(ApiAnswer, frozen=True, kw_only=True):
    """Reference is the name with the digest, for a service's spec."""

    name: str
    digest: str
    reference: str
    size: int
    platforms: list[ImagePlatformView]
    holders: list[str]
    changed: bool


class ImageRemovedView(ApiAnswer, frozen=True, kw_only=True):
    untagged: list[str]
    deleted: list[str]


class BlobView(ApiAnswer, frozen=True, kw_only=True):
    digest: str
    size: int


class BlobProgressView(BlobView, frozen=True, kw_only=True):
    """Offset is the number of bytes that this manager has."""

    offset: int


class MissingBlobsView(ApiAnswer, frozen=True, kw_only=True):
    missing: list[BlobProgressView]
    held: list[BlobView]
    can_fetch: bool  # always true


class FetchedLayersView(ApiAnswer, frozen=True, kw_only=True):
    fetched: list[BlobView]


def list_platforms(image: StoredImage) -> list[ImagePlatformView]:
    return [
        ImagePlatformView(os=p.os, architecture=p.architecture, variant=p.variant) for p in image.platforms
    ]


def list_hostnames(view: View, image: StoredImage) -> list[str]:
    return sorted(node.description.hostname or node.id for node in catalog.list_holders(view, image))


def list_images(view: View) -> list[StoredImageView]:
    users: dict[str, set[str]] = defaultdict(set)
    for reference, service_id in retention.list_references(view):
        if (service := view.services.get(service_id)) is not None:
            users[reference].add(service.spec.name or service_id)
    current: dict[str, set[str]] = defaultdict(set)
    for service in view.services.all():
        for reference in catalog.list_images(service.spec):
            current[catalog.normalize(reference)].add(service.spec.name or service.id)
    return [
        StoredImageView(
            repository=image.repository,
            tags=list(image.tags),
            digest=image.digest,
            size=image.size,
            platforms=list_platforms(image),
            holders=list_hostnames(view, image),
            services=sorted({user for name in (image.id, *image.names) for user in users[name]}),
            current=sorted({user for name in (image.id, *image.names) for user in current[name]}),
            pushed_at=time_text(image.pushed_at),
            blobs=image.blobs,
            inputs=image.inputs,
        )
        for image in sorted(view.images.all(), key=lambda image: (image.repository, -image.pushed_at))
    ]


def describe_distribution(view: View, reference: str) -> dict[str, Any]:
    """Return what Docker's ``/distribution/NAME/json`` would. Raises NotFound."""
    image = catalog.get_image(view, reference)
    descriptor = {"mediaType": image.media_type, "digest": image.digest, "size": image.blobs[image.digest]}
    return {"Descriptor": descriptor, "Platforms": msgspec.to_builtins(image.platforms)}
