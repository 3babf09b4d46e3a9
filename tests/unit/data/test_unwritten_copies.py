"""A slot leaves its copy only if digests show that no task has written to it."""

import pytest
from msgspec.structs import replace

from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.stored.records import VolumeClaim
from swarm_agent.data.map import claims
from tests.lib.data_world import RECOMMENDED, label

SAME, OTHER = {"a": "first"}, {"a": "second"}


def place(world, labels=None, image="app", **fields):
    """Return a service, its running task on n1, and its claim."""
    service = world.declare("app", "a", RECOMMENDED | (labels or {}), image=image)
    task = world.run(service, "n1")
    world.claim(service, "a", "n1", first_digest="first", **fields)
    (claim,) = world.store.tables[VolumeClaim].all()
    return service, task, claim


def end(world, task, digests):
    status = replace(task.status, state=TaskState.SHUTDOWN, finished_at=world.now, digests_after=digests)
    world.edit(task, status=status)


@pytest.mark.parametrize(
    ("more", "digests", "may_leave"),
    [
        ({}, SAME, True),
        ({}, {"a": claims.EMPTY_DIGEST}, True),
        ({}, OTHER, False),
        ({}, {}, False),
        ({"labels": label("volume-affinity=prefer")}, SAME, False),
        ({"image": "postgres:17"}, SAME, False),
        ({"pending": True}, SAME, False),
    ],
)
def test_digest_releases_neither_a_database_nor_a_service_with_a_label(world, more, digests, may_leave):
    _, task, claim = place(world, **more)
    world.describe("n1", unwritten_data=digests)
    assert claims.may_prove_unwritten(world.store, task, claim) is may_leave


@pytest.mark.parametrize(
    ("image", "digests", "waits"), [("app", SAME, False), ("app", OTHER, True), ("postgres:17", SAME, True)]
)
def test_slot_leaves_a_lost_node_whose_last_report_showed_no_write(world, image, digests, waits):
    service, task, claim = place(world, image=image)
    world.describe("n1", unwritten_data=digests)
    assert claims.is_awaited(world.store, service, task, claim)
    world.lose("n1")
    assert claims.is_awaited(world.store, service, task, claim) is waits


@pytest.mark.parametrize(("earlier", "last", "is_unwritten"), [(OTHER, SAME, True), (SAME, OTHER, False)])
def test_only_the_digest_after_the_last_writer_counts(world, earlier, last, is_unwritten):
    service, first, claim = place(world, unwritten=True)
    end(world, first, earlier)
    second = world.run(service, "n1")
    assert not claims.is_unwritten(world.store, claim)
    end(world, second, last)
    assert claims.is_unwritten(world.store, claim) is is_unwritten
    world.lose("n1")
    assert not claims.is_unwritten(world.store, claim)


def test_first_digest_of_a_shared_volume_may_include_another_services_write(world):
    _, task, claim = place(world, unwritten=True)
    end(world, task, SAME)
    world.declare("other", "a")
    assert not claims.is_unwritten(world.store, claim)
