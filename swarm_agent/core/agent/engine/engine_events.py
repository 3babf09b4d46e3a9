"""Follows the engine's events about containers and networks, across its restarts."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator, Callable

from swarm_agent.core.agent.engine.engine_client import Engine, EngineError, json_lines
from swarm_agent.core.http.client import EngineUnreachable
from swarm_agent.core.objects.json_types import Json

log = logging.getLogger(__name__)


async def network_events(engine: Engine) -> AsyncIterator[str | None]:
    """Yields ids of containers that were disconnected from a network; never ends.

    None: the engine's own networks may have changed.
    """
    filters = '{"type":["network"],"event":["create","destroy","disconnect"]}'
    while True:
        try:
            async with engine.stream("GET", "/events", query={"filters": filters}) as pieces:
                yield None
                async for event in json_lines(pieces):
                    if event["Action"] == "disconnect":
                        yield event["Actor"]["Attributes"].get("container", "")
                    elif event["Actor"]["Attributes"].get("type") == "bridge":
                        yield None
        except (EngineError, EngineUnreachable) as err:
            log.info("lost the engine's event stream for networks, reconnecting: %s", err)
        except Exception:  # keep listening: otherwise containers that are cut off would go unnoticed
            log.exception("cannot handle an event of the engine's networks, reconnecting")
        await asyncio.sleep(1.0)


async def container_events(
    engine: Engine,
    lost: Callable[[bool], None] = lambda _: None,
    outside: Callable[[Json], None] = lambda _: None,
    record: Callable[[Json | None], None] = lambda _: None,
    is_expected: Callable[[str], bool] = lambda _: False,
) -> AsyncIterator[str | None]:
    """Yields ids of tasks whose containers have changed; None if any may have. Never ends.

    The creation of a container is left out if ``is_expected`` accepts its task's id.

    ``lost`` is called with True when the stream breaks, and with False when it cannot be opened.
    ``outside`` is called with the events of containers that belong to no task.
    ``record`` is called with all others, and with None when the stream has ended.
    """
    filters = '{"type":["container"]}'
    while True:
        was_open = False
        try:
            async with engine.stream("GET", "/events", query={"filters": filters}) as pieces:
                was_open = True
                yield None
                async for event in json_lines(pieces):
                    task_id = event["Actor"]["Attributes"].get("com.docker.swarm.task.id")
                    if task_id is None:
                        outside(event)
                    else:
                        record(event)
                        if event.get("Action") != "create" or not is_expected(task_id):
                            yield task_id
        except (EngineError, EngineUnreachable) as err:
            log.warning("lost the engine's event stream for containers, reconnecting: %s", err)
            lost(was_open)
        except Exception:  # keep listening: otherwise the end of containers would go unnoticed
            log.exception("cannot handle an event of the engine's containers, reconnecting")
        record(None)
        await asyncio.sleep(1.0)
