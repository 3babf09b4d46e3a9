"""Uploads saved images: only the blobs that the swarm lacks, from where an earlier attempt stopped."""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from http import HTTPStatus
from typing import NamedTuple, Protocol

from swarm_agent.images.builds.archive import SavedImage
from swarm_agent.images.builds.bases import BaseFetcher, BaseImage
from swarm_agent.images.builds.blobs import FileRange, Scratch
from swarm_agent.images.builds.errors import ImageError, ImageIncomplete, ImageRequestFailed, LayerMissing
from swarm_agent.images.builds.manifests import compute_digest, write_index, write_manifest
from swarm_agent.images.builds.names import is_compatible
from swarm_agent.images.builds.store_client import EncodedPiece, ImageStoreClient

RETRY_DELAYS_S = (0.0, 1.0, 2.0, 4.0, 8.0)  # between attempts that make no progress
DECOMPRESSION_THREADS = 4
PIECES_AHEAD = 2  # compressed while another one is sent
_DONE = -1  # as an offset; one that equals the size still needs a request, which verifies the blob
_TRANSIENT = (0, 409, 502, 503, 504)  # 409: another offset is due, or a blob was lost before the commit


class UploadProgress(Protocol):
    def note(self, text: str) -> None:
        """Show a line."""

    def advance(self, name: str, done: int, total: int) -> None:
        """Show how many of an image's missing bytes the swarm has by now."""


class PreparedImage(NamedTuple):
    """``sizes``: of all blobs, by digest. ``sources``: their data as the archive has it."""

    digest: str
    sizes: dict[str, int]
    sources: dict[str, FileRange | bytes | None]
    layers: frozenset[str]


class _Piece(NamedTuple):
    digest: str
    offset: int
    end: int
    encoded: Future[EncodedPiece]


def format_size(size: int) -> str:
    """In decimal units, as Docker shows images."""
    for unit, factor in (("GB", 10**9), ("MB", 10**6), ("kB", 10**3)):
        if size >= factor:
            return f"{size / factor:.1f} {unit}"
    return f"{size} B"


def select_platforms(name: str, images: Sequence[SavedImage], nodes: Sequence[str]) -> list[SavedImage]:
    """Return those platforms of an image that a node can run. Raises ImageError if there are none."""
    usable = [image for image in images if any(is_compatible(image.platform, node) for node in nodes)]
    if not usable:
        found = ", ".join(sorted({image.platform for image in images}))
        raise ImageError(
            f"{name} is for {found}, but the nodes are {', '.join(nodes)}: build or pull it with --platform"
        )
    # An engine may have the manifest of a platform without its layers.
    return [image for image in usable if all(data is not None for _, data in image.layers)] or usable


class Uploader:
    """All methods raise ImageError."""

    def __init__(
        self,
        store: ImageStoreClient,
        scratch: Scratch,
        progress: UploadProgress,
        sleep: Callable[[float], None] = time.sleep,
    ) -> None:
        self._store = store
        self._scratch = scratch
        self._progress = progress
        self._sleep = sleep
        self._decompressed: dict[str, FileRange] = {}
        self._fetcher = BaseFetcher(store, progress.note)
        self._unverified: set[str] = set()  # layers whose first bytes may have come from a registry

    def prepare(self, name: str, images: Sequence[SavedImage]) -> PreparedImage:
        """Compute the digest of an image with these platforms. This changes nothing in the swarm."""
        layers = {digest: data for image in images for digest, data in image.layers}
        unsized = [digest for digest, data in layers.items() if data is None or data.is_compressed()]
        sizes = self._store.find_sizes(unsized) if unsized else {}
        sources: dict[str, FileRange | bytes | None] = dict(layers)
        lacking = [digest for digest in layers if digest not in sizes]
        threads = ThreadPoolExecutor(DECOMPRESSION_THREADS)
        try:
            opened = threads.map(lambda digest: self._open_layer(name, digest, layers[digest]), lacking)
            sizes |= {digest: data.size for digest, data in zip(lacking, opened, strict=True)}
        finally:
            threads.shutdown(wait=False, cancel_futures=True)  # Ctrl-C must not wait for a large layer
        manifests = {
            image.platform: write_manifest(image.config, [(each, sizes[each]) for each, _ in image.layers])
            for image in images
        }
        root = write_index(manifests) if len(manifests) > 1 else manifests[images[0].platform]
        for document in (*(image.config for image in images), *manifests.values(), root):
            sources[compute_digest(document)] = document
            sizes[compute_digest(document)] = len(document)
        return PreparedImage(compute_digest(root), sizes, sources, frozenset(layers))

    def _open_layer(self, name: str, digest: str, data: FileRange | None) -> FileRange:
        if data is None:
            raise LayerMissing(
                f"the archive of {name} is incomplete: it lacks layer {digest}; pull or build the image "
                "again, and save it again"
            )
        if digest not in self._decompressed:
            self._decompressed[digest] = self._scratch.decompress(data, f"layer {digest} of {name}")
        return self._decompressed[digest]

    def upload(
        self,
        name: str,
        image: PreparedImage,
        bases: Iterable[BaseImage] = (),
        *,
        built: bool = False,
        inputs: str = "",
    ) -> None:
        """Upload what is missing and name the image. Returns once two managers hold it, where two exist.

        ``bases`` is read only if the manager is remote, so that fetching their layers spares a network.
        """
        lacked = self._store.find_missing(image.sizes)
        # The offsets are of each blob that needs or needed an upload.
        offsets, is_offset_known = self._fetch_bases(name, image, bases, lacked)
        fetched = lacked.keys() - offsets.keys()
        first = dict(offsets)
        least, failures = _count_remaining(image, offsets), 0
        while True:
            try:
                if not is_offset_known:
                    offsets = dict.fromkeys(offsets, _DONE) | self._store.find_missing(image.sizes)
                first = offsets | first
                self._send(name, image, offsets, _count_remaining(image, first))
                stored = self._store.commit(name, image.digest, built=built, inputs=inputs)
                break
            except ImageRequestFailed as err:
                if err.status not in _TRANSIENT:
                    raise ImageRequestFailed(f"cannot upload {name}: {err}", err.status) from err
                if _count_remaining(image, offsets) < least:
                    least, failures = _count_remaining(image, offsets), 0
                if failures == len(RETRY_DELAYS_S):
                    hint = "repeat the command to continue the upload"
                    raise ImageRequestFailed(f"cannot upload {name}: {err}; {hint}", err.status) from err
                # Only the commit notices that a recorded blob is damaged, or that its holders are down.
                is_offset_known = isinstance(err, ImageIncomplete)
                if isinstance(err, ImageIncomplete):
                    offsets |= {each: at for each, at in err.missing.items() if each in image.sizes}
                self._progress.note(f"{name}: {err}; resuming")
                self._sleep(RETRY_DELAYS_S[failures])
                failures += 1
        spared = format_size(sum(image.sizes[each] for each in fetched))
        self._progress.note(
            f"{name}: uploaded {len(image.layers & first.keys())} of {len(image.layers)} layers "
            f"({format_size(_count_remaining(image, first))}), "
            + (f"fetched {len(fetched)} ({spared}), " if fetched else "")
            + f"held by {', '.join(stored['Holders'])}"
        )

    def _fetch_bases(
        self, name: str, image: PreparedImage, bases: Iterable[BaseImage], offsets: dict[str, int]
    ) -> tuple[dict[str, int], bool]:
        """Return the offsets of the blobs that are missing afterwards, and whether they are up to date."""
        if self._store.transport.is_remote and image.layers & offsets.keys():
            for base in bases:
                missing = {digest: image.sizes[digest] for digest in offsets if digest in image.layers}
                if self._fetcher.fetch(name, base, missing):
                    self._unverified.update(missing)
                    try:
                        offsets = self._store.find_missing(image.sizes)
                    except ImageRequestFailed:  # as during the agent's restart; the upload asks again
                        return offsets, False
        return offsets, True

    def _send(self, name: str, image: PreparedImage, offsets: dict[str, int], total: int) -> None:
        """Upload the blobs from their offsets, and advance these."""
        threads = ThreadPoolExecutor(PIECES_AHEAD)
        try:
            while any(offset != _DONE for offset in offsets.values()):
                for piece in _read_ahead(self._list_pieces(name, image, offsets, threads)):
                    if offsets[piece.digest] == piece.offset:
                        offsets[piece.digest] = self._send_piece(piece, image.sizes[piece.digest])
                        self._progress.advance(name, max(0, total - _count_remaining(image, offsets)), total)
        finally:
            threads.shutdown(wait=False, cancel_futures=True)

    def _list_pieces(
        self, name: str, image: PreparedImage, offsets: dict[str, int], threads: ThreadPoolExecutor
    ) -> Iterator[_Piece]:
        """Yield the missing pieces, and start to compress each."""
        step = self._store.transport.piece_bytes
        for digest, start in list(offsets.items()):
            size, source = image.sizes[digest], image.sources[digest]
            for offset in range(start, max(size, start + 1), step):
                if offsets[digest] == _DONE:
                    break
                if isinstance(source, bytes):
                    data = source[offset : offset + step]
                else:
                    data = self._open_layer(name, digest, source).read(offset, step)
                if len(data) != min(step, size - offset):
                    raise ImageError(f"the archive of {name} is damaged: layer {digest} has the wrong size")
                yield _Piece(digest, offset, offset + len(data), threads.submit(self._store.encode, data))

    def _send_piece(self, piece: _Piece, size: int) -> int:
        """Return the offset at which the blob continues."""
        try:
            is_complete = self._store.send(piece.digest, size, piece.offset, piece.encoded.result())
        except ImageRequestFailed as err:
            if err.status != HTTPStatus.BAD_REQUEST or piece.digest not in self._unverified:
                raise
            self._unverified.remove(piece.digest)  # the manager has discarded the wrong bytes
            return 0
        return _DONE if is_complete or piece.end == size else piece.end


def _read_ahead(pieces: Iterator[_Piece]) -> Iterator[_Piece]:
    waiting: deque[_Piece] = deque()
    for piece in pieces:
        waiting.append(piece)
        if len(waiting) > PIECES_AHEAD:
            yield waiting.popleft()
    yield from waiting


def _count_remaining(image: PreparedImage, offsets: dict[str, int]) -> int:
    return sum(image.sizes[digest] - offset for digest, offset in offsets.items() if offset != _DONE)
