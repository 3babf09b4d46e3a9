"""Plays a story in every way, compares the ways, and minimises a story that fails."""

from __future__ import annotations

import tempfile
import traceback
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any, NamedTuple
from unittest import mock

from swarm_agent.core.control.left_data import judge as left_data
from tests.lib.deployments.clients import WAYS, Swarmctl
from tests.lib.deployments.model import BrokenPromise, Step, require
from tests.lib.deployments.operations import OperatedModel
from tests.lib.deployments.rough import RoughModel
from tests.lib.deployments.stories import PLAIN, Command, Edit, Story, edit, write_story
from tests.lib.deployments.swarm import DATA, Swarm
from tests.lib.deployments.wire import Wire
from tests.lib.sim_cluster import simulation
from tests.sim.minimise import shrink, without_a_part

Ways = Sequence[type[Swarmctl]]
# These differ between any two swarms, or count retries.
_UNSTABLE_FIELDS = ("SecretID", "Networks", "ForceUpdate")


class Verdict(NamedTuple):
    """Why a story fails, and the ways that show it."""

    error: BrokenPromise
    ways: Ways


def _allow_other_volumes():
    """Let stories change a service's volume, which the judge of data covers. All else is judged."""
    describe_hold = left_data.describe_hold

    def find_volume(revision):
        return [one.source for one in revision.template.container_spec.mounts or () if one.target == DATA]

    def describe(view, service, revision=None, layout=None):
        if not (reason := describe_hold(view, service, revision, layout)):
            return ""
        old, new = (view.revisions.get(one.revision_id) for one in (service.replica_data, service))
        return reason if find_volume(old) == find_volume(revision or new) else ""

    return mock.patch.object(left_data, "describe_hold", describe)


def play(story: Story, way: type[Swarmctl]) -> list[Step]:
    with tempfile.TemporaryDirectory() as folder, simulation(story.seed) as sim, _allow_other_volumes():
        client = way(Swarm(sim, story), Path(folder))
        wire = Wire(client.swarm)
        with client.connect(wire.connect if story.is_rough else None):
            client.swarm.start()
            model = RoughModel(client, wire) if story.is_rough else OperatedModel(client)
            model.play()
    return model.steps


def _strip(value: Any) -> Any:
    if isinstance(value, dict):
        return {key: _strip(one) for key, one in value.items() if key not in _UNSTABLE_FIELDS}
    return list(map(_strip, value)) if isinstance(value, list) else value


def compare(steps: list[Step], others: list[Step]) -> None:
    for one, other in zip(steps, others, strict=False):
        if one.exception or other.exception:
            return
        details = f"after {one.edit}\n{one.services}\n{one.text}\n--\n{other.services}\n{other.text}"
        require(one.is_ok == other.is_ok, "all ways report the same result", details)
        require(one.services == other.services, "all ways reach the same state", details)
        specs = _strip(one.specs), _strip(other.specs)
        require(specs[0] == specs[1], "all ways store the same specs", "{}\n{}".format(*specs))


def _suits_single_services(story: Story) -> bool:
    """A policy needs a stack, and the list of services has rules of its own mainly for dropped entries."""
    return not story.has_policy and any(one.verb in ("rename", "drop") for one in story.edits)


def judge(story: Story, ways: Ways = WAYS) -> Verdict | None:
    first: list[Step] = []
    for way in (way for way in ways if way.is_stack or _suits_single_services(story)):
        blamed = [way]
        try:
            steps = play(story, way)
            first, blamed = first or steps, [ways[0], way]
            if way.is_stack:
                compare(first, steps)
        except BrokenPromise as error:
            return Verdict(error, blamed)
        except Exception as error:  # noqa: BLE001 - a crash of the product needs a short story too
            return Verdict(
                BrokenPromise(f"no {type(error).__name__} is raised", traceback.format_exc()), blamed
            )
    return None


def _list_simpler(change: Edit) -> Iterator[Edit]:
    if change.verb == "deploy":
        yield from (Edit("deploy", fewer) for fewer in without_a_part(change.arguments))
    elif change.verb == "cut":
        yield from (Edit("cut", fewer) for fewer in without_a_part(change.arguments))
    elif change.verb == "race":
        form, first, second = change.arguments
        yield from (edit("race", form, one, second) for one in _list_plainer(first))
        yield from (edit("race", form, first, one) for one in _list_plainer(second))
    elif change.verb == "add":
        name, service = change.arguments
        plainer = (service._replace(**{field: value}) for field, value in PLAIN._asdict().items())
        yield from (edit("add", name, one) for one in plainer if one != service)


def _list_plainer(command: Command) -> Iterator[Command]:
    for field in ("cut", "is_forced", "is_guarded", "broken", "only"):
        if getattr(command, field):
            yield command._replace(**{field: Command._field_defaults[field]})


def _list_smaller(story: Story) -> Iterator[Story]:
    for field, value in Story._field_defaults.items():
        if field != "seed" and getattr(story, field) != value:
            yield story._replace(**{field: value})
    yield from (story._replace(edits=fewer) for fewer in without_a_part(story.edits))
    for index, change in enumerate(story.edits):
        for simpler in _list_simpler(change):
            yield story._replace(edits=(*story.edits[:index], simpler, *story.edits[index + 1 :]))


def minimise(story: Story, verdict: Verdict, attempts: int = 150) -> tuple[Story, Verdict]:
    """Return the smallest story found that breaks the same promise."""
    tried: set[Story] = set()

    def fails(candidate: Story) -> bool:
        nonlocal verdict
        if len(tried) >= attempts or candidate in tried:
            return False
        tried.add(candidate)
        found = judge(candidate, verdict.ways)
        if found is None or found.error.rule != verdict.error.rule:
            return False
        verdict = found
        return True

    return shrink(story, _list_smaller, fails), verdict


def describe(story: Story, verdict: Verdict) -> str:
    settings = ", ".join(f"{field}={value}" for field, value in story._asdict().items() if field != "edits")
    lines = [
        f"through {' and '.join(way.name for way in verdict.ways)}, with {settings}:",
        *(f"    {one}" for one in story.edits),
        f"broken: {verdict.error}",
        f"replay: python -m tests.sim.soak --deployments {story.seed}",
    ]
    return "\n".join(lines)


def check_seed(seed: int) -> str:
    """Return the report of a seed that fails, or ""."""
    story = write_story(seed)
    verdict = judge(story)
    return describe(*minimise(story, verdict)) if verdict else ""
