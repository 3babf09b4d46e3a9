"""The data that a volume's task stores outside the volume: when it is inspected, and what it prevents."""

import pytest
from msgspec.structs import replace

from swarm_agent.core.objects.stored.volume_records import OutsideData
from swarm_agent.core.objects.volume_steps import VolumeReport
from swarm_agent.data.backups.control import outside_data
from tests.lib.data_world import DUMP, MOVES, STANDBYS, STOP_BACKUP, label, operate

NESTED = OutsideData(path="/m0/x", kind="anonymous")
BOUND = OutsideData(path="/m0/x", kind="bind", source="/srv/x")
SIBLING = OutsideData(path="/m0/x", kind="volume", source="b")


@pytest.mark.parametrize(
    ("labels", "fields", "container"),
    [
        (MOVES, {}, "db"),
        (MOVES, {"inspected": "earlier"}, "db"),
        (MOVES, {"inspected": "db"}, ""),
        (MOVES, {"epoch": 0}, ""),
        (None, {}, ""),
    ],
)
def test_only_a_volume_with_data_and_a_policy_is_inspected(world, labels, fields, container):
    world.place("db", "a", "n1", labels)
    assert outside_data.find_uninspected(world.store, world.record("a", "n1", **fields)) == container


@pytest.mark.parametrize(
    ("labels", "place", "is_lacking"),
    [
        (STOP_BACKUP, BOUND, True),
        (STOP_BACKUP | label("host-paths.backup=/srv"), BOUND, False),
        (STOP_BACKUP | label("no-backup=/m0/x"), BOUND, False),
        (STOP_BACKUP | label("no-backup=/m0/x"), NESTED, True),
        (STOP_BACKUP | label("no-backup=/m0/x") | STANDBYS, BOUND, True),
        (STOP_BACKUP | label("no-backup=/m0/x") | MOVES, BOUND, True),
        (STOP_BACKUP, SIBLING, False),
        (STOP_BACKUP, replace(SIBLING, source="other"), True),
        (STOP_BACKUP | label("volume.backup.volumes=a"), SIBLING, True),
        (DUMP, BOUND, False),
        (DUMP | STANDBYS, BOUND, True),
    ],
)
def test_place_is_lacking_unless_every_kind_of_copy_covers_it(world, labels, place, is_lacking):
    world.place("db", "a b", "n1", labels)
    world.record("b", "n1")
    volume = world.record("a", "n1", outside=(place,))
    assert outside_data.list_places(world.store, volume) == [place] * is_lacking


@pytest.mark.parametrize(
    ("labels", "fields", "is_forced", "is_refused"),
    [
        ({}, {}, False, True),
        ({}, {}, True, True),
        ({}, {"path": "/m0/cache"}, True, True),
        ({}, {"has_data": False}, False, False),
        ({}, {"relation": "elsewhere"}, False, False),
        ({}, {"kind": "bind"}, False, False),
        (label("no-backup=/m0/x"), {}, False, False),
    ],
)
def test_restore_discards_no_anonymous_volume_with_wanted_data(world, labels, fields, is_forced, is_refused):
    world.place("db", "a", "n1", STOP_BACKUP | labels)
    (running,) = operate("restore", "n1", "check", "stop", forced=is_forced)
    report = VolumeReport(id="", outside=(replace(NESTED, **fields),))
    _, operation = outside_data.apply_restore_check(world.store, world.record("a", "n1"), running, report)
    assert bool(operation.error) is is_refused
