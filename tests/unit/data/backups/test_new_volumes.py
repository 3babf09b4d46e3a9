"""A new volume with backup labels waits until its repository is known to have no backups."""

import pytest

from swarm_agent.core.objects.spec.defaults import SECOND
from swarm_agent.core.objects.stored.volume_records import BackupLookup
from swarm_agent.data.backups.restore import lookups, new_volumes
from tests.lib.data_world import BACKUP, NOW


def declare(world, state, epoch=0, labels=BACKUP, **fields):
    world.add_secret()
    service = world.declare("db", "a", labels)
    world.record("a", "n1", epoch=epoch, lookup=BackupLookup(**{"location": "s3:r"} | fields, state=state))
    return service


def reconcile(world):
    """Return whether the volume's policies have to wait, and the delay of the timer."""
    waits = []
    delay = world.transact(lambda tx: waits.append(new_volumes.reconcile(tx, world.volume())))
    return waits[0], delay


@pytest.mark.parametrize("epoch", [0, 1])
@pytest.mark.parametrize(
    ("state", "retry_at", "delay", "is_looked_up"),
    [
        ("due", NOW + SECOND, None, True),
        ("found", 0, None, False),
        ("unmounted", NOW + SECOND, SECOND, False),
        ("unmounted", NOW, None, True),
        ("unreadable", NOW + SECOND, SECOND, False),
        ("unreadable", NOW, None, True),
    ],
)
def test_volume_waits_while_it_may_have_backups(world, epoch, state, retry_at, delay, is_looked_up):
    declare(world, state, epoch, retry_at=retry_at)
    assert reconcile(world) == (True, delay)
    assert lookups.get_state(world.volume()) == state
    assert [operation.kind for operation in world.volume().operations] == ["lookup"] * is_looked_up


def test_existing_volume_without_backups_needs_no_lookup(world):
    declare(world, "none", epoch=1)
    reconcile(world)
    assert world.volume().lookup is None
    assert reconcile(world) == (False, None)


def test_removed_backup_labels_end_the_wait(world):
    declare(world, "found", labels=None)
    reconcile(world)
    assert world.volume() is None


@pytest.mark.parametrize("state", ["none", "found"])
def test_other_repository_is_looked_up_again(world, state):
    declare(world, state, location="s3:former")
    reconcile(world)
    assert world.volume().lookup == BackupLookup(location="s3:r")


@pytest.mark.parametrize("epoch", [0, 1])
def test_lookup_leaves_a_lost_node_unless_that_has_the_volume(world, epoch):
    declare(world, "due", epoch)
    world.lose("n1")
    reconcile(world)
    assert (world.volume().owner == "n1") is bool(epoch)


def test_node_without_restic_cannot_prove_that_there_are_no_backups(world):
    declare(world, "due")
    world.describe("n1", volume_tools=())
    reconcile(world)
    assert (lookups.get_state(world.volume()), world.volume().operations) == ("unreadable", ())


def test_record_ends_when_a_task_has_created_the_volume(world):
    service = declare(world, "none")
    assert reconcile(world) == (True, None)
    assert world.volume() is not None
    world.claim(service, "a", "n2")
    reconcile(world)
    assert world.volume() is None
