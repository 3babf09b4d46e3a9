"""Managers with equal states have equal digests."""

import msgspec

from swarm_agent.core.control.service_changes import open_change
from swarm_agent.core.objects.stored.records import Service, Task
from swarm_agent.core.store import Store
from swarm_agent.core.store.snapshots import SnapshotView
from tests.lib.specs import a_spec


def compute_digest(**labels):
    task = Task(id="t", service_id="s", service_name="web", revision_id="r", service_labels=labels)
    return sum(SnapshotView(1, 1, 9, [[task]]).digests())


def test_order_of_labels_does_not_change_the_digest():
    assert compute_digest(a="1", b="2") == compute_digest(b="2", a="1")
    assert compute_digest(a="1", b="2") != compute_digest(a="2", b="1")


def test_record_that_the_previous_release_has_dropped_does_not_change_the_digest():
    service = Service(id="s", spec=a_spec())
    rows = service, open_change(None, service, 1), Service(id="s", spec=a_spec(2))
    without, with_record, other = (sum(SnapshotView(1, 1, 9, [[row]]).digests()) for row in rows)
    assert without == with_record != other


def test_stored_maps_have_string_keys():
    """The encoder can sort no others."""
    pending, seen = list(msgspec.inspect.multi_type_info(list(Store().tables))), set()
    while pending:
        one = pending.pop()
        if isinstance(one, tuple):
            pending += one
        elif isinstance(one, msgspec.Struct) and id(one) not in seen:
            seen.add(id(one))
            if isinstance(one, msgspec.inspect.DictType):
                assert isinstance(one.key_type, msgspec.inspect.StrType), one
            pending += msgspec.structs.astuple(one)
    assert len(seen) > 100
