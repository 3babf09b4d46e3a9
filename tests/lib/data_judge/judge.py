"""Plays a story, and shortens one that breaks a promise."""

from __future__ import annotations

import contextlib
import gc
import tempfile
import traceback
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from tests.lib.data_judge.events import Player
from tests.lib.data_judge.promises import StoryEnded
from tests.lib.data_judge.site import JudgedSite
from tests.lib.data_judge.stories import DataStory, write_story
from tests.lib.sim_cluster import simulation
from tests.sim.minimise import shrink, without_a_part


class DataVerdict(NamedTuple):
    story: DataStory
    broken: dict[str, str]  # the evidence against each promise
    log: list[str]

    def __str__(self) -> str:
        return "\n".join(
            [*self.log, repr(self.story), *(f"broken: {k}: {v}" for k, v in self.broken.items())]
        )


def judge(story: DataStory) -> DataVerdict:
    broken: dict[str, str] = {}
    with tempfile.TemporaryDirectory() as folder, simulation(story.seed) as sim:
        site = JudgedSite(sim, story, Path(folder))
        try:
            with site.open(), contextlib.suppress(StoryEnded):
                Player(site, broken).play()
        except Exception as error:  # noqa: BLE001 - a crash of the product needs its story too
            broken[f"no {type(error).__name__} is raised"] = traceback.format_exc(-4)
    return DataVerdict(story, broken, site.log)


def _list_smaller(story: DataStory) -> Iterator[DataStory]:
    yield from (story._replace(events=fewer) for fewer in without_a_part(story.events))
    yield from (story._replace(mounts=fewer) for fewer in without_a_part(story.mounts))
    if story.has_backups:
        yield story._replace(has_backups=False)
    if story.order:
        yield story._replace(order="")
    if story.has_workers:
        yield story._replace(has_workers=False)
    if story.first_start:
        yield story._replace(first_start="")


def minimise(verdict: DataVerdict) -> DataVerdict:
    """Return the verdict of the smallest story found that breaks the first of the same promises."""
    promise = next(iter(verdict.broken))
    return judge(shrink(verdict.story, _list_smaller, lambda story: promise in judge(story).broken))


def check_seed(seed: int) -> str:
    """Return the report of a seed that fails, or ""."""
    verdict = judge(write_story(seed))
    gc.collect()  # the collector is off during a simulation
    return f"{minimise(verdict)}\nreplay: python -m tests.sim.soak --data {seed}" if verdict.broken else ""
