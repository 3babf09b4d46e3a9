"""Waits on the event loop: for events, file descriptors and other tasks."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Collection, Coroutine
from typing import Any, TypeVar

T = TypeVar("T")


async def wait_for_event(event: asyncio.Event, timeout_s: float | None) -> bool:
    """Wait until the event is set, and return False after the timeout. The caller clears the event."""
    now = asyncio.get_running_loop().time()
    return await wait_for_event_until(event, None if timeout_s is None else now + timeout_s)


async def wait_for_event_until(event: asyncio.Event, deadline: float | None) -> bool:
    """Like ``wait_for_event``, with a deadline on the loop's clock."""
    try:
        async with asyncio.timeout_at(deadline):
            return await event.wait()
    except TimeoutError:
        return False


async def wait_until_ready(descriptor: int, *, write: bool = False) -> None:
    loop = asyncio.get_running_loop()
    ready = asyncio.Event()
    (loop.add_writer if write else loop.add_reader)(descriptor, ready.set)
    try:
        await ready.wait()
    finally:
        (loop.remove_writer if write else loop.remove_reader)(descriptor)


def retrieve_error(task: asyncio.Task[None]) -> None:
    """Mark the error as retrieved, so that asyncio does not log it if the caller was cancelled."""
    if not task.cancelled():
        task.exception()


async def cancel_tasks(tasks: Collection[asyncio.Future[Any]]) -> None:
    """Cancel the tasks and wait until they have ended. Their errors are dropped."""
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)


async def await_shielded(work: Awaitable[T]) -> T:
    """Await ``work``, which continues if the caller is cancelled.

    Since Python 3.14, ``asyncio.shield`` logs a later error as unhandled, even if another task handles it.
    """
    future = asyncio.ensure_future(work)
    if not future.done():
        try:
            await asyncio.wait([future])
        finally:
            if future.done() and not future.cancelled():
                future.exception()  # mark it as retrieved, also if the caller was cancelled at that moment
    return future.result()


async def defer_cancellation(work: Awaitable[T]) -> T:
    """Await ``work``. If the caller is cancelled, that takes effect once the work has ended."""
    future = asyncio.ensure_future(work)
    try:
        return await await_shielded(future)
    except asyncio.CancelledError:
        while not future.done():
            with contextlib.suppress(asyncio.CancelledError):
                await asyncio.wait([future])
        if not future.cancelled():
            future.exception()  # mark it as retrieved
        raise


@contextlib.asynccontextmanager
async def supervise(*watchers: Coroutine[None, None, None]) -> AsyncIterator[None]:
    """Run the watchers during the block, and abort it with the first error."""
    try:
        async with asyncio.TaskGroup() as group:
            tasks = [group.create_task(watcher) for watcher in watchers]
            yield
            for task in tasks:
                task.cancel()
    except ExceptionGroup as errors:
        raise errors.exceptions[0] from None
