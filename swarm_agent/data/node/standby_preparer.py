"""Pulls the images that a failover to this node would need, and watches its host paths."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from pathlib import Path

from swarm_agent.core.agent.engine.images import Images
from swarm_agent.core.http.client import EngineUnreachable
from swarm_agent.core.objects.errors import SwarmError
from swarm_agent.core.objects.examination import Trouble
from swarm_agent.core.objects.volume_steps import VolumeStep
from swarm_agent.core.rpc.messages import PathsChecked, PathsWanted
from swarm_agent.core.system.backoff import generate_backoff
from swarm_agent.core.system.waiting import cancel_tasks
from swarm_agent.data.node.path_check import InspectPath, PathChecker
from swarm_agent.shared.hidden_values import hide_in_error

log = logging.getLogger(__name__)

PULL_RETRY_S = (15.0, 300.0)  # first and longest


def prepares_standby(step: VolumeStep) -> bool:
    return step.action == "image" and not step.volume


async def pull_others(images: Images, step: VolumeStep) -> dict[str, Exception | None]:
    """Pull those of a step's other images that are missing, and return the error of each, or None."""
    errors: dict[str, Exception | None] = dict.fromkeys(step.other_images)
    for image, logins in step.other_images.items():
        try:
            await images.ensure(image, logins, refresh=False)
        except Exception as err:  # each task pulls its image again, and a standby has to keep trying
            is_expected = isinstance(err, SwarmError | OSError)
            log.warning("cannot pull %s before its task moves here: %s", image, err, exc_info=not is_expected)
            errors[image] = err
    return errors


class StandbyPreparer:
    """``changed`` is called when ``describe`` may have a new result."""

    def __init__(
        self, images: Images, inspect_path: InspectPath, state_dir: Path, changed: Callable[[], None]
    ) -> None:
        self._images = images
        self._changed = changed
        self._checker = PathChecker(inspect_path, self._record_paths, state_dir)
        self._step: VolumeStep | None = None
        self._pulls: set[asyncio.Task[None]] = set()  # includes cancelled ones
        self._errors: dict[str, Exception | None] = {}  # by image
        self._has_path: dict[str, bool] = {}

    def assign(self, step: VolumeStep | None) -> None:
        """Begin the leader's step, and end the previous one. None: this node is no standby."""
        if (step and step.id) == (self._step and self._step.id):
            return
        self._step = step
        for task in self._pulls:
            task.cancel()
        self._errors = {name: err for name, err in self._errors.items() if step and name in step.other_images}
        self._has_path = {path: has for path, has in self._has_path.items() if step and path in step.names}
        self._checker.assign(PathsWanted(step.id, step.names) if step else PathsWanted(""))
        if step is not None:
            task = asyncio.create_task(self._pull(step), name=f"volume step {step.id}")
            self._pulls.add(task)
            task.add_done_callback(self._pulls.discard)

    def describe(self) -> dict[str, bool]:
        """Return whether the node has each image and path. One that is not known yet is left out."""
        return {image: err is None for image, err in self._list_pulled().items()} | self._has_path

    def list_missing_images(self) -> list[Trouble]:
        return [
            Trouble(
                code="STANDBY_IMAGE_MISSING",
                entry=image,
                what=f"this standby cannot pull {image}: {hide_in_error(str(err))}",
            )
            for image, err in self._list_pulled().items()
            if err is not None
        ]

    async def watch_paths(self) -> None:
        await self._checker.run()

    async def close(self) -> None:
        await cancel_tasks(self._pulls)

    def _list_pulled(self) -> dict[str, Exception | None]:
        """Return the results of the pulls. An unavailable engine proves nothing, and has its own finding."""
        return {image: err for image, err in self._errors.items() if not isinstance(err, EngineUnreachable)}

    async def _pull(self, step: VolumeStep) -> None:
        """Pull until this node has every image, because a failover's tasks cannot start without them."""
        for delay in generate_backoff(*PULL_RETRY_S):
            self._errors = await pull_others(self._images, step)
            self._changed()
            if not any(self._errors.values()):
                return
            await asyncio.sleep(delay)

    def _record_paths(self, checked: PathsChecked) -> None:
        """Count only an absent path as missing, because the engine mounts an empty mount point too."""
        if self._step is not None and checked.request_id == self._step.id:
            states = zip(self._step.names, checked.states, strict=True)
            self._has_path = {path: not state.missing or state.unmounted for path, state in states}
            self._changed()
