"""The descriptions of past failovers."""

import pytest

from swarm_agent.core.objects.spec.defaults import DAY, HOUR, MINUTE, SECOND
from swarm_agent.data.findings import failovers
from tests.lib.data_world import GROUP, SHOP, STANDBYS, keep, result

FAILOVER = result("failover", snapshot=5, finished_at=7, former_owner="n2", loss=3 * SECOND)


@pytest.mark.parametrize(
    ("period", "text"),
    [
        (0, "1s"),
        (3 * MINUTE - 1, "179s"),
        (3 * MINUTE, "3m"),
        (2 * HOUR - 1, "119m"),
        (2 * HOUR, "2h"),
        (2 * DAY - 1, "47h"),
        (2 * DAY, "2 days"),
    ],
)
def test_period_is_rounded_down_to_its_unit(period, text):
    assert failovers.format_period(period) == text


@pytest.mark.parametrize(
    ("copy", "results", "is_shown"),
    [
        (keep("n2", at=7), {}, True),
        (keep("n2", at=8), {}, True),
        (keep("n2", at=6), {}, False),
        (keep("n3", at=7), {}, False),
        (keep("n2", "", at=7), {}, False),
        (keep("n2", at=7), result("failover", "failed", finished_at=7), False),
        (keep("n2", at=7), result("restore", copy=keep("n2"), finished_at=8), False),
        (keep("n2", at=7), result("restore", copy=keep("n2"), finished_at=6), True),
        (keep("n2", at=7), result("restore", copy=keep("n3"), finished_at=8), True),
        (keep("n2", at=7), result("restore", "failed", copy=keep("n2"), finished_at=8), True),
    ],
)
def test_failover_is_shown_while_the_former_owners_copy_is_unused(world, copy, results, is_shown):
    world.declare("db", "a", STANDBYS | SHOP)
    world.record("a", "n1", {}, copies=(copy,), results=FAILOVER | results)
    shown = [(one.from_, one.to, one.loss_seconds) for one in failovers.show_failovers(world.store, "shop")]
    assert shown == [("n2", "n1", 3)] * is_shown


@pytest.mark.parametrize(("reason", "count"), [("moved", 1), ("diverged", 0)])
def test_group_gets_one_note_if_its_copies_have_no_further_writes(world, reason, count):
    world.declare("db", "a b", STANDBYS | GROUP | SHOP)
    for name in "ab":
        world.record(name, "n1", {}, copies=(keep("n2", name, reason, at=7),), results=FAILOVER)
    commands = [note.rpartition(": ")[2] for note in failovers.list_notes(world.store)]
    assert commands == ["swarmctl volume prune a --group --node n2"] * count
    assert (failovers.name_data(world.store, "ab"), failovers.name_data(world.store, "a")) == (
        "shop",
        "volume a",
    )
