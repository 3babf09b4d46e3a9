"""A data directory has one database server, whichever client has declared the services."""

import pytest
from msgspec.structs import replace

from swarm_agent.core.control.changes import AcceptedService, DeclaredService
from swarm_agent.core.control.node_removal import list_removal
from swarm_agent.core.objects import features
from swarm_agent.core.objects.databases.directories import list_opened
from swarm_agent.core.objects.enums import NodeState, TaskState
from swarm_agent.core.objects.errors import FailedPrecondition
from swarm_agent.core.objects.spec.specs import (
    STACK_LABEL,
    ContainerSpec,
    DriverSpec,
    Empty,
    Mount,
    Placement,
    Replicated,
    ServiceMode,
    UpdateConfig,
    VolumeOptions,
)
from swarm_agent.core.objects.stored.records import Service
from swarm_agent.core.store import Group
from swarm_agent.data.operations import server_admission
from swarm_agent.data.placement import single_writer
from swarm_agent.wiring.control import CONTROL
from tests.lib.model_cluster import ModelCluster
from tests.lib.specs import a_spec

PGDATA = "/var/lib/postgresql/data"
VOLUME = Mount(type="volume", source="data", target=PGDATA)
PATH = Mount(type="bind", source="/srv/db", target=PGDATA)
PER_SLOT = replace(VOLUME, source="data-{{.Task.Slot}}")


def with_device(source="data", **options):
    driver = DriverSpec(name="local", options=options)
    return replace(VOLUME, source=source, volume_options=VolumeOptions(driver_config=driver))


def on_nfs(source="data", device=":/db"):
    return with_device(source, type="nfs", o="addr=192.0.2.20", device=device)


def database(replicas=1, mount=VOLUME, *, name="db", image="postgres:17", env=None, **more):
    container = ContainerSpec(image=image, mounts=(mount,), env=env)
    return a_spec(replicas, name=name, container_spec=container, **more)


def on(node):
    return Placement(constraints=(f"node.hostname=={node}",))


def start(*specs, nodes=3):
    cluster = ModelCluster.of(*(f"n{n}" for n in range(1, nodes + 1)))
    cluster.keeps_volumes = True
    ids = []
    for spec in specs:
        ids.append(cluster.create(spec))
        cluster.advance(10)
    return cluster, *ids


def list_nodes(cluster):
    """Return the node of each container that runs, also of those that are stopping or cut off."""
    return sorted(t.node_id for t in cluster.store.tasks.all() if t.status.state == TaskState.RUNNING)


def get_reason(cluster, service_id):
    (task,) = (one for one in cluster.tasks(service_id) if not one.node_id)
    return task.status.err


@pytest.mark.parametrize(
    ("image", "mount", "more", "place"),
    [
        ("postgres:17", VOLUME, {}, "data"),
        ("postgres:17", VOLUME, {"env": (f"PGDATA={PGDATA}/one",)}, "data/one"),
        ("postgres:17", replace(PATH, source="/srv/", target="/var/lib/postgresql"), {}, "/srv/data"),
        ("postgres:17", with_device(type="none", o="bind", device="/srv/db"), {}, "/srv/db"),
        ("postgres:17", on_nfs("any"), {}, "192.0.2.20:/db"),
        ("bitnami/postgresql:17", replace(VOLUME, target="/bitnami/postgresql"), {}, "data"),
        ("mongo:8", replace(VOLUME, target="/data/db"), {}, "data"),
        ("redis:8", replace(VOLUME, target="/data"), {}, "data"),
        ("example/own:1", VOLUME, {}, "data"),
        ("postgres:17", replace(VOLUME, read_only=True), {}, None),
        ("postgres:17", VOLUME, {"args": ("pg_dump",)}, None),
        ("postgres:17", VOLUME, {"env": (f"PGDATA={PGDATA}/$HOSTNAME",)}, None),
        ("postgres:17", replace(VOLUME, target="/var/lib/postgresql/archive"), {}, None),
        ("postgres:17", with_device(type="tmpfs", device="tmpfs"), {}, None),
        ("example/app:1", replace(VOLUME, target="/data"), {}, None),
    ],
)
def test_directory_of_a_container(image, mount, more, place):
    found = list_opened(ContainerSpec(image=image, mounts=(mount,), **more))
    assert [one.place for one in found] == ([place] if place else [])


@pytest.mark.parametrize("mount", [VOLUME, PATH, on_nfs()])
def test_added_replica_neither_joins_the_first_nor_starts_empty(mount):
    cluster, db = start(database(1, mount))
    (first,) = cluster.running(db)
    cluster.update(db, database(2, mount))
    cluster.advance(60)
    assert cluster.running(db) == [first]
    assert f"is in use by db.1 on node {first.node_id}" in get_reason(cluster, db)

    cluster.fail(first)
    cluster.advance(60)
    assert [(one.slot, one.node_id) for one in cluster.running(db)] == [(1, first.node_id)]
    cluster.update(db, database(1, mount))
    cluster.advance(60)
    assert [one.slot for one in cluster.tasks(db)] == [1]


@pytest.mark.parametrize(
    ("image", "first", "running"), [("postgres:17", 1, 1), ("postgres:17", 2, 3), ("redis:8", 1, 3)]
)
def test_sql_server_with_a_kept_volume_gets_no_empty_second_server(image, first, running):
    cluster, db = start(a_spec(first, image, name="db"))
    cluster.write(replace(cluster.service(db), kept_paths=(PGDATA,), image_paths=(PGDATA,)))
    cluster.advance(10)
    assert bool(declare(cluster, a_spec(3, image, name="db"))) == (running == 1)
    cluster.update(db, a_spec(3, image, name="db"))
    cluster.advance(60)
    assert len(cluster.running(db)) == running


@pytest.mark.parametrize("is_kept", [True, False])
@pytest.mark.parametrize(("counts", "is_refused"), [((1, 0), True), ((3, 1), False), ((3, 0), False)])
def test_scaling_up_is_refused_exactly_if_a_replica_would_not_start(is_kept, counts, is_refused):
    def build(replicas):
        return a_spec(replicas, "postgres:17", name="db") if is_kept else database(replicas)

    cluster, db = start(build(counts[0]))
    if is_kept:
        cluster.write(replace(cluster.service(db), kept_paths=(PGDATA,), image_paths=(PGDATA,)))
        cluster.advance(10)
    cluster.update(db, build(counts[1]))
    cluster.advance(60)
    assert bool(declare(cluster, build(2))) is is_refused
    cluster.update(db, build(2))
    cluster.advance(60)
    assert len(cluster.running(db)) == 2 - is_refused


def test_added_replica_waits_after_a_scaling_to_zero():
    cluster, db = start(database())
    nodes = list_nodes(cluster)
    for replicas in (0, 2):
        cluster.update(db, database(replicas))
        cluster.advance(60)
    assert list_nodes(cluster) == nodes


def test_declared_cluster_gets_a_copy_on_each_node():
    cluster, db = start(database())
    cluster.update(db, database(3, placement=Placement(max_replicas=1)))
    cluster.advance(60)
    assert list_nodes(cluster) == ["n1", "n2", "n3"]


@pytest.mark.parametrize(
    "more", [{"mount": PER_SLOT}, {"env": (f"PGDATA={PGDATA}/{{{{.Task.Slot}}}}",)}], ids=["volume", "folder"]
)
def test_replicas_with_a_directory_each_share_a_node(more):
    cluster, db = start(database(**more), nodes=1)
    cluster.update(db, database(2, **more))
    cluster.advance(60)
    assert list_nodes(cluster) == ["n1", "n1"]


@pytest.mark.parametrize("labels", [{}, {"swarm-agent.volume-affinity": "prefer"}])
def test_member_of_a_lost_node_does_not_join_another(labels):
    cluster, db = start(database(3, labels=labels))
    assert list_nodes(cluster) == ["n1", "n2", "n3"]
    cluster.set_node("n1", state=NodeState.DOWN)
    cluster.advance(60)
    assert sorted(one.node_id for one in cluster.running(db)) == ["n2", "n3"]


def test_members_are_updated_on_their_nodes():
    cluster, db = start(database(3))
    before = {one.slot: one.node_id for one in cluster.running(db)}
    cluster.update(db, database(3, image="postgres:17.1"))
    cluster.advance(120)
    assert {one.slot: one.node_id for one in cluster.running(db)} == before
    assert {cluster.image_of(one) for one in cluster.running(db)} == {"postgres:17.1"}


@pytest.mark.parametrize("mount", [VOLUME, PATH, on_nfs()])
def test_update_stops_first_however_long_that_takes(mount):
    more = {"update": UpdateConfig(order="start-first"), "labels": {"swarm-agent.volume-affinity": "ignore"}}
    cluster, db = start(database(1, mount, **more), nodes=1)
    cluster.stop_s = 200
    cluster.update(db, database(1, mount, image="postgres:17.1", **more))
    for _ in range(25):
        cluster.advance(10)
        assert len(list_nodes(cluster)) == 1
    assert [cluster.image_of(one) for one in cluster.running(db)] == ["postgres:17.1"]


@pytest.mark.parametrize(
    ("first", "second"),
    [(VOLUME, VOLUME), (PATH, PATH), (on_nfs("live_data"), on_nfs("trial_data"))],
    ids=["volume", "path", "nfs"],
)
def test_server_of_another_stack_waits_until_the_first_has_stopped(first, second):
    cluster, live, trial = start(
        database(1, first, name="live_db", labels={STACK_LABEL: "live"}),
        database(1, second, name="trial_db", labels={STACK_LABEL: "trial"}),
    )
    assert not cluster.running(trial)
    assert "a service outside stack trial" in get_reason(cluster, trial)
    cluster.stop_s = 30
    cluster.remove(live)
    for _ in range(12):
        cluster.advance(5)
        assert len(list_nodes(cluster)) <= 1
    assert cluster.running(trial)


def test_waiting_server_does_not_take_the_data_while_its_owner_has_no_replica():
    cluster, live, trial = start(database(name="live"), database(name="trial"))
    for replicas in (0, 1):
        cluster.update(live, database(replicas, name="live"))
        cluster.advance(60)
        cluster.update(trial, database(name="trial", image=f"postgres:17.{replicas}"))
        cluster.advance(60)
        assert (len(cluster.running(live)), cluster.running(trial)) == (replicas, [])


@pytest.mark.parametrize(
    "more",
    [{}, {"labels": {"swarm-agent.volume-affinity": "prefer"}}, {"mode": ServiceMode(global_=Empty())}],
    ids=["plain", "prefer", "global"],
)
@pytest.mark.parametrize("mount", [VOLUME, PATH])
def test_service_without_a_replica_owns_its_directory_until_it_is_removed(mount, more):
    cluster, old = start(database(1, mount, name="old"), nodes=1)
    cluster.update(old, database(0, mount, name="old"))
    cluster.advance(10)
    new = cluster.create(database(1, mount, name="new", **more))
    cluster.advance(60)
    assert not cluster.running(new)
    assert more or "belongs to old.1" in get_reason(cluster, new)
    cluster.remove(old)
    cluster.advance(60)
    assert cluster.running(new)


def test_owner_releases_its_directory_by_mounting_another():
    cluster, old = start(database(name="old"), nodes=1)
    cluster.update(old, database(0, name="old"))
    cluster.advance(10)
    new = cluster.create(database(name="new"))
    cluster.advance(10)
    for labels in ({}, {"swarm-agent.leave-data": "data"}):
        cluster.update(old, database(0, replace(VOLUME, source="other"), name="old", labels=labels))
        cluster.advance(60)
        assert bool(cluster.running(new)) == bool(labels)


def test_returning_server_names_the_one_that_has_taken_its_data():
    cluster, old = start(database(name="old"))
    cluster.remove(old)
    cluster.advance(10)
    new = cluster.create(database(name="new"))
    cluster.advance(10)
    old = cluster.create(database(name="old"))
    cluster.advance(10)
    assert cluster.running(new)
    assert "is in use by new.1" in get_reason(cluster, old)
    assert "volume use" not in get_reason(cluster, old)


def test_services_that_are_constrained_apart_have_a_copy_each():
    cluster, *_ = start(database(placement=on("n1")), database(name="replica", placement=on("n2")))
    assert list_nodes(cluster) == ["n1", "n2"]


def test_helper_runs_beside_its_database():
    cluster, *_ = start(database(), database(name="archiver", image="example/wal:1"), nodes=1)
    assert list_nodes(cluster) == ["n1", "n1"]


def test_global_database_runs_once_on_shared_storage():
    cluster, _ = start(database(mount=on_nfs(), mode=ServiceMode(global_=Empty())))
    assert len(list_nodes(cluster)) == 1


def cut_off(mount):
    cluster, db = start(database(mount=mount))
    for node in list(cluster.store.nodes.all()):
        cluster.write(replace(node, description=replace(node.description, network_mounts={"/srv": True})))
    (node,) = list_nodes(cluster)
    status = replace(cluster.node(node).status, state=NodeState.DOWN, since=cluster.now)
    cluster.write(replace(cluster.node(node), status=status))
    cluster.advance(2 * 24 * 3600)
    assert list_nodes(cluster) == [node]
    assert f"docker node rm {node}" in get_reason(cluster, db)
    return cluster, db, node


@pytest.mark.parametrize("mount", [on_nfs(), PATH])
def test_database_on_shared_storage_continues_when_its_node_returns(mount):
    cluster, db, node = cut_off(mount)
    cluster.stop_s = 20
    cluster.set_node(node, state=NodeState.READY)
    for _ in range(12):
        cluster.advance(5)
        assert len(list_nodes(cluster)) <= 1
    assert cluster.running(db)


def test_database_on_shared_storage_moves_when_its_node_is_removed():
    cluster, db, node = cut_off(on_nfs())
    writes = list_removal(cluster.store, cluster.node(node), cluster.now, CONTROL)
    assert cluster.commit((Group(node, tuple(writes)),)) == (True,)
    cluster.advance(60)
    (task,) = cluster.running(db)
    assert task.node_id != node


def declare(cluster, spec):
    """Return the refusal of our own clients, or ""."""
    before = next(cluster.store.services.by("name", spec.name), None)
    after = replace(before, spec=spec) if before else Service(id="new", spec=spec)
    try:
        server_admission.check_service(cluster.store, DeclaredService(before, after))
    except FailedPrecondition as error:
        return str(error)
    return ""


@pytest.mark.parametrize(
    ("deployed", "spec", "refusal"),
    [
        ([database()], database(2), "its 2 replicas"),
        ([database(mount=PATH)], database(2, PATH), 'host path "/srv/db"'),
        ([], database(4), "its 4 replicas"),
        ([], database(2, on_nfs()), "its 2 replicas"),
        ([], database(mount=on_nfs(), mode=ServiceMode(global_=Empty())), "its 3 replicas"),
        ([database()], database(name="copy"), "service db already has"),
        (
            [database(mount=on_nfs("a"), placement=on("n1"))],
            database(1, on_nfs("b"), name="b", placement=on("n2")),
            "service db",
        ),
        ([], database(3), ""),
        ([database(2)], database(3), ""),
        ([database()], database(2, placement=Placement(max_replicas=1)), ""),
        ([database(mount=PER_SLOT)], database(5, PER_SLOT), ""),
        ([database(0)], database(name="copy"), ""),
        ([database(placement=on("n1"))], database(name="copy", placement=on("n2")), ""),
        ([database(mount=on_nfs())], database(1, on_nfs(device=":/other"), name="copy"), ""),
        ([database(4)], database(4, image="postgres:17.1"), ""),
    ],
)
def test_our_clients_refuse_a_replica_that_cannot_start(deployed, spec, refusal):
    found = declare(start(*deployed)[0], spec)
    assert refusal in found
    assert bool(found) == bool(refusal)


def test_our_clients_refuse_a_server_on_the_data_of_a_service_without_replicas():
    cluster, db = start(database())
    cluster.update(db, database(0))
    cluster.advance(10)
    assert "service db already has" in declare(cluster, database(name="copy"))


@pytest.mark.parametrize(
    ("replicas", "has_run", "is_split"), [(1, True, False), (2, True, True), (2, False, False)]
)
def test_second_sql_server_is_refused_once_the_first_has_a_kept_volume(world, replicas, has_run, is_split):
    before = world.edit(world.declare("db", image="postgres:17"), kept_paths=(PGDATA,))
    if has_run:
        world.run(before, "n1")
    spec = replace(before.spec, mode=ServiceMode(replicated=Replicated(replicas=replicas)))
    assert bool(declare(world, spec)) is is_split
    accepted = AcceptedService(world.usage, replace(before, spec=spec))
    assert len(server_admission.list_warnings(world.store, accepted)) == is_split


@pytest.mark.parametrize(
    ("spec", "count"),
    [
        (database(), 0),
        (database(4), 1),
        (database(update=UpdateConfig(order="start-first")), 1),
        (database(rollback=UpdateConfig(order="start-first")), 1),
        (a_spec(4, update=UpdateConfig(order="start-first")), 0),
    ],
)
def test_dockers_clients_get_a_warning_for_a_second_server(spec, count):
    accepted = AcceptedService(None, Service(id="new", spec=spec))
    assert len(server_admission.list_warnings(start()[0].store, accepted)) == count


RABBITMQ = {"image": "rabbitmq:4", "mounts": (replace(VOLUME, target="/var/lib/rabbitmq"),)}
MEILISEARCH = {"image": "getmeili/meilisearch:v1", "mounts": (replace(VOLUME, target="/meili_data"),)}


@pytest.mark.parametrize(
    ("container", "running"),
    [
        (MEILISEARCH, 1),
        (RABBITMQ | {"hostname": "broker"}, 1),
        (RABBITMQ | {"env": ("RABBITMQ_NODENAME=rabbit@localhost",)}, 1),
        (RABBITMQ | {"hostname": "broker-{{.Task.Slot}}"}, 2),
        (RABBITMQ, 2),
    ],
)
def test_server_without_a_lock_gets_its_folder_alone(container, running):
    cluster, _ = start(a_spec(2, name="db", container_spec=ContainerSpec(**container)), nodes=1)
    assert len(list_nodes(cluster)) == running


def application(replicas=1, mount=None, **more):
    return database(replicas, replace(mount or on_nfs(), target="/files"), image="example/app:1", **more)


def lose_node(cluster):
    for node in list(cluster.store.nodes.all()):
        cluster.write(replace(node, description=replace(node.description, network_mounts={"/srv": True})))
    node = list_nodes(cluster)[0]
    status = replace(cluster.node(node).status, state=NodeState.DOWN, since=cluster.now)
    cluster.write(replace(cluster.node(node), status=status))
    return node


PREFERS = {"swarm-agent.volume-affinity": "prefer"}


@pytest.mark.parametrize("mount", [on_nfs(), PATH])
@pytest.mark.parametrize("way_on", ["node rm", "label", "replicas"])
def test_single_replica_of_any_program_waits_for_its_task_on_a_lost_node(mount, way_on):
    cluster, app = start(application(1, mount))
    node = lose_node(cluster)
    cluster.advance(2 * 24 * 3600)
    assert list_nodes(cluster) == [node]
    assert f"docker node rm {node}. If two tasks" in get_reason(cluster, app)
    assert single_writer.list_awaited(cluster.store, cluster.service(app)) == [mount.source]
    if way_on == "label":
        cluster.update(app, application(1, mount, labels=PREFERS))
    elif way_on == "replicas":
        cluster.update(app, application(2, mount))
    else:
        writes = list_removal(cluster.store, cluster.node(node), cluster.now, CONTROL)
        assert cluster.commit((Group(node, tuple(writes)),)) == (True,)
    cluster.advance(60)
    assert [one.node_id != node for one in cluster.running(app) if one.slot == 1] == [True]


@pytest.mark.parametrize(
    "spec",
    [
        application(2),
        application(labels=PREFERS),
        application(update=UpdateConfig(order="start-first")),
        application(mount=replace(on_nfs(), read_only=True)),
    ],
    ids=["replicas", "prefer", "start-first", "read-only"],
)
def test_service_that_can_share_its_files_leaves_a_lost_node(spec):
    cluster, app = start(spec)
    node = lose_node(cluster)
    cluster.advance(60)
    assert [one.node_id != node for one in cluster.running(app)] == [True] * spec.mode.replicated.replicas
    assert not single_writer.list_awaited(cluster.store, cluster.service(app))


@pytest.mark.parametrize("change", ["update", "recreate", "scale"])
def test_single_replica_never_overlaps_with_a_task_that_stops_slowly(change):
    cluster, app = start(application())
    (first,), cluster.stop_s = cluster.running(app), 200
    if change == "recreate":
        cluster.remove(app)
        app = cluster.create(application())
    else:
        for spec in [application(0), application()] if change == "scale" else [application(env=("A=1",))]:
            cluster.update(app, spec)
            cluster.advance(1)
    for _ in range(25):
        cluster.advance(10)
        assert len(list_nodes(cluster)) <= 1
    assert [one.id != first.id for one in cluster.running(app)] == [True]


def test_other_service_shares_the_storage_of_a_single_replica():
    cluster, *_ = start(application(), application(name="worker"))
    assert len(list_nodes(cluster)) == 2


def test_single_replica_leaves_a_lost_node_until_the_upgrade_is_complete():
    cluster = ModelCluster(level=features.PREVIOUS)
    for name in ("n1", "n2"):
        cluster.add_node(name)
    app = cluster.create(application())
    cluster.advance(10)
    node = lose_node(cluster)
    cluster.advance(60)
    assert [one.node_id != node for one in cluster.running(app)] == [True]
    assert single_writer.list_awaited(cluster.store, cluster.service(app)) == ["data"]
