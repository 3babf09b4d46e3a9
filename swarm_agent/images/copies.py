"""A manager's copies of blobs: it serves them, fetches them, and has another manager fetch them."""

from __future__ import annotations

import asyncio
import contextlib
import functools
from collections.abc import AsyncGenerator, Awaitable, Callable, Iterable, Mapping, Sequence
from typing import NamedTuple
from weakref import WeakValueDictionary

from msgspec.structs import replace

from swarm_agent.core.objects.errors import NotFound, PermissionDenied, SwarmError, Unavailable
from swarm_agent.core.objects.stored.image_records import StoredImage
from swarm_agent.core.rpc.grpc import Client
from swarm_agent.core.rpc.messages import BlobPiece, BlobRange, CommandReply, CopyBlobs, ImageQuery, Order
from swarm_agent.core.store import Store
from swarm_agent.images import catalog
from swarm_agent.images.blobs import BlobStore, WrongDigest, WrongOffset
from swarm_agent.images.disk import ImageDiskFull
from swarm_agent.images.manifests import check_blobs
from swarm_agent.images.retention import BlobLeases
from swarm_agent.images.sources import ImageSources, RemoteSource, keep_alive

TRUST_S = 600.0  # for so long after a verification, an unchanged file is used without another one
BARRIER_S = 3.0
SENDERS = 8  # pieces at a time, so that a rollout to many nodes leaves the event loop and memory free
TURN_S = 1.0


class ImageContext(NamedTuple):
    """What the image store needs of its manager. ``connect`` takes an RPC address and a node id."""

    node_id: str
    store: Store
    now: Callable[[], int]
    read_barrier: Callable[[], Awaitable[None]]
    is_leader: Callable[[], bool]
    execute: Callable[[Order], Awaitable[CommandReply]]
    connect: Callable[[str, str], Client]
    list_node_images: catalog.ListNodeImages


class _Turn:
    """The right to send one piece. It expires, so that stalled receivers cannot block the others."""

    def __init__(self, senders: asyncio.Semaphore) -> None:
        self._senders = senders
        self._expiry: asyncio.TimerHandle | None = None

    async def acquire(self) -> None:
        await self._senders.acquire()
        self._expiry = asyncio.get_running_loop().call_later(TURN_S, self.release)

    def release(self) -> None:
        if self._expiry is not None:
            self._expiry.cancel()
            self._expiry = None
            self._senders.release()


class BlobCopies:
    """Implements ``ImageSource`` for the blobs that this manager has."""

    name = "this manager"

    def __init__(self, context: ImageContext, blobs: BlobStore, on_lease: Callable[[], None]) -> None:
        self.node_id = context.node_id
        self.leases = BlobLeases()
        self._context, self._store, self._blobs, self._on_lease = context, context.store, blobs, on_lease
        self._senders = asyncio.Semaphore(SENDERS)
        self._fetching: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()

    def lease(self, digests: Iterable[str]) -> None:
        self.leases.add(digests, asyncio.get_running_loop().time())
        self._on_lease()

    def list_peers(self, preferred: Sequence[str] = ()) -> list[RemoteSource]:
        """Return the other managers: those that work first, and among them the ``preferred`` node ids."""
        nodes = [node for node in catalog.list_managers(self._store) if node.id != self.node_id]
        nodes.sort(key=lambda n: (not n.is_working_manager, n.spec.role != "manager", n.id not in preferred))
        connect = self._context.connect
        return [
            RemoteSource(n.id, n.description.hostname or n.id, functools.partial(connect, n.rpc_addr, n.id))
            for n in nodes
            if n.rpc_addr
        ]

    # --- serving -------------------------------------------------------------------------------------------
    async def find(self, query: ImageQuery, caller: str = "") -> StoredImage:
        """Return the image, without the tags, if the node ``caller`` may read it."""
        await self._catch_up()  # the tag may just have moved
        return replace(self._authorize(caller or self.node_id, query.reference), tags=(), errors={})

    async def read(self, wanted: BlobRange, caller: str = "") -> AsyncGenerator[BlobPiece, None]:
        """Yield a verified blob. The caller has to ensure that only managers omit ``wanted.image``."""
        if not 0 <= wanted.offset <= wanted.size:
            raise NotFound(f"blob {wanted.digest[:80]} has no offset {wanted.offset}")
        async for piece in keep_alive(self._prepare(wanted, caller or self.node_id)):
            yield piece
        pieces = self._blobs.read(wanted.digest, wanted.size, wanted.offset, follow=wanted.follow)
        turn, left = _Turn(self._senders), wanted.size - wanted.offset
        while left:
            async for piece in keep_alive(turn.acquire()):
                yield piece
            data = await anext(pieces)
            left -= len(data)
            yield BlobPiece(data)
            turn.release()
        yield BlobPiece(last=True)

    async def _prepare(self, wanted: BlobRange, caller: str) -> None:
        if wanted.image:
            try:
                self._authorize(caller, wanted.image, wanted.digest)
            except SwarmError:  # the leader may have assigned the task before this manager has applied it
                await self._catch_up()
                self._authorize(caller, wanted.image, wanted.digest)
        if not await self._blobs.verify(wanted.digest, TRUST_S) and not wanted.follow:
            raise NotFound("it has no intact copy")

    def _authorize(self, caller: str, reference: str, digest: str = "") -> StoredImage:
        if not catalog.may_read(self._store, caller, reference, self._context.list_node_images):
            raise PermissionDenied(f"access denied: no task of node {caller} uses {reference[:500]}")
        image = catalog.get_image(self._store, reference)
        if digest and digest not in image.blobs:
            raise PermissionDenied(f"access denied: {digest[:80]} is not a blob of {reference}")
        return image

    async def _catch_up(self) -> None:
        """Without a leader, the local state has to do."""
        with contextlib.suppress(SwarmError, TimeoutError):
            async with asyncio.timeout(BARRIER_S):
                await self._context.read_barrier()

    # --- fetching ------------------------------------------------------------------------------------------
    async def copy(self, request: CopyBlobs, caller: str) -> AsyncGenerator[BlobPiece, None]:
        """Fetch blobs from the manager ``caller``. The last piece confirms that all are on the disk."""
        check_blobs(request.blobs)
        self.lease(request.blobs)
        sources = ImageSources(peer for peer in self.list_peers() if peer.node_id == caller)

        async def fetch_all() -> None:
            if errors := await self.fetch(request.blobs, sources, follow=request.follow):
                raise next(iter(errors.values()))

        async for piece in keep_alive(fetch_all()):
            yield piece
        yield BlobPiece(last=True)

    async def fetch(
        self, blobs: Mapping[str, int], sources: ImageSources, *, follow: bool = False
    ) -> dict[str, SwarmError]:
        """Get missing and damaged blobs, and return the errors by digest. Raises ImageDiskFull."""
        held, partial = await self._blobs.inspect(blobs)
        await self._blobs.check_space(sum(n - partial.get(d, 0) for d, n in blobs.items() if d not in held))
        errors: dict[str, SwarmError] = {}
        for digest, size in blobs.items():
            try:
                async with self._fetching.setdefault(digest, asyncio.Lock()):
                    try:
                        await self._fetch_one(digest, size, sources, follow=follow)
                    except (WrongDigest, WrongOffset):  # the partial file was bad, and is gone
                        await self._fetch_one(digest, size, sources, follow=follow)
            except ImageDiskFull:
                raise
            except SwarmError as err:
                errors[digest] = err
        return errors

    async def _fetch_one(self, digest: str, size: int, sources: ImageSources, *, follow: bool) -> None:
        if await self._blobs.verify(digest, TRUST_S):
            return
        offset = min(size, (await self._blobs.inspect([digest])).partial.get(digest, 0))
        async with contextlib.aclosing(
            sources.read(BlobRange(digest, size, offset, follow=follow))
        ) as pieces:
            if await self._blobs.write(digest, size, offset, pieces) < size:
                raise Unavailable(f"the transfer of {digest} ended early")


async def request_copy(peer: RemoteSource, request: CopyBlobs) -> None:
    """Return once the peer holds the blobs. Raises SwarmError."""
    async with contextlib.aclosing(peer.stream("CopyBlobs", request)) as pieces:
        async for _ in pieces:
            pass
