"""The requests to the managers' image store."""

from __future__ import annotations

import json
import zlib
from collections.abc import Mapping
from typing import Any, NamedTuple, Protocol

from swarm_agent.core.objects.json_types import Json
from swarm_agent.images.builds.errors import ImageIncomplete, ImageRequestFailed
from swarm_agent.images.builds.manifests import summarise_config
from swarm_agent.images.builds.names import format_platform

IMAGES = "/swarm-agent/images"
TIMEOUT_S = 120.0
COMMIT_TIMEOUT_S = 3600.0  # a second manager copies the image meanwhile
FETCH_TIMEOUT_S = 3600.0  # the manager gives up on a slow registry within seconds
_SAMPLE_BYTES = 64 << 10
_COMPRESSION = 4  # within 4% of a registry's layers, in half the time


class ApiTransport(Protocol):
    """A way to a manager's API. ``piece_bytes``: how much of a blob one request carries."""

    piece_bytes: int
    is_remote: bool

    def request(
        self, method: str, target: str, body: bytes | None, headers: Mapping[str, str], timeout_s: float
    ) -> tuple[int, bytes]:
        """Return the response's status and body. Raises ImageRequestFailed if there is none."""


class EncodedPiece(NamedTuple):
    """A piece of a blob as it is sent."""

    data: bytes
    is_compressed: bool


class NamedImage(NamedTuple):
    """``inputs``: the identity of its build's inputs; "" if it has none."""

    digest: str
    inputs: str


class ImageStoreClient:
    """All methods raise ImageRequestFailed."""

    def __init__(self, transport: ApiTransport) -> None:
        self.transport = transport
        self._documents: dict[str, Json] = {}

    def call(self, method: str, target: str, body: Any = None, timeout_s: float = TIMEOUT_S) -> Any:
        data = None if body is None else json.dumps(body).encode()
        headers = {} if body is None else {"Content-Type": "application/json"}
        return _decode(*self.transport.request(method, target, data, headers, timeout_s))

    def list_platforms(self) -> list[str]:
        """Return the platforms of the swarm's nodes."""
        found = [(node.get("Description") or {}).get("Platform") or {} for node in self.call("GET", "/nodes")]
        return sorted({format_platform(p["OS"], p["Architecture"]) for p in found if p.get("Architecture")})

    def list_named(self) -> dict[str, NamedImage]:
        """Return the uploaded images by name and tag."""
        return {
            f"{image['Repository']}:{tag}": NamedImage(image["Digest"], image["Inputs"])
            for image in self.call("GET", IMAGES)
            for tag in image["Tags"]
        }

    def summarise(self, digest: str) -> list[str]:
        """Return the summaries of a stored image's platforms, sorted; none if the managers lack a part."""
        try:
            root = self._read(digest)
            manifests = [self._read(child["digest"]) for child in root.get("manifests", ())] or [root]
            return sorted(summarise_config(self._read(each["config"]["digest"])) for each in manifests)
        except ImageRequestFailed as err:
            if err.status != 404:
                raise
            return []

    def _read(self, digest: str) -> Json:
        if digest not in self._documents:
            self._documents[digest] = self.call("GET", f"{IMAGES}/blobs/{digest}")
        return self._documents[digest]

    def find_sizes(self, digests: list[str]) -> dict[str, int]:
        """Return the sizes of those blobs that the swarm has."""
        response = self.call("POST", f"{IMAGES}/missing", {"Blobs": [{"Digest": each} for each in digests]})
        return {blob["Digest"]: blob["Size"] for blob in response["Held"]}

    def find_missing(self, sizes: Mapping[str, int]) -> dict[str, int]:
        """Return the blobs that the swarm lacks, each with the offset at which its upload continues."""
        blobs = [{"Digest": digest, "Size": size} for digest, size in sizes.items()]
        return _read_offsets(self.call("POST", f"{IMAGES}/missing", {"Blobs": blobs}))

    def fetch_layers(self, image: str, platform: str, sizes: Mapping[str, int]) -> set[str]:
        """Have the manager fetch those of these layers that a registry's image has, and return them."""
        blobs = [{"Digest": digest, "Size": size} for digest, size in sizes.items()]
        body = {"Image": image, "Platform": platform, "Blobs": blobs}
        response = self.call("POST", f"{IMAGES}/fetch", body, FETCH_TIMEOUT_S)
        return {blob["Digest"] for blob in response["Fetched"]}

    def encode(self, piece: bytes) -> EncodedPiece:
        """Compress a piece where that saves time. Any thread may call this."""
        if self.transport.is_remote and _is_compressible(piece):
            return EncodedPiece(zlib.compress(piece, _COMPRESSION, wbits=31), is_compressed=True)
        return EncodedPiece(piece, is_compressed=False)

    def send(self, digest: str, size: int, offset: int, piece: EncodedPiece) -> bool:
        """Upload a piece of a blob, and return whether the blob is complete."""
        headers = {"Content-Type": "application/octet-stream"}
        if piece.is_compressed:
            headers["Content-Encoding"] = "gzip"
        target = f"{IMAGES}/blobs/{digest}?size={size}&offset={offset}"
        status, data = self.transport.request("PUT", target, piece.data, headers, TIMEOUT_S)
        _decode(status, data)
        return status != 202

    def commit(self, name: str, digest: str, *, built: bool = False, inputs: str = "") -> Json:
        """Give an uploaded image its name, and wait until two managers hold it.

        ``built`` marks the build of a deployment, whose name does not keep it on a full disk.
        ``inputs`` identifies what it was built from.
        """
        target = f"{IMAGES}?built=1{inputs and '&inputs='}{inputs}" if built else IMAGES
        image: Json = self.call("POST", target, {"Name": name, "Digest": digest}, COMMIT_TIMEOUT_S)
        return image


def _read_offsets(response: Json) -> dict[str, int]:
    return {blob["Digest"]: blob["Offset"] for blob in response["Missing"]}


def _is_compressible(piece: bytes) -> bool:
    step = max(_SAMPLE_BYTES, len(piece) // 4)
    sample = b"".join(piece[start : start + _SAMPLE_BYTES] for start in range(0, len(piece), step))
    return len(zlib.compress(sample, 1)) < 0.8 * len(sample)


def _decode(status: int, data: bytes) -> Any:
    try:
        document = json.loads(data) if data.strip() else None
    except ValueError as err:
        raise ImageRequestFailed(
            f"the response with status {status} is not JSON: {data[:200]!r}", status
        ) from err
    if status >= 300:
        message = document.get("message") if isinstance(document, dict) else None
        if message and isinstance(document, dict) and "Missing" in document:
            raise ImageIncomplete(message, _read_offsets(document))
        raise ImageRequestFailed(message or f"the request failed with status {status}", status)
    return document
