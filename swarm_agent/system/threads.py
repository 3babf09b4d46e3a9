"""The thread pool of the main event loop."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor


class TolerantThreadPool(ThreadPoolExecutor):
    """Makes do with the threads it has while the host has no free process ids.

    The standard pool raises RuntimeError then, which would end the agent's background loops for good.
    """

    def _adjust_thread_count(self) -> None:
        try:
            super()._adjust_thread_count()
        except RuntimeError:
            if not self._threads:  # nothing would run the work that is already queued
                raise
