"""The kinds and ages of a volume's other copies."""

from swarm_agent.data.map import other_copies
from tests.lib.data_world import (
    keep,
)


def list_kinds(world):
    return [
        (one.kind, one.source.node_id, other_copies.get_saved_at(one.source))
        for one in other_copies.list_all(world.store, "a")
    ]


def test_standby_counts_only_with_a_snapshot_of_the_present_data(world):
    world.record("a", "n1", {"n2": 7, "n3": 0})
    assert list_kinds(world) == [("standby", "n2", 7), ("partial", "n3", 0)]
    assert other_copies.list_nodes(world.store, "a", "standby") == {"n2"}
    world.record("a", "n1", {"n2": 7}, epoch=2)
    assert list_kinds(world) == [("partial", "n2", 0)]


def test_only_complete_kept_copies_are_restorable(world):
    copies = (keep("n2", at=5), keep("n3", "", "diverged", at=9, snapshot=6), keep("n4", "", "partial"))
    volume = world.record("a", "n1", copies=copies)
    world.report("a", "n2")
    assert list_kinds(world) == [("kept", "n2", 5), ("kept", "n3", 6), ("partial", "n4", 0)]
    assert other_copies.list_restorable(world.store, volume) == list(copies[:2])
    assert other_copies.list_unrecorded(world.store, volume) == []


def test_claims_classify_the_copies_that_a_slot_has_left(world):
    previous = (world.copy("n2"), world.copy("n4", deleted=True))
    world.claim(world.declare("db", "a"), "a", "n1", previous=previous)
    world.report("a", "n2", "n3", "n4")
    assert list_kinds(world) == [("left", "n2", 0), ("unrecorded", "n3", 0), ("unrecorded", "n4", 0)]


def test_left_copy_is_recognized_after_its_host_has_rejoined(world):
    world.claim(world.declare("db", "a"), "a", "n1", previous=(world.copy("gone", hostname="n2"),))
    world.record("a", "n1", copies=(keep("n2"),))
    assert list_kinds(world) == [("left", "n2", 0)]


def test_unrecorded_copy_on_a_lost_node_is_not_offered(world):
    volume = world.record("a", "n1", {"n2": 7})
    world.report("a", "n2", "n3")
    world.lose("n3")
    assert other_copies.list_unrecorded(world.store, volume) == [keep("n2", reason="diverged")]


def test_name_of_a_copy_that_was_set_aside_is_no_volume(world):
    world.record("a", "n1", copies=(keep("n2"), keep("n1", "a.kept-1")), epoch=0)
    world.describe("n1", volumes=("a.kept-1", "b"))
    assert other_copies.list_existing(world.store) == {"a", "b"}


def test_common_snapshots_are_listed_newest_first(world):
    volumes = [world.record(name, "n1", {"n2": 5, "n3": 6, "n4": at}) for name, at in (("a", 7), ("b", 8))]
    assert [copy.node_id for copy in other_copies.list_snapshots(world.store, volumes)] == ["n3", "n2"]


def test_partner_is_the_copy_from_the_same_operation(world):
    def add(name):
        copies = (keep("n2", name), keep("n2", f"{name}.kept-1"), keep("n3", name))
        volume = world.record(name, "n1", {"n2": 5}, copies=copies)
        world.report(name, "n4")
        return volume, [one.source for one in other_copies.list_all(world.store, name)]

    (a, own), (b, partners) = add("a"), add("bb")
    assert [other_copies.find_partner(world.store, a, copy, b) for copy in own] == partners
