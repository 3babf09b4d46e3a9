"""Stands in for the health check of a recognized database that has none: it is ready once its server listens.

Database images set up and upgrade their data with a temporary server. Their entrypoint script starts it on a
Unix socket or on loopback, stops it, and then replaces itself with the real one. The first rule decides:

1. Only the product's ``early_sockets`` are open, or none: not ready.
2. It listens on a TCP port that is not on loopback: ready. That includes a port for the members of a cluster,
   which may wait for each other.
3. Its entrypoint script still runs, and its start timeout is not over: not ready.
4. It is ready, because it is configured to listen only locally.

Nothing is sent to the server, so no login is needed and no error is logged. PostgreSQL and Redis listen while
they recover, which can be interrupted. A task that is not ready is never stopped for that.
"""

from __future__ import annotations

import asyncio
import ipaddress
import logging
import posixpath
import re
from collections.abc import Sequence

from swarm_agent.core.agent.containers.listeners import ContainerActivity, ReadActivity
from swarm_agent.core.agent.tasks.health_verdict import StartTimeout, has_health_check
from swarm_agent.core.objects.databases import servers
from swarm_agent.core.objects.databases.catalogue import PRODUCTS, DatabaseProduct
from swarm_agent.core.objects.databases.server_data import is_database_path
from swarm_agent.core.objects.json_types import Json
from swarm_agent.core.objects.spec.specs import ContainerSpec
from swarm_agent.core.system.backoff import generate_backoff
from swarm_agent.core.system.waiting import wait_for_event

log = logging.getLogger(__name__)

POLL_S = (0.05, 1.0)
READ_S = 10.0
MAX_REFUSALS = 5  # a security module may hide the processes from the agent
_ENTRYPOINT = re.compile(r"(ba|a|da)?sh (-[abd-z]+ )*\S*entrypoint\S*( .*)?", re.DOTALL)


def find_unchecked(spec: ContainerSpec, inspection: Json) -> DatabaseProduct | None:
    """Return the database that a container without a health check runs.

    An image's name counts only together with mounted data, because a tool for backups may have the same.
    """
    server = None if has_health_check(inspection) else servers.recognize(spec, inspection.get("Config") or {})
    has_data = any(is_database_path(mount) and not mount.read_only for mount in spec.mounts or ())
    return PRODUCTS[server.product] if server and (server.is_standard or has_data) else None


def is_serving(product: DatabaseProduct, activity: ContainerActivity, *, is_late: bool) -> bool:
    listeners = [one for one in activity.listeners if not re.fullmatch(product.early_sockets, one.name)]
    if any(one.address and not _is_loopback(one.address) for one in listeners):
        return True
    return bool(listeners) and (is_late or not any(map(_is_entrypoint, activity.commands)))


def _is_loopback(address: str) -> bool:
    return ipaddress.ip_address(address.removeprefix("::ffff:")).is_loopback


def _is_entrypoint(command: Sequence[str]) -> bool:
    return bool(_ENTRYPOINT.fullmatch(" ".join(map(posixpath.basename, command))))


class DatabaseStart:
    """Of one container."""

    def __init__(self, product: DatabaseProduct, read: ReadActivity) -> None:
        self.goal = f"waiting until {product.title} accepts connections"
        self._product = product
        self._read = read
        self._delays = generate_backoff(*POLL_S)
        self._reading: asyncio.Future[ContainerActivity] | None = None

    async def wait(self, pid: int, interrupt: asyncio.Event, timeout: StartTimeout) -> bool:
        """Return True once the server listens, or False once ``interrupt`` is set."""
        refusals = 0  # in a row, because the kernel also refuses for a process that is just ending
        while refusals < MAX_REFUSALS:
            try:
                if is_serving(self._product, await self._observe(pid), is_late=timeout.left_s is None):
                    return True
                refusals = 0
            except OSError as err:
                log.debug("cannot read the sockets of process %d: %s", pid, err)
                refusals += isinstance(err, PermissionError)
            if await wait_for_event(interrupt, next(self._delays)):
                return False
        log.warning(
            "this host forbids reading the sockets of process %d, so its database counts as ready", pid
        )
        return True

    async def _observe(self, pid: int) -> ContainerActivity:
        """A read that hangs is awaited again, because its thread cannot be ended."""
        self._reading = self._reading or asyncio.ensure_future(self._read(pid))
        if not (await asyncio.wait([self._reading], timeout=READ_S))[0]:
            raise TimeoutError
        finished, self._reading = self._reading, None
        return finished.result()
