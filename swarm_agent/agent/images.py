"""Pulls images. Tasks that need the same image share one pull."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Sequence

from swarm_agent.agent.engine_client import Engine, EngineError, json_lines
from swarm_agent.objects.images import is_image_id, parse_image

log = logging.getLogger(__name__)

PULL_SILENCE_S = 600.0  # a pull without any progress for this long hangs
FAILED_PULL_REST_S = 30.0  # how long a local image is used after a failed pull before the next attempt


class Images:
    """Makes images available. A tag is always looked up at its registry; an id or digest that is present is not."""

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self._pulls: dict[tuple[str, str], asyncio.Task[None]] = {}
        self._rest: dict[str, float] = {}

    async def ensure(self, image: str, logins: Sequence[str] = (), *, refresh: bool = True) -> None:
        """Make the image available. ``logins``: headers X-Registry-Auth; the next one is tried where a pull fails with the one before.

        Without ``refresh``, a tag that is present is not looked up either.

        Raises:
            EngineError: the image is not present and cannot be pulled.
        """
        here = await self._present(image)
        reference = parse_image(image)
        if here and (not refresh or is_image_id(image) or (reference is not None and reference.digest)):
            return
        now = asyncio.get_running_loop().time()
        if here and self._rest.get(image, 0.0) > now:
            return
        try:
            await self._pull_with(image, logins or ("",))
        except EngineError as err:
            if not here:
                raise EngineError(404, f"No such image: {_with_tag(image)}: {err}") from err
            self._rest = {i: until for i, until in self._rest.items() if until > now}
            self._rest[image] = now + FAILED_PULL_REST_S
            log.warning("pulling %s failed, using the local image: %s", image, err)

    async def _pull_with(self, image: str, logins: Sequence[str]) -> None:
        for login in logins[:-1]:
            try:
                return await self._shared_pull(image, login)
            except EngineError as err:
                log.info("pulling %s failed, trying the next login: %s", image, err)
        return await self._shared_pull(image, logins[-1])

    async def _present(self, image: str) -> bool:
        try:
            await self._engine.call("GET", f"/images/{image}/json")
        except EngineError as err:
            if err.status == 404:
                return False
            raise
        return True

    async def _shared_pull(self, image: str, registry_auth: str) -> None:
        key = (image, registry_auth)
        pull = self._pulls.get(key)
        if pull is None:
            pull = asyncio.create_task(self._pull(image, registry_auth))
            self._pulls[key] = pull
            pull.add_done_callback(lambda done: self._pulled(key, done))
        await asyncio.shield(pull)  # a task that is cancelled must not cancel the pull for the others

    def _pulled(self, key: tuple[str, str], pull: asyncio.Task[None]) -> None:
        del self._pulls[key]
        if not pull.cancelled():
            pull.exception()  # mark it as retrieved: all waiting tasks may have been cancelled

    async def _pull(self, image: str, registry_auth: str) -> None:
        headers = {"X-Registry-Auth": registry_auth} if registry_auth else {}
        query = {"fromImage": _with_tag(image)}
        loop = asyncio.get_running_loop()
        try:
            async with (
                asyncio.timeout(PULL_SILENCE_S) as limit,
                self._engine.stream("POST", "/images/create", query=query, headers=headers) as pieces,
            ):
                async for line in json_lines(pieces):
                    limit.reschedule(loop.time() + PULL_SILENCE_S)
                    if error := (line.get("errorDetail") or {}).get("message") or line.get("error"):
                        raise EngineError(500, str(error))
        except TimeoutError as err:
            raise EngineError(
                504, f"the pull made no progress for {PULL_SILENCE_S / 60:g} minutes and was cancelled"
            ) from err


def _with_tag(image: str) -> str:
    reference = parse_image(image)
    if reference is None or reference.tag or reference.digest:
        return image
    return f"{image}:latest"
