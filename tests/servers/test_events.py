"""A site survives the loss, reboot and replacement of its servers. ``bench volumes`` judges the times."""

import os

import pytest

from tests.servers.events import open_site
from tests.servers.rows import play_row

pytestmark = [pytest.mark.host, pytest.mark.engine]


@pytest.fixture(scope="module")
def site():
    with open_site(keep=os.environ.get("SWARM_SERVERS_KEEP") == "1") as opened:
        yield opened


def play(site, row, count):
    """Return the last events of a row. Those before them prepare it, and must lose nothing either."""
    events = play_row(site, row)
    assert {event.name: event.problems for event in events if event.problems} == {}
    assert len(events) >= count
    return events[-count:]


def list_effort(events):
    return [(event.edits, event.commands) for event in events]


def test_spare_servers_are_not_needed(site):
    events = play(site, "spare", 2)
    assert list_effort(events) == [(0, 0)] * 2
    assert not any(event.lost for event in events)


def test_lost_manager_is_restored_from_backups(site):
    (event,) = play(site, "lost", 1)
    assert list_effort([event]) == [(1, 1)]
    assert event.lost.keys() == {"uploads", "db", "thumbnails"}


def test_failover_follows_each_fault(site):
    events = play(site, "failover", 6)
    assert list_effort(events) == [(0, 0)] * 6
    assert any(event.lost for event in events), "without a loss, the instant of the snapshots is not tested"


def test_reboot_loses_nothing(site):
    (event,) = play(site, "reboot", 1)
    assert (list_effort([event]), event.lost) == ([(0, 1)], {})


@pytest.mark.parametrize("row", ["shutdown", "image", "quorum"])
def test_owner_that_stops_cleanly_loses_nothing(site, row):
    events = play(site, row, 2)
    assert list_effort(events) == [(0, 0)] * 2
    assert not any(event.lost for event in events)


def test_broken_owner_is_replaced(site):
    assert list_effort(play(site, "broken", 2)) == [(0, 0)] * 2


def test_older_pool_waits_for_one_command(site):
    assert list_effort(play(site, "older", 1)) == [(0, 1)]


def test_standby_takes_over_after_a_blackout(site):
    assert list_effort(play(site, "blackout", 1)) == [(0, 0)]


def test_survivor_continues_without_the_majority(site):
    assert list_effort(play(site, "majority", 1)) == [(1, 2)]


def test_inventory_replaces_all_servers(site):
    events = play(site, "replace", 2)
    assert list_effort(events) == [(1, 1)] * 2
    assert not any(event.lost for event in events)
