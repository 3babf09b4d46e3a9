"""Each feature of volumes begins at its level, because older managers and nodes cannot read its records."""

import contextlib

import pytest

from swarm_agent.core.objects.errors import FailedPrecondition
from swarm_agent.core.objects.stored.volume_records import BackupHealth, VolumeBackup
from swarm_agent.core.objects.volume_steps import VolumeReport, VolumeStep
from swarm_agent.data.backups.control import backups, dump_loads, outside_data, state_backups, verification
from swarm_agent.data.backups.control import retention as backup_retention
from swarm_agent.data.backups.restore import lookups
from swarm_agent.data.failover import standby_needs
from swarm_agent.data.map import claims, managed
from swarm_agent.data.operations import operations
from tests.lib.data_world import POLICY, TARGET, DataWorld, keep, operate
from tests.lib.levels import NEWEST


def add_load(world):
    return dump_loads.plan_automatic(world.store, world.volume(), BackupHealth())


def record_damage(world):
    step = VolumeStep(id="", action="fetch", backup=POLICY)
    return verification.record_damage(
        world.store, world.volume(), step, VolumeReport(id="", damage="pack"), 1
    ).repository


def record_deleted(world):
    sent = VolumeReport(id="", deleted=(VolumeBackup(id="b"),))
    return backup_retention.record_deleted(world.store, *operate("backup", "n1"), sent).deleted


def report(world, step, **sent):
    volume = world.edit(world.volume(), operations=operate("restore", "n1", step))
    done = VolumeReport(id=operations.make_step_id(volume, volume.operation), done=True, **sent)
    return operations.apply_report(world.store, volume, "n1", done).operation


def fail_over(world):
    return operations.advance(
        world.store, world.volume(), *operate("failover", "n2", "activate", snapshot=5), 9
    )


def stage_adoption(world):
    return "sync" in world.planner.plan_adoption(world.volume())[0].operation.steps


def build_world(level=NEWEST):
    world = DataWorld(level)
    world.add_secret()
    world.add_target("state-secret=state schedule=@daily")
    world.declare("db", "a new", TARGET)
    world.record("a", "n1", {"n2": 5})
    return world


@pytest.mark.parametrize(
    ("level", "feature"),
    [
        (4, lambda world: claims.is_enabled(world.store)),
        (6, lambda world: operations.keep_snapshots(world.store, world.volume(), 1).copies),
        (6, lambda world: state_backups.resolve_policy(world.store)),
        (6, stage_adoption),
        (7, lambda world: managed.has_level_7(world.store)),
        (10, lambda world: lookups.is_needed(world.store, world.usage, "new")),
        (10, lambda world: outside_data.is_supported(world.store, world.volume())),
        (10, lambda world: report(world, "rekey", removed_keys=1).removed_keys),
        (10, record_damage),
        (10, record_deleted),
        (11, lambda world: report(world, "fetch", backups=(VolumeBackup(id="b"),)).restored),
        (12, lambda world: managed.has_level_12(world.store)),
        (12, add_load),
        (13, lambda world: fail_over(world).diverged_since),
    ],
)
def test_feature_needs_the_level_of_the_swarm(level, feature):
    assert [bool(feature(build_world(one))) for one in (level - 1, level, NEWEST)] == [False, True, True]


@pytest.mark.parametrize(
    ("level", "feature"),
    [
        (6, stage_adoption),
        (6, lambda world: world.planner.plan_rekey(world.volume())),
        (7, lambda world: world.planner.plan_copy_restore({"a": keep("n1")}, force=False)),
        (10, lambda world: lookups.is_supported(world.node("n1"))),
        (10, lambda world: outside_data.is_supported(world.store, world.volume())),
        (10, lambda world: backups.can_verify(world.store, "n1")),
        (12, lambda world: dump_loads.can_load(world.store, "n1")),
        (12, lambda world: standby_needs.has_pool(world.node("n1"))),
    ],
)
def test_feature_needs_the_level_of_the_node(level, feature):
    world, working = build_world(), []
    for one in (level - 1, level, level + 1):
        world.edit(world.node("n1"), feature_level=one)
        with contextlib.suppress(FailedPrecondition):
            working += [one] if feature(world) else []
    assert working == [level, level + 1]
