"""A survey compares a volume's record with the snapshots that a node really has."""

import pytest
from msgspec.structs import replace

from swarm_agent.core.objects.volume_steps import VolumeReport
from swarm_agent.data.operations import surveys
from tests.lib.data_world import keep, operate, result

PARTIAL = keep("n2", "", "partial", at=5)


def survey(world, volume, node="n2", **sent):
    report = VolumeReport(**{"id": surveys.make_step_id(volume, node), "done": True} | sent)
    return surveys.apply_report(world.store, volume, node, report)


@pytest.mark.parametrize(
    ("fields", "nodes"),
    [
        ({}, ""),
        ({"lost_at": 1}, "n1 n2"),
        ({"lost_at": 1, "surveyed": ("n1",)}, "n2"),
        ({"operations": operate("prune", "n2", "prune")}, "n2"),
        ({"operations": operate("move", "n2", "copy", "stop")}, ""),
        ({"operations": operate("move", "n2", "sync", "stop"), "replicated": True}, "n1 n2"),
        ({"operations": operate("move", "n2", "seal"), "replicated": True, "copies": (PARTIAL,)}, ""),
        ({"copies": (PARTIAL, keep("n3", "", "partial"), keep("n4", "", "partial"))}, "n2 n3"),
        ({"copies": (keep("n1"), replace(PARTIAL, verified=True))}, ""),
    ],
)
def test_node_is_surveyed_before_a_deletion_and_after_a_loss(world, fields, nodes):
    world.describe("n3", volume_tools=("rsync",))
    world.describe("n4", volume_tools=())
    volume = world.record("a", "n1", **fields)
    assert [
        one for one in ("n1", "n2", "n3", "n4", "gone") if surveys.is_due(world.store, volume, one)
    ] == nodes.split()


@pytest.mark.parametrize(
    ("standbys", "epoch", "kept"),
    [({}, 1, [1, 3]), ({"n2": 3}, 1, []), ({"n2": 3}, 2, [1, 3]), ({"n3": 3}, 1, [1, 3])],
)
def test_unknown_snapshots_are_kept_unless_the_standby_is_current(world, standbys, epoch, kept):
    copies = keep("n2", "", snapshot=2), keep("n3", "", snapshot=1)
    volume = world.record("a", "n1", standbys, lost_at=1, epoch=epoch, copies=copies)
    assert survey(world, volume, done=False) == survey(world, volume, id="other") == volume
    volume = survey(world, volume, snapshots=(0, 1, 2, 3))
    assert ([copy.snapshot for copy in volume.copies[2:]], volume.surveyed) == (kept, ("n2",))


@pytest.mark.parametrize(
    ("standbys", "sent", "name", "remains"),
    [
        ({}, {}, "b", False),
        ({}, {"staged": True}, "b", True),
        ({}, {"snapshots": (3,)}, "b", True),
        ({"n2": 4}, {"snapshots": (3,)}, "b", False),
        ({}, {}, "a.kept-1", True),
        ({}, {}, "a.kept-2", False),
    ],
)
def test_partial_copy_is_forgotten_once_nothing_is_left(world, standbys, sent, name, remains):
    world.report(name, "n2")
    volume = world.record("a", "n1", standbys, copies=(keep("n2", "a.kept-2"), PARTIAL), surveyed=("n2",))
    assert [copy.verified for copy in survey(world, volume, **sent).copies[1:]] == [True] * remains


@pytest.mark.parametrize(
    ("steps", "at", "deleted"),
    [("seal activate", 5, "old"), ("activate", 5, ""), ("seal activate", 4, ""), ("seal activate", 6, "")],
)
def test_download_is_deleted_only_if_its_restore_installed_nothing(world, steps, at, deleted):
    before = world.record("a", "n1", copies=(PARTIAL,))
    step = surveys.build_step(
        replace(before, results=result("restore", "full", *steps.split(), finished_at=at)), "n2"
    )
    assert step.operation_id == deleted
    refusal = replace(before, results=result("move", "refused", finished_at=9))
    assert step.id != surveys.make_step_id(before, "n2") == surveys.make_step_id(refusal, "n2")
