"""The store's own checks of references, subnets and skipped entries, and the queries that share its rows."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.errors import FailedPrecondition
from swarm_agent.core.objects.spec.specs import (
    ConfigReference,
    ConfigSpec,
    ContainerSpec,
    NetworkCreate,
    SecretReference,
    SecretSpec,
    ServiceSpec,
    TaskTemplate,
)
from swarm_agent.core.objects.stored.records import Config, Network, NodeStatus, Revision, Secret, Service
from swarm_agent.core.store import Group, PendingView, Put, Store, StoreEntry, encode_entry, rehearsal
from swarm_agent.core.store.writes import CannotApply, entry_digest
from tests.lib.direct_log import DirectLog, make_cluster, make_node, make_task
from tests.lib.subnets import a_subnet

SECRET = Secret(id="secret", spec=SecretSpec(name="a"))
CONFIG = Config(id="config", spec=ConfigSpec(name="a"))
NETWORK = Network(id="network", spec=NetworkCreate(name="a"))
CONTAINER = ContainerSpec(
    secrets=(SecretReference(secret_id="secret"),), configs=(ConfigReference(config_id="config"),)
)
REVISION = Revision(id="s.1", service_id="s", template=TaskTemplate(), networks=("network",))
SERVICE = Service(
    id="s",
    spec=ServiceSpec(name="web", task_template=TaskTemplate(container_spec=CONTAINER)),
    revision_id="s.1",
)
USED = [SECRET, CONFIG, NETWORK]


@pytest.mark.parametrize("row", USED, ids=lambda row: row.id)
def test_service_cannot_refer_to_a_missing_row(row):
    log = DirectLog(*USED)
    assert not log.try_write(SERVICE, REVISION, deleted=[row])
    log.delete(row)
    assert not log.try_write(SERVICE, REVISION)
    assert log.try_write(SERVICE, REVISION, row)


@pytest.mark.parametrize("row", USED, ids=lambda row: row.id)
def test_used_row_is_deleted_only_with_its_last_use(row):
    assert not DirectLog(*USED, SERVICE, REVISION).try_write(deleted=[row])
    assert DirectLog(*USED, SERVICE, REVISION).try_write(deleted=[row, SERVICE])
    assert DirectLog(*USED, SERVICE, REVISION).try_write(Service(id="s", spec=ServiceSpec()), deleted=[row])


def test_reference_that_dangled_below_level_4_blocks_no_update():
    log = DirectLog(*USED, SERVICE, REVISION, level=1)
    log.delete(SECRET)
    log.put(make_cluster(feature_level=4))
    assert log.try_write(replace(SERVICE, spec=replace(SERVICE.spec, labels={"a": "b"})))
    assert not log.try_write(deleted=[CONFIG])


@pytest.mark.parametrize(
    ("subnet", "is_accepted"),
    [
        ("10.0.0.255/32", True),
        ("10.0.1.0/32", False),
        ("10.0.1.255/32", False),
        ("10.0.2.0/32", True),
        ("10.0.0.0/8", False),
    ],
)
def test_subnets_may_touch_but_not_overlap(subnet, is_accepted):
    first = a_subnet("10.0.1.0/24")
    log = DirectLog(replace(NETWORK, subnets=(first,)))
    other = Network(id="other", spec=NetworkCreate(name="b"))
    log.put(other)
    assert log.try_write(replace(other, subnets=(replace(first, subnet=subnet),))) is is_accepted


def test_spec_version_changes_only_with_the_spec():
    log = DirectLog(make_node())
    log.put(make_node(number=2))
    assert log.store.nodes.get("n1").spec_version == 1
    log.put(make_node(spec=replace(make_node().spec, availability="drain")))
    assert log.store.nodes.get("n1").spec_version == 3


@pytest.mark.parametrize("digest", [None, "0" * 16, "f" * 16])
def test_entry_is_skipped_only_by_its_index_and_digest(digest):
    data = encode_entry(StoreEntry(1, (Group("k", (Put(make_node(), 0),)),)))
    store, published = Store(skipped={1: digest or entry_digest(data)}), []
    store.watch(lambda index, changes: published.append((index, len(changes), store.skipped)))
    assert store.apply(1, 1, data).accepted == ((True,) if digest else ())
    assert published == [(1, 1, "") if digest else (1, 0, entry_digest(data))]
    assert (store.index, store.skipped) == (1, "")


def test_entry_that_cannot_be_applied_names_the_setting_that_skips_it():
    with pytest.raises(CannotApply, match=r'skip_entries = \["7:[0-9a-f]{16}"\]'):
        Store().apply(7, 1, b"\xc1")


def test_restore_publishes_only_the_difference_and_marks_it_as_a_jump():
    source = DirectLog(make_node("same"), make_node("changed"))
    store, published = Store(), []
    store.restore(1, source.store.snapshot())
    store.watch(lambda _, changes: published.append((store.jumped, [change.row.id for change in changes])))
    assert not store.jumped
    source.put(make_node("changed", number=2))
    store.restore(2, source.store.snapshot())
    assert published == [(True, ["changed"])]


def test_table_counts_rows_by_key():
    tasks = [make_task("a"), make_task("b", node_id="n2"), make_task("c", node_id="n2")]
    table = DirectLog(*tasks).store.tasks
    assert [table.count("node", node) for node in ("n0", "n1", "n2")] == [0, 1, 2]
    assert table.keys("node") == ["n1", "n2"]


@pytest.mark.parametrize("state", [TaskState.STARTING, TaskState.RUNNING, TaskState.COMPLETE])
@pytest.mark.parametrize("desired", [TaskState.RUNNING, TaskState.COMPLETE, TaskState.SHUTDOWN])
def test_tally_of_ready_tasks_agrees_with_the_task(state, desired):
    task = make_task(state=state, desired_state=desired)
    assert DirectLog(task).store.tasks.tallies["ready"]["s"] == task.ready


def test_pending_view_counts_added_and_removed_rows():
    view = PendingView(DirectLog(*map(make_node, "abcde")).store)
    for node in map(make_node, "afgh"):
        view.put(node)
    for node in map(make_node, "bch"):
        view.delete(node)
    assert sorted(node.id for node in view.nodes.all()) == [*"adefg"]
    assert len(view.nodes) == 5
    view.put(make_cluster(feature_level=2))
    assert view.cluster.feature_level == 2


@pytest.mark.parametrize("mode", ["", "connected", "isolated"])
def test_rehearsal_modes(mode):
    nodes = [make_node("own", status=NodeStatus(addr="192.0.2.1")), make_node("production")]
    log = DirectLog(*nodes)
    log.put(make_cluster(rehearsal=mode))
    store = log.store
    assert (rehearsal.is_active(store), rehearsal.is_isolated(store)) == (bool(mode), mode == "isolated")
    found = [rehearsal.is_production_node(store, id_) for id_ in ("own", "production", "removed")]
    assert found == [False, bool(mode), bool(mode)]
    if mode:
        assert ("tasks cannot call" in rehearsal.describe(store)) is (mode == "isolated")
        with pytest.raises(FailedPrecondition, match="does not order certificates"):
            rehearsal.refuse(store, "order certificates")
    else:
        rehearsal.refuse(store, "order certificates")
