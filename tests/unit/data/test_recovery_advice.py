"""The advice for a volume whose owner is down names commands that the leader accepts."""

import pytest
from msgspec.structs import replace

from swarm_agent.control.diagnostics import volumes
from swarm_agent.control.volumes import advice, selection, surveys
from swarm_agent.objects.errors import FailedPrecondition
from swarm_agent.objects.spec.defaults import SECOND
from swarm_agent.objects.volume_steps import VolumeReport
from tests.lib.data_world import BACKUP, STANDBYS, keep

SNAPSHOT = 100 * SECOND


def lose_owner(world, labels):
    world.place("db", "a", "n1", labels)
    world.lose("n1")
    return world.record("a", "n1", {"n2": SNAPSHOT}, lost_at=world.now)


def start_empty(world):
    chosen = list(world.store.volume_claims.all())
    return selection.switch_claims(world.store, chosen, world.node("n3"), allow_empty=True)[0]


def test_volume_starts_empty_only_if_its_standby_is_down_too(world):
    volume = lose_owner(world, STANDBYS)
    with pytest.raises(FailedPrecondition, match="swarmctl volume failover"):
        start_empty(world)
    world.lose("n2")
    first, second = advice.format_recovery(world.store, volume).split("; ")
    assert first.endswith("bring n2 back")
    assert second.endswith("--allow-empty")
    assert ("n2", SNAPSHOT) in [(copy.node_id, copy.snapshot) for copy in start_empty(world).copies]


def test_restore_is_forced_past_a_standby_that_is_down(world):
    world.declare("db", "a", STANDBYS | BACKUP)
    world.lose("n1")
    world.lose("n2")
    volume = world.record("a", "n1", {"n2": SNAPSHOT}, lost_at=world.now)
    assert advice.format_backup_restore(world.store, volume) == "run swarmctl volume restore a --force"


def test_loss_without_a_lease_is_stated_with_its_condition(world):
    volume = lose_owner(world, STANDBYS)
    assert "of writes (more if n1 was only cut off)" in advice.format_recovery(world.store, volume)


@pytest.mark.parametrize("labels", [STANDBYS, STANDBYS | BACKUP])
def test_volume_without_a_copy_starts_empty_beside_its_recovered_sibling(world, labels):
    world.declare("db", "a b", labels)
    world.lose("n1")
    world.record("a", "n1", {"n2": SNAPSHOT}, lost_at=world.now)
    new = world.record("b", "n1", {}, lost_at=world.now)
    assert "first recover a" in advice.format_recovery(world.store, new)
    world.write(replace(world.store.volumes.get("a"), owner="n2", standbys=(), lost_at=0))
    world.report("a", "n2")
    assert advice.format_recovery(world.store, new).endswith("swarmctl volume use b n2 --allow-empty")


def test_way_back_is_offered_only_to_a_copy_that_exists(world):
    service = world.declare("db", "a")
    world.run(service, "n2")
    world.claim(service, "a", "n2", previous=(world.copy("n1"),))
    assert "volume use" not in next(volumes.find_moves(world.store, service)).do
    world.report("a", "n1")
    assert "swarmctl volume use a n1" in next(volumes.find_moves(world.store, service)).do


def test_former_standby_is_offered_once_the_present_one_is_down(world):
    leftovers = keep("n3", "", "partial", verified=True)
    volume = replace(lose_owner(world, STANDBYS), copies=(leftovers,), surveyed=("n3",))
    assert not surveys.is_due(world.store, volume, "n3")
    world.lose("n2")
    report = VolumeReport(id=surveys.make_step_id(volume, "n3"), done=True, snapshots=(7,))
    volume = surveys.apply_report(world.store, volume, "n3", report)
    assert "swarmctl volume restore a --copy 7" in advice.format_recovery(world.store, volume)
    assert not surveys.is_due(world.store, volume, "n3")
