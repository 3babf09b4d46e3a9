"""Groups that are committed in parts."""

import random

import msgspec

from swarm_agent.core.objects.stored.records import Content, GroupPart
from swarm_agent.core.store import Group, Put, Store, StoreEntry, encode_entry, staging


def apply(store, *groups, now=1):
    return store.apply(store.index + 1, 1, encode_entry(StoreEntry(now, groups))).accepted


def stage(store, expect=0):
    rows = [
        Content(id=f"c.{n}", owner="c", number=n, data=random.Random(n).randbytes(900_000)) for n in range(3)
    ]
    parts = staging.split_writes([Put(rows[0], expect), *(Put(row, 0) for row in rows[1:])], 1)
    assert len(parts) == 3
    for part in parts:
        assert apply(store, Group("", (Put(part, 0),))) == (True,)
    assert not len(store.contents)
    return Group("", (), tuple(part.id for part in parts))


def test_parts_survive_a_snapshot():
    store, restored = Store(), Store()
    group = stage(store)
    restored.restore(store.index, store.snapshot())
    assert apply(store, group) == apply(restored, group) == (True,)
    assert len(restored.contents) == 3
    assert list(restored.contents.all()) == list(store.contents.all())
    assert not len(restored.tables[GroupPart])


def test_conflict_rejects_all_parts():
    store = Store()
    assert apply(store, stage(store, expect=7)) == (False,)
    assert (len(store.contents), len(store.tables[GroupPart])) == (0, 0)


def test_abandoned_parts_expire():
    store = Store()
    group = stage(store)
    apply(store, now=staging.LIFETIME)
    assert len(store.tables[GroupPart]) == 3
    apply(store, now=staging.LIFETIME + 2)
    assert not len(store.tables[GroupPart])
    assert apply(store, group) == (False,)


def test_group_without_parts_is_encoded_as_before():
    assert b"parts" not in encode_entry(StoreEntry(1, (Group("", ()),)))


def test_only_writes_above_the_size_of_a_part_need_parts():
    def make_writes(size):
        return [Put(GroupPart(id=name, data=bytes(size)), 0) for name in "ab"]

    overhead = len(msgspec.msgpack.encode(make_writes(1 << 17)[0])) - (1 << 17)
    largest = (1 << 19) - overhead
    assert [staging.needs_parts(make_writes(largest + more)) for more in (-1, 0, 1)] == [False, False, True]
