"""``/swarm-agent/images``: uploads to this manager. ``images.api.image_writes`` writes the records."""

from __future__ import annotations

import asyncio
import zlib
from collections.abc import AsyncIterator, Mapping
from typing import TypeVar

import msgspec

from swarm_agent.access.api.scoped_backend import ScopedBackend, open_for_image
from swarm_agent.access.identities.authentication import AccessRefused
from swarm_agent.core.api.backend import Reader
from swarm_agent.core.api.leader.execute import at_leader
from swarm_agent.core.api.query import flag
from swarm_agent.core.api.write_keys import KEY_HEADER
from swarm_agent.core.http.server import HttpError, Request, Response, json_response
from swarm_agent.core.objects import limits
from swarm_agent.core.objects.commands import CommitImage, RemoveImage
from swarm_agent.core.objects.errors import UNDECODABLE
from swarm_agent.core.objects.images import is_image_id, is_uploaded, parse_image
from swarm_agent.core.objects.registries import login_for, repository
from swarm_agent.core.system import slowness
from swarm_agent.images import catalog
from swarm_agent.images.api import image_views
from swarm_agent.images.api.image_views import BlobProgressView, BlobView, FetchedLayersView, MissingBlobsView
from swarm_agent.images.api.scoped_images import open_images
from swarm_agent.images.blobs import PIECE, BlobInventory
from swarm_agent.images.service import BlobsMissing
from swarm_agent.images.upstream.base_layers import LayerFetch

T = TypeVar("T")

UPLOAD_SILENCE_S = 120.0
INFO_TIMEOUT_S = 5.0
MAX_INPUTS = 200
_GZIP = zlib.MAX_WBITS | 16


class _Json(msgspec.Struct, frozen=True, rename="pascal", forbid_unknown_fields=True):
    pass


class BlobRequest(_Json, frozen=True):
    """Size is 0 if it is unknown."""

    digest: str
    size: int = 0


class MissingBlobsRequest(_Json, frozen=True):
    """All blobs of one image."""

    blobs: tuple[BlobRequest, ...]


class FetchLayersRequest(_Json, frozen=True):
    """Blobs are uncompressed layers with their sizes. Those that Image has for Platform are fetched."""

    image: str
    platform: str
    blobs: tuple[BlobRequest, ...]


class CommitImageRequest(_Json, frozen=True):
    """Digest is that of an uploaded manifest or index."""

    name: str
    digest: str


async def list_(backend: Reader, request: Request) -> Response:  # noqa: ARG001
    return json_response(image_views.list_images(backend.store))


async def find_missing(backend: Reader, request: Request) -> Response:
    blobs = {one.digest: one.size for one in (await _read(request, MissingBlobsRequest)).blobs}
    found = await open_images(backend).survey(blobs)
    held = [BlobView(digest=digest, size=size) for digest, size in found.held.items()]
    missing = {digest: size for digest, size in blobs.items() if digest not in found.held}
    return json_response(MissingBlobsView(missing=_list_progress(missing, found), held=held, can_fetch=True))


async def fetch_layers(backend: Reader, request: Request) -> Response:
    """A deployer may name only the images of its policy, which it could also run."""
    given = await _read(request, FetchLayersRequest)
    if parse_image(given.image) is None or is_image_id(given.image) or is_uploaded(given.image):
        raise HttpError(400, f"{given.image[:200]!r} is not the name of an image in a registry")
    system, architecture, *_ = (*given.platform.split("/"), "")
    if not system or not architecture:
        raise HttpError(400, f"invalid platform {given.platform[:40]!r}: expected one like linux/amd64")
    allowed = open_for_image(backend, given.image)
    if isinstance(allowed, ScopedBackend):
        raise AccessRefused(f"{repository(given.image)} is not in the policy's images")
    info = await allowed.engine.call("GET", "/info", timeout_s=INFO_TIMEOUT_S)
    fetch = LayerFetch(open_images(backend), {one.digest: one.size for one in given.blobs})
    login = login_for(given.image, allowed.store.logins.get)
    fetched = await fetch.run(given.image, (system, architecture), login, info)
    return json_response(FetchedLayersView(fetched=[BlobView(digest=d, size=n) for d, n in fetched.items()]))


async def get_blob(backend: Reader, request: Request, wanted: str) -> Response:
    if "length" in request.query or "offset" in request.query:
        offset, length = _parse_number(request, "offset", "0"), _parse_number(request, "length", "")
        if length > limits.IMAGE_DOCUMENT:
            raise HttpError(400, f"the parameter length may be at most {limits.IMAGE_DOCUMENT}")
        data = await open_images(backend).read_range(wanted, offset, length)
    else:
        data = await open_images(backend).read_document(wanted)
    headers = ("Content-Type", "application/octet-stream"), ("X-Content-Type-Options", "nosniff")
    return Response(200, data, headers)


async def put_blob(backend: Reader, request: Request, wanted: str) -> Response:
    size, offset = _parse_number(request, "size", ""), _parse_number(request, "offset", "0")
    pieces, encoding = _receive(request), request.header("Content-Encoding").lower()
    if encoding == "gzip":
        pieces = _decompress(pieces)
    elif encoding not in ("", "identity"):
        raise HttpError(415, f"Content-Encoding {encoding[:40]!r} is not supported: use gzip or none")
    offset = await open_images(backend).receive(wanted, size, offset, pieces)
    progress = BlobProgressView(digest=wanted, size=size, offset=offset)
    return json_response(progress, 201 if offset == size else 202)


async def commit(backend: Reader, request: Request) -> Response:
    given = await _read(request, CommitImageRequest)
    name, tag = catalog.parse_name(given.name)
    if len(inputs := request.query.get("inputs", "")) > MAX_INPUTS:
        raise HttpError(400, f"the field inputs may have at most {MAX_INPUTS} characters")
    try:
        image = await open_images(backend).prepare(name, given.digest)
    except BlobsMissing as err:
        missing = _list_progress(err.blobs, await open_images(backend).survey(err.blobs))
        return json_response({"message": str(err), "Missing": missing}, err.http_status)
    image = msgspec.structs.replace(image, built=image.built or flag(request, "built"), inputs=inputs)
    return await at_leader(backend, request, CommitImage(image, tag), request.header(KEY_HEADER))


async def parse_remove(backend: Reader, request: Request, wanted: str) -> RemoveImage:  # noqa: ARG001
    return RemoveImage(wanted)


def _list_progress(blobs: Mapping[str, int], found: BlobInventory) -> list[BlobProgressView]:
    offsets = {d: n for d, n in found.partial.items() if d in blobs and (not blobs[d] or n <= blobs[d])}
    return [BlobProgressView(digest=d, size=size, offset=offsets.get(d, 0)) for d, size in blobs.items()]


async def _receive(request: Request) -> AsyncIterator[bytes]:
    pieces = request.body_pieces()
    while True:
        try:
            async with slowness.timeout(UPLOAD_SILENCE_S):  # its OSError closes the connection
                piece = await anext(pieces)
        except StopAsyncIteration:
            return
        yield piece


async def _decompress(pieces: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
    decoder = zlib.decompressobj(_GZIP)
    try:
        async for piece in pieces:
            data = decoder.decompress(piece, PIECE)
            while data:
                yield data
                await asyncio.sleep(0)
                data = b"" if decoder.eof else decoder.decompress(decoder.unconsumed_tail, PIECE)
            if decoder.unused_data:
                raise HttpError(400, "the body has data after its gzip stream")
    except zlib.error as err:
        raise HttpError(400, f"the body is not valid gzip: {err}") from err
    if not decoder.eof:
        raise HttpError(400, "the body's gzip stream is truncated")


def _parse_number(request: Request, name: str, default: str) -> int:
    text = request.query.get(name, default)
    if not (text.isascii() and text.isdigit() and len(text) < 19):
        raise HttpError(400, f"{name} must be a number of bytes, not {text[:40]!r}")
    return int(text)


async def _read(request: Request, into: type[T]) -> T:
    body = await request.body()
    try:
        return msgspec.json.decode(body, type=into)
    except UNDECODABLE as err:
        raise HttpError(400, f"invalid request: {err}") from err
