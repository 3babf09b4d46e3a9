"""Keeps a manager's blobs in line with the stored images. It is idle until the first upload.

Each pass, on a state that is up to date:

1. On the leader, remove the images that ``retention`` lets go. A manager that lacks space asks for that too.
2. Delete the blobs that it lets go.
3. Report the images of which this manager has lost a blob.
4. Fetch what is missing, and report each image that is complete or does not fit.
5. Verify blobs, each once a day.
"""

from __future__ import annotations

import asyncio
import functools
import logging
from collections.abc import Sequence

from swarm_agent.core.objects.commands import ExpireImages, ReportImageCopy
from swarm_agent.core.objects.errors import SwarmError, Unavailable
from swarm_agent.core.objects.stored.image_records import StoredImage
from swarm_agent.core.rpc.messages import Order
from swarm_agent.core.store import Change
from swarm_agent.core.system import slowness
from swarm_agent.core.system.waiting import wait_for_event
from swarm_agent.images import retention
from swarm_agent.images.blobs import BlobStore
from swarm_agent.images.copies import BlobCopies, ImageContext
from swarm_agent.images.disk import ImageDiskFull
from swarm_agent.images.sources import ImageSources

log = logging.getLogger(__name__)

INTERVAL_S = 60.0
RETRY_S = 10.0
REPORT_S = 15.0
SCRUB_S = 24 * 3600.0
FIRST_SCRUB_S = 3600.0  # not at the start, when the host is busy
SCRUB_SLICE_S = 10.0  # of a pass; no further blob is begun after it


class ImageKeeper:
    def __init__(
        self, context: ImageContext, blobs: BlobStore, copies: BlobCopies, wake: asyncio.Event
    ) -> None:
        self._context, self._store, self._blobs, self._copies = context, context.store, blobs, copies
        self._wake = wake
        self._clock = asyncio.get_running_loop().time
        self._began = self._clock()
        self._leased_found = False
        self._logged = ""
        self._is_active = False

    def on_commit(self, index: int, changes: Sequence[Change]) -> None:  # noqa: ARG002 - a watcher
        for change in changes:
            image = change.new
            if isinstance(image, StoredImage) and (not change.old or change.old.pushed_at != image.pushed_at):
                self._copies.leases.release(image.blobs.keys())
        self._wake.set()

    async def run(self) -> None:
        if not self._is_active:
            await self._wake.wait()
        self._is_active = True  # a restart does not wait
        while True:
            self._wake.clear()
            try:
                error = await self._reconcile()
            except (SwarmError, OSError) as err:
                error = str(err)
            if error and error != self._logged:
                log.warning("cannot maintain the stored images: %s", error)
            self._logged = error
            await wait_for_event(self._wake, RETRY_S if error else INTERVAL_S)

    async def _reconcile(self) -> str:
        """Return the first error of a fetch, or ""."""
        await self._context.read_barrier()
        await self._expire(pressure=await self._blobs.is_under_pressure())
        images = sorted(self._store.images.all(), key=lambda image: (len(image.holders), -image.pushed_at))
        held, partial = await self._blobs.inspect()
        await self._collect([*held, *partial])
        own = self._context.node_id
        lacking = [one for one in images if own not in one.holders or not one.blobs.items() <= held.items()]
        for image in lacking:
            await self._report(image.id, held=False, error=image.errors.get(own, ""))
        errors = [await self._fetch(image) for image in lacking]
        await self._scrub(list(held))
        return next(filter(None, errors), "")

    async def free_space(self) -> None:
        """Delete what yields to pressure, for an upload that does not fit."""
        await self._expire(pressure=True)
        await self._context.read_barrier()
        held, partial = await self._blobs.inspect()
        await self._collect([*held, *partial])

    async def _expire(self, *, pressure: bool) -> None:
        if pressure:
            self._copies.leases.drop_idle(self._clock())
        may_ask = self._context.is_leader() or pressure
        if may_ask and retention.list_expired(self._store, self._context.now(), pressure=pressure):
            await self._execute(ExpireImages(pressure))

    async def _collect(self, digests: list[str]) -> None:
        if not self._leased_found:
            self._leased_found = True
            self._copies.leases.add_each(self._list_garbage(digests), self._clock())
        for digest in self._list_garbage(digests):
            await self._blobs.delete(digest, functools.partial(self._is_garbage, digest))

    def _list_garbage(self, digests: list[str]) -> list[str]:
        leased = self._copies.leases.list_leased(self._clock())
        kept = leased.union(*(image.blobs for image in self._store.images.all()))
        return [digest for digest in digests if digest not in kept]

    def _is_garbage(self, digest: str) -> bool:
        return bool(self._list_garbage([digest]))

    async def _fetch(self, image: StoredImage) -> str:
        if self._store.images.get(image.id) is None:
            return ""
        try:
            errors = await self._copies.fetch(
                image.blobs, ImageSources(self._copies.list_peers(image.holders))
            )
        except ImageDiskFull as err:
            await self._report(image.id, held=False, error=str(err))
            return str(err)
        await self._report(image.id, held=not errors)
        return next((f"{image.id}: {err}" for err in errors.values()), "")

    async def _scrub(self, digests: list[str]) -> None:
        began = self._clock()
        for digest in digests if began - self._began >= FIRST_SCRUB_S else ():
            if self._wake.is_set() or self._clock() - began >= SCRUB_SLICE_S:
                return
            await self._blobs.verify(digest, SCRUB_S)

    async def _report(self, image_id: str, *, held: bool, error: str = "") -> None:
        own, image = self._context.node_id, self._store.images.get(image_id)
        if image is not None and (own in image.holders, image.errors.get(own, "")) != (held, error):
            await self._execute(ReportImageCopy(image_id, own, held, error))

    async def _execute(self, command: ExpireImages | ReportImageCopy) -> None:
        async with slowness.timeout(REPORT_S):
            reply = await self._context.execute(Order(command, ""))
        if reply.status >= 400:
            raise Unavailable(f"the leader refused {type(command).__name__}: {reply.body.decode()}")
