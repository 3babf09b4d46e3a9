"""The judge of the part ``servers`` notices what it is meant to notice."""

import pytest

from tests.servers import verdicts
from tests.servers.verdicts import Response, Write

ORDER = [Write(1, store, "a", at, at + 0.5) for at, store in enumerate(verdicts.STORES)]


def test_outage_includes_both_ends_and_ignores_failed_orders():
    responses = [Response(1, 9, ""), Response(1, 13, ""), Response(1, 15, "status 503"), Response(2, 18, "")]
    assert verdicts.list_gaps(responses, 10, 30) == [3, 5, 12]


def test_loss_is_counted_in_each_store():
    lost = verdicts.list_lost(ORDER, {"uploads": {1}, "db": {2}, "redis": set(), "thumbnails": {1}})
    assert (lost, verdicts.measure_span(lost)) == (ORDER[1:3], 1.5)


@pytest.mark.parametrize(
    ("lost", "pair"),
    [([], None), (ORDER[2:], None), (ORDER[:1], (ORDER[0], ORDER[1])), (ORDER[1:3], (ORDER[1], ORDER[3]))],
)
def test_one_instant_loses_only_the_last_writes(lost, pair):
    successor = Write(2, "db", "b", 20, 21)
    assert verdicts.find_torn_pair([*ORDER, successor], lost) == pair


@pytest.mark.parametrize(("began", "overlaps"), [(3.4, True), (3.6, False)])
def test_successor_must_write_after_the_former_owner(began, overlaps):
    assert bool(verdicts.find_overlap([*ORDER, Write(2, "db", "b", began, 9)], "a")) == overlaps
