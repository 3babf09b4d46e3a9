"""Removes the containers of a former membership, which the engine could not remove when the host left."""

from __future__ import annotations

import asyncio
import logging
from pathlib import Path

from swarm_agent.core.agent.engine.engine_client import Engine
from swarm_agent.core.agent.tasks.strays import Strays
from swarm_agent.core.environment import Environment
from swarm_agent.core.node.membership import MembershipRecord
from swarm_agent.core.objects.errors import SwarmError
from swarm_agent.core.system.durable_files import remove_written, write_atomically
from swarm_agent.core.system.waiting import cancel_tasks

log = logging.getLogger(__name__)

RETRY_S = 5.0


class Leftovers:
    """An empty file ``left.<cluster id>.<node id>`` in the state directory marks each pending removal."""

    def __init__(self, state_dir: Path, engine: Engine, environment: Environment) -> None:
        self._state_dir = state_dir
        self._engine = engine
        self._environment = environment
        self._tasks: list[asyncio.Task[None]] = []

    def resume(self) -> None:
        for path in sorted(self._state_dir.glob("left.*.*")):
            self._start(path)

    async def add(self, membership: MembershipRecord) -> None:
        path = self._state_dir / f"left.{membership.cluster_id}.{membership.node_id}"
        log.warning("containers of the swarm may be left: they are removed when the engine is available")
        try:
            await self._environment.write_state(write_atomically, path, b"")
        except OSError as err:
            log.warning("cannot record the pending removal, so it is not resumed after a restart: %s", err)
        self._start(path)

    async def stop(self) -> None:
        await cancel_tasks(self._tasks)

    def _start(self, path: Path) -> None:
        self._tasks.append(asyncio.create_task(self._remove(path), name="leftover containers"))

    async def _remove(self, path: Path) -> None:
        _, cluster_id, node_id = path.name.split(".", 2)
        containers = self._environment.containers(self._engine)
        containers.keeps_volumes = True  # the host may have been declared lost
        # By node id too: the host may join the same swarm again meanwhile.
        strays = Strays(
            containers,
            cluster_id,
            node_id,
            lambda _, task: self._environment.files.wipe(task),
            own_only=True,
        )
        while True:
            try:
                if all(await asyncio.gather(*map(strays.remove, await strays.look()))):
                    await self._environment.write_state(remove_written, path)
                    return
            except (SwarmError, OSError) as err:
                log.debug("cannot remove leftover containers yet: %s", err)
            await asyncio.sleep(RETRY_S)
