"""Each rule of ``failover.standby_pools``. The standby n2 has confirmed the snapshot of the time 0."""

import pytest
from msgspec.structs import replace

from swarm_agent.core.objects.stored.pool_records import FoundSnapshots, PoolState
from swarm_agent.core.objects.stored.volume_records import KeptCopy, VolumeOperation
from swarm_agent.data.failover import owners, standby_pools
from swarm_agent.data.map import managed
from tests.lib import by_kind
from tests.unit.data.test_failover import Group, at


@pytest.fixture
def group():
    group = Group()
    group.edit(surveyed=("n1", "n2", "n3"), offered={})
    group.write(group.ask(standby_pools.reconcile))
    return group


def report(group, *seconds, confirmed=None, node="n2"):
    """Let a node report its snapshots. Return the kept ones, and whether each is ahead of the record."""
    found = FoundSnapshots(confirmed=at(0) if confirmed is None else confirmed, numbers=(*map(at, seconds),))
    group.describe(node, pool=PoolState(unexpected={"data": found}))
    group.write(group.ask(standby_pools.reconcile))
    assert group.ask(standby_pools.reconcile) == group.volume
    return [(copy.snapshot, copy.is_ahead) for copy in group.volume.copies if copy.node_id == node]


def begin(group, kind, target="n2", seconds=20, **fields):
    operation = VolumeOperation(id=kind + target, kind=kind, target=target, **fields)
    group.write(by_kind.begin(group.volume, operation, at(seconds)))


def test_only_surveyed_nodes_besides_the_owner_have_an_account(group):
    assert group.volume.offered == {"n2": (at(0),), "n3": (at(0),)}
    assert standby_pools.find_expected(replace(group.volume, owner="n2"), "n2") is None
    assert standby_pools.reconcile(group.store, replace(group.volume, replicated=False)).offered == {}
    begin(group, "remove")
    assert standby_pools.find_expected(group.volume, "n2") is None


def test_snapshot_that_was_never_offered_is_kept(group):
    begin(group, "replicate")
    assert report(group, -5, 0, 20) == []
    assert group.volume.operations
    assert report(group, -5, 0, 10, 20) == [(at(10), True)]
    assert group.ask(managed.list_promotable)
    assert report(group, 0, 10, confirmed=0, node="n3") == [(at(10), True)]


def test_volumes_beside_a_lost_snapshot_may_be_older(group):
    group.edit(copies=tuple(KeptCopy(node_id=one, name="data", reason="diverged") for one in ("n2", "n3")))
    report(group, -5)
    group.replicate(20)
    group.write(group.ask(standby_pools.reconcile))
    older = [copy.node_id for copy in group.volume.copies if copy.may_be_older]
    assert older == ["n2"]


def test_account_stays_small(group):
    for seconds in range(1, 40):
        begin(group, "replicate", seconds=seconds)
    assert group.volume.offered["n2"] == (at(0), *map(at, range(8, 40)))
    group.replicate(39)
    begin(group, "replicate", seconds=50)
    assert group.volume.offered["n2"] == (at(39), at(50))


def test_standby_without_its_confirmed_snapshot_is_not_current(group):
    assert report(group, -20) == [(at(-20), False)]
    assert not group.ask(managed.list_promotable)
    assert owners.get_confirmed(group.volume) == at(0)
    assert report(group, 0, confirmed=0) == [(at(-20), False), (at(0), False)]  # its newer disk is back


def test_report_about_an_earlier_account_is_ignored(group):
    assert report(group, -20, confirmed=at(-5)) == []
    assert group.ask(managed.list_promotable)


@pytest.mark.parametrize(
    ("kind", "step", "ends"), [("prune", "prune", True), ("move", "copy", True), ("restore", "clone", False)]
)
def test_steps_that_would_delete_the_kept_snapshot_end(group, kind, step, ends):
    begin(group, kind, steps=(step,))
    begin(group, "replicate", "n3")
    report(group, 0, 10)
    assert [bool(one.error) for one in group.volume.operations] == [ends, False]


def test_replication_begins_again_without_a_failure(group):
    begin(group, "replicate")
    report(group, 0, 10)
    assert (group.volume.operations, group.volume.standbys[0].failures) == ((), 0)
