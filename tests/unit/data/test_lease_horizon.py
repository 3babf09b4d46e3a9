"""No lease is granted after the time that the log has for it."""

import pytest
from msgspec.structs import replace

from swarm_agent.core.objects.stored.pool_records import MISSING, PoolState
from swarm_agent.data.failover import leasing
from swarm_agent.data.leader.lease_horizon import LeaseHorizon
from tests.unit.data.test_failover import AUTOMATIC, Group, at
from tests.unit.data.test_managed_volumes import REPLICATED


def admit(group, seconds, node_ids=("n1", "n2")):
    """Return the admitted nodes, and the limit once the requested writes are committed."""
    horizon = LeaseHorizon(group.store, None, lambda: at(seconds))
    admitted = horizon.admit(node_ids)
    group.commit(tuple(horizon._extend(group.store.volumes.get(name)) for name in horizon._expiring))
    return admitted, group.volume.leased_until


def test_limit_is_extended_in_advance_and_never_exceeded():
    group, both = Group(), {"n1", "n2"}
    assert admit(group, 0) == (both, at(30))
    assert admit(group, 14) == (both, at(30))
    assert admit(group, 15) == (both, at(45))
    assert admit(group, 45) == (both, at(75))
    assert admit(group, 76, ["n2"]) == ({"n2"}, at(75))
    assert admit(group, 76) == ({"n2"}, at(106))


def test_lapsed_limit_stays_until_a_broken_owner_can_have_reported_its_writers():
    group = Group()
    group.edit(leased_until=at(5))
    group.describe(pool=PoolState(fault=MISSING))
    horizon = LeaseHorizon(group.store, None, map(at, (600, 604, 605)).__next__)
    for is_extended in (False, False, True):
        assert (horizon.admit(["n1"]), bool(horizon._expiring)) == (set(), is_extended)


@pytest.mark.parametrize("case", ["manual", "one manager"])
def test_needless_limit_is_removed(case):
    group = Group(REPLICATED if case == "manual" else AUTOMATIC)
    if case == "one manager":
        group.write(*(replace(group.node(name), role="worker") for name in ("n2", "n3")))
    group.edit(leased_until=at(5))
    assert admit(group, 0) == ({"n1", "n2"}, 0)


def test_node_of_a_refused_release_keeps_a_lease_but_gets_no_new_one():
    group = Group()
    group.write(replace(group.node("n1"), feature_level=11))
    group.describe(agent_version="0.9.0")
    group.new_leader()
    group.settle()
    task = group.store.tasks.get(group.task_id)
    assert task.lease
    group.write(replace(task, lease=0))
    group.new_leader()
    group.settle()
    assert not group.store.tasks.get(group.task_id).lease
    assert "n1 runs swarm-agent 0.9.0" in leasing.describe_unleased(group.store, group.volume)
