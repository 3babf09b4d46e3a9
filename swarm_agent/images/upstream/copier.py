"""Runs the copies on the leader, and lets nodes wait for them. It is idle without the swarm's label.

A node waits only while copies make progress. After a failure or a stall it pulls from the registry itself,
and the leader tries again with a growing delay.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import shutil
from collections.abc import Awaitable, Callable, Iterator, Sequence
from dataclasses import dataclass, field

from swarm_agent.core.objects.commands import CommitImage
from swarm_agent.core.objects.errors import SwarmError, Unavailable
from swarm_agent.core.objects.findings import INFO
from swarm_agent.core.objects.stored.image_records import StoredImage
from swarm_agent.core.objects.stored.records import Cluster, Login, Node, Service
from swarm_agent.core.objects.wording import join_names
from swarm_agent.core.rpc.messages import CommandReply, CopyStatus, Order
from swarm_agent.core.store import Change, Store
from swarm_agent.core.system import slowness, supervision
from swarm_agent.core.system.backoff import compute_backoff
from swarm_agent.core.system.waiting import cancel_tasks, wait_for_event_until
from swarm_agent.images import catalog
from swarm_agent.images.service import ImageService
from swarm_agent.images.upstream import selection, skopeo
from swarm_agent.images.upstream.download import SCRATCH, ImageDownload
from swarm_agent.status.findings import Finding, finding

log = logging.getLogger(__name__)

PARALLEL = 2
BATCH_S = 0.2  # between two passes over all services
STALLED_S = 20.0
POLL_S = 10.0  # how long a node's request is held
COMMIT_S = 30.0
FIRST_RETRY_S = 30.0
MAX_RETRY_S = 1800.0
MAX_NAMED = 3


@dataclass
class _Copy:
    """Times are those of the event loop. ``logins`` and ``platforms``: of the last attempt."""

    logins: tuple[str, ...]
    platforms: selection.Platforms
    task: asyncio.Task[None] | None = None
    advanced_at: float = 0.0  # 0 while it is queued
    error: str = ""
    failures: int = 0
    retry_at: float = 0.0
    proven: set[str] = field(default_factory=set)  # see ``ImageDownload``


class UpstreamCopier:
    """Of one term of leadership."""

    def __init__(
        self,
        store: Store,
        images: ImageService,
        execute: Callable[[Order], Awaitable[CommandReply]],
        engine_socket: str,
    ) -> None:
        self._store, self._images, self._execute, self._engine_socket = store, images, execute, engine_socket
        self._clock = asyncio.get_running_loop().time
        self._copies: dict[str, _Copy] = {}  # by ``repository@digest``
        self._unpinned: list[str] = []
        self._slots = asyncio.Semaphore(PARALLEL)
        self._wake = asyncio.Event()
        self._advanced_at = 0.0  # of any copy
        self._tasks: set[asyncio.Task[None]] = set()

    async def run(self) -> None:
        kinds = (Cluster, Service, Login, Node, StoredImage)
        unwatch = self._store.watch(supervision.guard(self._on_commit), *kinds)
        try:
            if (scratch := self._images.disk.folder / SCRATCH).exists():  # left by a crash
                with contextlib.suppress(SwarmError):
                    await self._images.disk.run(shutil.rmtree, scratch, ignore_errors=True)
            while True:
                self._wake.clear()
                self._reconcile()
                idle = (one for one in self._copies.values() if not one.task)
                due = [one.retry_at for one in idle if one.error or one.retry_at > self._clock()]
                await wait_for_event_until(self._wake, min(due, default=None))
                await asyncio.sleep(BATCH_S)
        finally:
            unwatch()
            await cancel_tasks(self._tasks)

    def _on_commit(self, index: int, changes: Sequence[Change]) -> None:  # noqa: ARG002 - a watcher
        if self._copies or self._unpinned or catalog.keeps_upstream(self._store):
            self._wake.set()

    def _reconcile(self) -> None:
        store, enabled = self._store, catalog.keeps_upstream(self._store)
        wanted = selection.list_wanted(store) if enabled else {}
        self._unpinned = selection.list_unpinned(store) if enabled else []
        for name in self._copies.keys() - wanted.keys():
            if task := self._copies.pop(name).task:
                task.cancel()
        platforms = selection.list_platforms(store) if wanted else frozenset()
        for name, logins in wanted.items():
            known = self._copies.get(name)
            if known is None or self._is_due(name, known, logins, platforms):
                copy = self._copies.setdefault(name, _Copy(logins, platforms))
                copy.logins, copy.platforms, copy.advanced_at = logins, platforms, 0.0
                copy.task = asyncio.create_task(self._attempt(name, copy), name=f"copy {name}")
                self._tasks.add(copy.task)
                copy.task.add_done_callback(self._tasks.discard)

    def _is_due(
        self, name: str, copy: _Copy, logins: tuple[str, ...], platforms: selection.Platforms
    ) -> bool:
        if copy.task is not None:
            return False
        if copy.error:
            return self._clock() >= copy.retry_at or logins != copy.logins
        lost = self._clock() >= copy.retry_at and not selection.has_holder(self._store, name)
        return lost or not platforms <= copy.platforms

    async def _attempt(self, name: str, copy: _Copy) -> None:
        def advance() -> None:
            self._advanced_at = copy.advanced_at = self._clock()

        try:
            if not await self._is_stored(name, copy.platforms):
                async with self._slots:
                    advance()
                    for other in self._store.images.by("repository", name.partition("@")[0]):
                        copy.proven.update(other.blobs)
                    download = ImageDownload(self._images, name, copy.proven, advance)
                    info = await skopeo.read_engine_info(self._engine_socket)
                    await self._commit(await download.run(copy.logins, copy.platforms, info))
            copy.error, copy.failures, copy.retry_at = "", 0, self._clock() + FIRST_RETRY_S
        except Exception as err:  # not even a bug may keep nodes waiting
            expected = isinstance(err, SwarmError | OSError)
            log.warning("cannot keep a copy of %s: %s", name, err, exc_info=not expected)
            copy.error = (str(err) if expected else "") or supervision.describe_error(err)
            copy.retry_at = self._clock() + compute_backoff(copy.failures, FIRST_RETRY_S, MAX_RETRY_S)
            copy.failures += 1
        finally:
            copy.task = None
            self._wake.set()

    async def _is_stored(self, name: str, platforms: selection.Platforms) -> bool:
        image = self._store.images.get(name)
        if image is None or not selection.has_holder(self._store, name):
            return False
        if platforms <= {(one.os, one.architecture) for one in image.platforms}:
            return True
        parts = selection.choose_parts(
            image.digest, await self._images.read_document(image.digest), platforms
        )
        return image.blobs.keys() >= set(parts)

    async def _commit(self, image: StoredImage) -> None:
        async with slowness.timeout(COMMIT_S):
            reply = await self._execute(Order(CommitImage(image, ""), ""))
        if reply.status >= 400:
            raise Unavailable(f"cannot record the image: {reply.body.decode()}")

    # --- for others ----------------------------------------------------------------------------------------
    async def wait(self, reference: str) -> CopyStatus:
        """Return once the copy is decided, or after ``POLL_S``."""
        name, end = catalog.normalize(reference), self._clock() + POLL_S
        if not catalog.keeps_upstream(self._store):
            return CopyStatus()
        if self._wake.is_set():  # the task may be newer than the last pass
            await asyncio.sleep(2 * BATCH_S)
        while self._is_advancing(self._copies.get(name)):
            if self._clock() >= end:
                return CopyStatus(pending=True)
            await asyncio.sleep(BATCH_S)
        return CopyStatus(stored=selection.has_holder(self._store, name))

    def _is_advancing(self, copy: _Copy | None) -> bool:
        if copy is None or copy.task is None or copy.error:
            return False
        if not copy.advanced_at and not self._slots.locked():  # it checks what is stored
            return True
        return self._clock() - (copy.advanced_at or self._advanced_at) < STALLED_S

    def find_problems(self) -> Iterator[Finding]:
        for name, copy in self._copies.items():
            stalled = copy.task and copy.advanced_at and self._clock() - copy.advanced_at >= STALLED_S
            if cause := copy.error or ("the registry sends no data" if stalled else ""):
                yield finding("IMAGE_NOT_KEPT", "", f"image {name}", f"cannot copy {name}: {cause}")
        if images := self._unpinned:
            what = f"images without a digest are not copied: {join_names(images, MAX_NAMED)}"
            yield finding("IMAGE_NOT_KEPT", "", "images without a digest", what, severity=INFO)
