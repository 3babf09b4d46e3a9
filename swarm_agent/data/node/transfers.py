"""Copies a volume between two nodes. The target pulls, so a node's port never accepts data."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import socket
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import NamedTuple

import msgspec

from swarm_agent.core.ca.identity_files import NodeIdentity
from swarm_agent.core.http.connection_limiter import Gate, Visitor, tcp_listener
from swarm_agent.core.objects.errors import SwarmError
from swarm_agent.core.objects.limits import GateLimits
from swarm_agent.core.objects.volume_steps import VolumeStep
from swarm_agent.core.system.backoff import generate_backoff
from swarm_agent.core.system.waiting import cancel_tasks, supervise
from swarm_agent.data.node import btrfs, files, rsync
from swarm_agent.data.node.channel import TransferChannel
from swarm_agent.data.node.processes import VolumeError, require
from swarm_agent.data.node.storage import VolumeStorage

log = logging.getLogger(__name__)

Progress = Callable[[int, int], None]
Identity = Callable[[], NodeIdentity]

LIMITS = GateLimits(seconds=5.0, speaking=32, starts_per_second=100.0)
CONNECT_DEADLINE_S = 30.0
RETRY_S = (0.02, 1.0)  # first and longest
PROGRESS_S = 0.5
STALL_S = 180.0
MEASURE_TIMEOUT_S = 1800.0
SLOWEST_CHECKSUM = 10 * files.MIB  # per second


class _Request(msgspec.Struct, frozen=True):
    step: str
    volume: str
    epoch: int
    snapshots: tuple[str, ...] = ()  # UUIDs of those that the target has


class _Response(msgspec.Struct, frozen=True):
    authorized: bool = True
    error: str = ""
    size: int = 0  # of a complete copy; 0 if only changes follow
    labels: dict[str, str] = {}
    uuid: str = ""  # of the snapshot; no stream follows if the target has it


class _Grant(NamedTuple):
    step: VolumeStep
    connections: set[asyncio.Task[None]]


class TransferServer:
    """Listens only while the leader has a ``serve`` step assigned to this node."""

    def __init__(self, storage: VolumeStorage, identity: Identity, port: int) -> None:
        self._storage = storage
        self._identity = identity
        self._port = port
        self._grants: dict[tuple[str, str, int, str], _Grant] = {}
        self._gate: Gate | None = None

    async def serve(self, step: VolumeStep) -> None:
        """Serve the step's peer until cancelled."""
        if self._gate is None:
            try:
                listener = tcp_listener("0.0.0.0", self._port)
            except OSError as err:
                raise VolumeError(f"cannot listen on volume_port {self._port}: {err.strerror}") from err
            self._gate = Gate("volume port", self._accept, LIMITS)
            self._gate.listen(listener)
        key = (step.id, step.volume, step.epoch, step.peer)
        grant = self._grants[key] = _Grant(step, set())
        try:
            await asyncio.Event().wait()
        finally:
            del self._grants[key]
            if not self._grants:
                self._gate.shut()
                self._gate = None
            await cancel_tasks(grant.connections)

    async def _accept(self, sock: socket.socket, visitor: Visitor) -> None:
        try:
            async with TransferChannel.accept(sock, self._identity()) as channel:
                request = await channel.read(_Request)
                grant = self._grants.get((request.step, request.volume, request.epoch, channel.peer))
                if grant is None:
                    await channel.write(_Response(authorized=False))
                    return
                visitor.proved()
                for earlier in grant.connections:  # the target has restarted
                    earlier.cancel()
                task = asyncio.create_task(self._respond(channel, grant.step, request))
                grant.connections.add(task)
                task.add_done_callback(grant.connections.discard)
                await task
        except (OSError, ValueError, SwarmError) as err:
            log.debug("volume port: connection from %s failed: %s", visitor.source, err)

    async def _respond(self, channel: TransferChannel, step: VolumeStep, request: _Request) -> None:
        try:
            response, parent = await self._prepare(step, request)
        except (SwarmError, OSError) as err:
            await channel.write(_Response(error=str(err)))
            return
        await channel.write(response)
        if response.uuid in request.snapshots:
            return
        async with channel.stream() as stream:
            try:
                if step.replicated:
                    await self._storage.open_pool(step.volume).send(step.snapshot, parent, stream)
                else:
                    await rsync.send(await self._storage.locate(step.volume), stream)
            except SwarmError as err:  # the target reports it, or connects again
                log.warning("cannot send volume %s: %s", step.volume, err, extra={"node": step.peer})

    async def _prepare(self, step: VolumeStep, request: _Request) -> tuple[_Response, int]:
        """Return the response, and the newest snapshot that both nodes have."""
        storage = self._storage
        path, labels = await storage.locate(step.volume), (await storage.get(step.volume)).labels
        if step.final:
            await storage.check_stopped(step.volume)
        if not step.replicated:
            require("rsync")
            return _Response(size=0 if step.final else await files.measure(path), labels=labels), 0
        pool = await storage.locate_in_pool(step.volume)
        snapshots = await pool.list_snapshots()
        parent = max((number for number, uuid in snapshots.items() if uuid in request.snapshots), default=0)
        retain = {parent, *step.protected, *(grant.step.snapshot for grant in self._grants.values())}
        # In a full pool the task's writes come first: absent standbys will need a complete copy.
        with contextlib.suppress(VolumeError):
            files.check_space(pool.folder)
            retain.update(step.retain)
        if not step.final:
            await pool.expire(retain, before=step.snapshot)
        if step.names:  # a new one would not be from the same instant as the others
            await pool.locate_snapshot(step.snapshot)
        uuid = await pool.take_snapshot(step.snapshot)
        return _Response(size=0 if parent else await files.measure(path), labels=labels, uuid=uuid), parent


async def pull(step: VolumeStep, storage: VolumeStorage, identity: Identity, progress: Progress) -> None:
    await (_pull_snapshot if step.replicated else _pull_files)(step, storage, identity, progress)


async def _pull_files(
    step: VolumeStep, storage: VolumeStorage, identity: Identity, progress: Progress
) -> None:
    require("rsync")
    async with (
        storage.stage(step, empty=False, complete=step.final) as path,
        _request(step, identity, ()) as (channel, response),
    ):
        await storage.remember_labels(step.volume, response.labels)
        if response.size:
            files.check_space(path, response.size - await files.measure(path))

        def report(count: int) -> None:  # rsync counts holes, too
            progress(min(count, response.size or count), response.size)

        async with channel.stream() as stream, supervise(_detect_stall(channel, path)):
            await rsync.receive(path, stream, final=step.final, progress=report)


async def _pull_snapshot(
    step: VolumeStep, storage: VolumeStorage, identity: Identity, progress: Progress
) -> None:
    await storage.check_replaceable(step)
    pool = storage.open_pool(step.volume)
    snapshots = await pool.list_snapshots()
    await pool.expire(snapshots)  # what interrupted transfers have left
    try:
        await _receive_snapshot(step, storage, identity, progress, tuple(snapshots.values()))
    except VolumeError as err:
        if btrfs.NO_CLONE_SOURCE not in str(err):
            raise
        log.info("copying all of volume %s, because btrfs cannot apply its changes: %s", step.volume, err)
        await _receive_snapshot(step, storage, identity, progress, ())


async def _receive_snapshot(
    step: VolumeStep, storage: VolumeStorage, identity: Identity, progress: Progress, known: tuple[str, ...]
) -> None:
    """Copy the step's snapshot, as changes to one with a UUID in ``known`` if the source has that too."""
    pool = storage.open_pool(step.volume)
    async with _request(step, identity, known) as (channel, response):
        if pool.live.exists():  # from when this node was the owner; it may have unsent writes
            await btrfs.set_read_only(pool.live, True)
        await storage.remember_labels(step.volume, response.labels)
        if response.uuid in known:
            await files.sync(pool.folder)
            return
        files.check_space(pool.folder, response.size)

        async def report() -> None:
            while True:
                progress(channel.received, response.size and max(response.size, channel.received))
                await asyncio.sleep(PROGRESS_S)

        async with channel.stream() as stream, supervise(report(), _detect_stall(channel)):
            await pool.receive(step.snapshot, response.uuid, stream)
        progress(channel.received, channel.received)
    if not step.final:
        await pool.expire(step.retain, before=step.snapshot)


async def _detect_stall(channel: TransferChannel, compared: Path | None = None) -> None:
    """``compared``: a tree that rsync may be reading, during which it sends nothing."""
    idle = 0.0
    while True:
        before = channel.received
        await asyncio.sleep(STALL_S)
        idle = idle + STALL_S if channel.received == before else 0
        if idle and (compared is None or idle > await files.measure(compared) / SLOWEST_CHECKSUM):
            raise VolumeError(f"the transfer has stalled: no data for {idle:.0f} s")


@contextlib.asynccontextmanager
async def _request(
    step: VolumeStep, identity: Identity, snapshots: tuple[str, ...]
) -> AsyncIterator[tuple[TransferChannel, _Response]]:
    """Connect to the source, which may get its step later than this node."""
    host, _, port = step.peer_addr.rpartition(":")
    loop = asyncio.get_running_loop()
    deadline = loop.time() + CONNECT_DEADLINE_S
    for delay in generate_backoff(*RETRY_S):
        async with contextlib.AsyncExitStack() as stack:
            try:
                connection = TransferChannel.connect(host, int(port), step.peer, identity())
                channel = await stack.enter_async_context(connection)
                await channel.write(_Request(step.id, step.volume, step.epoch, snapshots))
                async with asyncio.timeout(STALL_S if step.final else MEASURE_TIMEOUT_S):
                    response = await channel.read(_Response)
            except OSError as err:
                error = f"{str(err) or 'timed out'}. Check that TCP port {port} is open between the nodes"
            else:
                if response.error:
                    raise VolumeError(f"on the source node: {response.error}")
                if response.authorized:
                    yield channel, response
                    return
                error = "the source node has no authorization from the leader for this transfer"
        if loop.time() >= deadline:
            raise VolumeError(f"cannot copy volume {step.volume} from {step.peer_addr}: {error}")
        await asyncio.sleep(delay)
