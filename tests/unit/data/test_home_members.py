"""Which services share a node for their data, and where that data is."""

import pytest
from msgspec.structs import replace

from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.spec.specs import STACK_LABEL
from swarm_agent.core.objects.stored.path_records import HostPath, PathState
from swarm_agent.core.objects.stored.records import VolumeDetails
from swarm_agent.data.map import homes
from tests.lib.data_world import (
    BACKUP,
    GLOBAL,
    HOME,
    IGNORE,
    MOVES,
    RECOMMENDED,
    SHOP,
    DataWorld,
    label,
    operate,
)

PATH = label("host-paths.create=/srv/a")


@pytest.mark.parametrize(
    ("mounts", "labels", "more", "is_member"),
    [
        ("a", HOME, {}, True),
        ("a", HOME, {"replicas": 2}, True),
        ("a{{.Task.Slot}}", HOME, {}, True),
        ("/srv/a", HOME | PATH, {}, True),
        ("a", label("placement.data=together"), {}, True),
        ("a", SHOP, {}, False),
        ("a:ro /srv/a:ro /srv/b", HOME | PATH, {}, False),
        ("a", HOME | label("placement.data=spread"), {}, False),
        ("a", HOME, {"mode": GLOBAL}, False),
        ("a", HOME | label("placement.affinity=service!=db"), {"replicas": 2}, False),
        ("a{{.Task.Slot}}", HOME, {"replicas": 2}, False),
    ],
)
def test_member_has_data_that_belongs_on_one_node(world, mounts, labels, more, is_member):
    assert homes.is_member(world.store, world.declare("db", mounts, labels, **more)) == is_member


@pytest.mark.parametrize(("count", "members"), [(32, 32), (33, 0)])
def test_home_needs_a_stack_of_limited_size(count, members):
    world = DataWorld()
    services = [
        world.declare("web", "", HOME),
        *(world.declare(f"s{n}", f"v{n}", HOME) for n in range(count)),
    ]
    world.declare("other", "x", RECOMMENDED)
    assert len(homes.list_members(world.store, services)) == members


def test_services_without_a_stack_need_a_common_network(world):
    a, b, c = (world.declare(name, name, RECOMMENDED) for name in "abc")
    network = world.add_network("back")
    for service in (a, b):
        world.write(replace(world.store.revisions.get(service.revision_id), networks=(network.id,)))
    assert [homes.list_members(world.store, [one]) for one in (a, c)] == [[a, b], [c]]


def list_places(world, service):
    return [(one.name, one.copy.node_id, one.is_path) for one in homes.locate_data(world.store, service)]


def test_only_written_local_data_with_one_place_is_located(world):
    service = world.declare("db", "a moving twice shared new read:ro")
    world.describe(
        "n1", volumes=("a", "twice", "shared", "read"), volume_details={"shared": VolumeDetails(shared=True)}
    )
    world.report("twice", "n2")
    world.record("moving", "n1", operations=operate("move", "n3"))
    assert list_places(world, service) == [("a", "n1", False), ("moving", "n3", False)]


@pytest.mark.parametrize(
    ("fields", "count"),
    [
        ({"present": ("n2",)}, 1),
        ({"creating": ("n2",)}, 1),
        ({"seen": {"n2": "n2"}}, 1),
        ({"seen": {"n1": "n1", "n2": "n2"}}, 0),
    ],
)
def test_host_path_is_data_unless_several_hosts_have_it(world, fields, count):
    world.write(HostPath(id="/srv/a", **fields))
    assert list_places(world, world.declare("db", "/srv/a", PATH)) == [("/srv/a", "n2", True)] * count


def list_path_uses(world):
    return [
        [use.is_current for use in homes.list_path_uses(world.store, node)] for node in ("n1", "n2", "n3")
    ]


def test_host_path_is_current_where_a_slot_last_ran(world):
    service = world.declare("db", "/srv/a /srv/b:ro /var/run/docker.sock")
    world.run(service, "n1", state=TaskState.SHUTDOWN)
    world.run(service, "n2", state=TaskState.PREPARING)
    world.run(service, "n3", state=TaskState.REJECTED)
    world.run(service, "", state=TaskState.PENDING)
    assert list_path_uses(world) == [[False], [True], []]


@pytest.mark.parametrize(
    ("fields", "uses"),
    [
        ({"absent": {"n3": PathState(missing=1)}}, [[False], [False], []]),
        ({"present": ("n1",), "seen": {"n1": "n1", "n2": "n2"}}, [[True], [False], []]),
    ],
)
def test_without_tasks_only_the_record_rules_out_a_host_path(world, fields, uses):
    world.declare("db", "/home", replicas=0)
    world.write(HostPath(id="/home", **fields))
    assert list_path_uses(world) == uses


def count_sharing(world, service):
    revision = world.store.revisions.get(service.revision_id)
    return len(homes.list_sharing(world.store, service.spec.labels.get(STACK_LABEL, ""), revision))


@pytest.mark.parametrize(
    ("volume", "own", "other", "replicas", "count"),
    [
        ("a", SHOP, SHOP, 1, 2),
        ("a", SHOP, SHOP, 2, 1),
        ("shop_dir.a", SHOP, SHOP, 2, 2),
        ("a", SHOP, RECOMMENDED, 1, 1),
        ("a", SHOP, SHOP | IGNORE, 1, 1),
        ("a", {}, {}, 1, 1),
        ("a", RECOMMENDED, RECOMMENDED, 1, 2),
        ("a", SHOP | BACKUP, {}, 2, 2),
        ("a", SHOP | MOVES, {}, 2, 2),
        ("a", SHOP, SHOP | BACKUP | label("volume.backup.command=dump"), 1, 1),
    ],
)
def test_new_volume_joins_its_services(world, volume, own, other, replicas, count):
    world.declare("other", volume, other, replicas=replicas)
    assert count_sharing(world, world.declare("own", volume, own, replicas=replicas)) == count


@pytest.mark.parametrize(("length", "count"), [(32, 32), (33, 1)])
def test_chain_of_shared_volumes_is_limited(world, length, count):
    services = [world.declare(f"s{n}", f"v{n} v{n + 1}", SHOP) for n in range(length)]
    assert count_sharing(world, services[0]) == count


def test_single_writer_does_not_bind_a_reader_of_another_stack(world):
    world.declare("other", "a:ro")
    assert count_sharing(world, world.declare("own", "a", SHOP | BACKUP)) == 1


def test_only_other_existing_services_are_avoided(world):
    other = world.declare("other")
    own = world.declare("own", "a", label("placement.affinity=service!=own,service!=gone,service!=other"))
    assert homes.list_avoided(world.store, own) == [other.id]
