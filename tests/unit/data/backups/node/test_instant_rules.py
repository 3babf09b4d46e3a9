"""When a copy counts as one of a single instant. The passes and freezes are scripted."""

import asyncio
import contextlib
import itertools
from pathlib import Path
from types import SimpleNamespace

import pytest

from swarm_agent.core.objects.spec.defaults import SECOND
from swarm_agent.core.objects.stored.volume_records import InstantCopy
from swarm_agent.core.objects.volume_steps import VolumeStep
from swarm_agent.data.backups.node.live import instant
from swarm_agent.data.node import freezer
from swarm_agent.data.node.processes import VolumeError
from tests.lib.virtual_loop import run

LIMIT = freezer.LIMIT_S


class Node:
    """``endings``: how each frozen pass ends. ``seconds``: the durations of the others; the last repeats."""

    def __init__(self):
        self.folder, self.path = Path("/state"), Path("/state/view")
        self.survey = SimpleNamespace(
            copy_size=5, open_size=0, stores=[(5, "db", "")], store_count=1, has_known_store=True
        )
        self.writers, self.passes, self.is_frozen, self.room = [SimpleNamespace(id="db")], "", False, 9

    def copy(self, *endings, seconds=(0.0,), lock=""):
        self.endings, self.seconds = iter(endings), itertools.chain(seconds, itertools.repeat(seconds[-1]))
        step = VolumeStep(id="1", action="backup", volume="data")
        return run(instant.copy_volume(step, self, self, self.survey, lock))

    def check_space(self, path, size):
        if size > self.room:
            raise VolumeError(f"{path} is full")

    async def list_writers(self, *_):
        return self.writers

    @contextlib.asynccontextmanager
    async def freeze_writers(self, *_):
        self.is_frozen, self.ending = True, next(self.endings)
        try:
            yield SimpleNamespace(seconds=0.5, limit=2.0)
        finally:
            self.is_frozen = False
        if self.ending == "thawed":
            raise freezer.FreezeOutlasted(2.0)
        if self.ending == "new writer":
            self.writers = [*self.writers, SimpleNamespace(id="job")]
        if self.ending in ("new writer", "error"):
            raise VolumeError(self.ending)

    async def run_pass(self, request):
        assert request.is_frozen == self.is_frozen
        self.passes += "F" if self.is_frozen else "."
        if not self.is_frozen:
            return SimpleNamespace(seconds=next(self.seconds))
        await asyncio.sleep(3 if self.ending == "slow" else 0)
        return SimpleNamespace(
            size=self.passes.count("F"), disturbed="wal" if self.ending == "disturbed" else ""
        )


@pytest.fixture
def node(monkeypatch):
    node = Node()
    monkeypatch.setattr(instant, "snapshot_sets", node)
    monkeypatch.setattr(instant.files, "measure_room", lambda _: node.room)
    monkeypatch.setattr(instant.files, "check_space", node.check_space)
    monkeypatch.setattr(instant.files, "guard_disk", contextlib.nullcontext)
    monkeypatch.setattr(instant.view_program, "start_mirror", lambda _: contextlib.nullcontext(node.run_pass))
    return node


def test_undisturbed_pass_is_the_copy(node):
    expected = InstantCopy(size=1, room=9, pause=SECOND // 2, pause_limit=2 * SECOND, reason="it is locked")
    assert (node.copy("exact", lock="it is locked"), node.passes) == (expected, ".F")


@pytest.mark.parametrize(
    ("ending", "cause"),
    [
        ("disturbed", "not frozen writes to 'wal'"),
        ("thawed", "resumed before the copy was complete"),
        ("slow", "resumed before the copy was complete"),
        ("new writer", "new writer"),
    ],
)
def test_disturbed_copy_is_repeated_and_then_rejected(node, ending, cause):
    assert node.copy(ending, ending, "exact").size == 3
    with pytest.raises(VolumeError, match=cause):
        node.copy(ending, ending, ending, "exact")


def test_error_with_the_same_writers_is_not_repeated(node):
    with pytest.raises(VolumeError, match=r"error \(all files are copied while it is locked\)"):
        node.copy("error", "exact", lock="it is locked")


@pytest.mark.parametrize(
    ("seconds", "passes"),
    [((1, 0.09), 2), ((0.1,), 2), ((1, 0.8), 2), ((1, 0.75), 3), ((32, 16, 8, 4, 2, 1, 0.5), 6)],
)
def test_passes_repeat_while_they_get_quicker(node, seconds, passes):
    node.copy("exact", seconds=seconds)
    assert node.passes == "." * passes + "F"


@pytest.mark.parametrize(("earlier", "longest"), [((), 2 * LIMIT), (("thawed",), LIMIT / 2)])
def test_writers_are_not_frozen_for_a_pass_that_cannot_fit(node, earlier, longest):
    node.copy(*earlier, "exact", seconds=(longest,))
    node.passes = ""
    with pytest.raises(VolumeError, match="copying the latest changes takes"):
        node.copy(*earlier, "exact", seconds=(longest + 0.01,))
    assert node.passes == "..F" * len(earlier) + ".."


@pytest.mark.parametrize("excess", [0, 1])
def test_lack_of_room_also_names_a_pause_that_would_be_too_long(node, excess):
    node.room, node.survey.open_size = 4, (500 << 20) * LIMIT + excess
    with pytest.raises(VolumeError, match="/state is full") as raised:
        node.copy()
    assert ("Also, comparing" in str(raised.value), node.passes) == (bool(excess), "")


@pytest.mark.parametrize("is_known", [True, False])
def test_only_a_guessed_database_may_be_declared_none(node, is_known):
    node.survey.has_known_store = is_known
    with pytest.raises(VolumeError, match=r"because '/db' \(5 B\) is in use as a database\. ") as raised:
        node.copy("error")
    assert ("If these are no databases" in str(raised.value)) != is_known


def test_message_shortens_long_paths_and_counts_further_stores():
    survey = SimpleNamespace(stores=[(1, "a" * 200, ""), (1, "x" + "b" * 200, "etcd")], store_count=5)
    assert instant.describe_stores(survey) == (
        f"'/{'a' * 200}' (1 B) is in use as a database, '/...{'b' * 200}' (1 B) looks like a database of "
        "etcd, and so do 3 more"
    )
