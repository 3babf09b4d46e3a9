"""The nodes that a stack needs for its data and its standbys."""

import pytest
from msgspec.structs import replace

from swarm_agent.core.objects.spec.defaults import HOUR, MINUTE, SECOND
from swarm_agent.core.objects.stored.path_records import HostPath
from swarm_agent.data.failover import standby_needs, switchover
from swarm_agent.data.findings.managed_volumes import list_group_gaps
from swarm_agent.data.map import data_map
from swarm_agent.data.operations import stack_data
from tests.lib.data_world import GLOBAL, GROUP, HOME, NOW, SHOP, STANDBYS, DataWorld, label, refused


def promote(world, *names):
    for node in map(world.node, names):
        world.edit(node, role="manager", spec=replace(node.spec, role="manager"))


def describe(world):
    return stack_data.describe_data(world.store, "shop")["Data"]


def survey(world):
    return stack_data.survey(world.store, list(world.store.services.all()))


@pytest.mark.parametrize(
    ("node", "more", "text"),
    [
        ("n1", {}, "needs n1, which has its data"),
        (
            "n2",
            {},
            "needs n1 and n2, which have its data; to depend on one node, run swarmctl stack move shop",
        ),
        ("n2", {"where": "==n2"}, "needs n1 and n2, which have its data"),
        ("n2", {"labels": HOME | label("placement.data=spread")}, "needs n1 and n2, which have its data"),
        (
            "n2",
            {"mounts": "b{{.Task.Slot}}", "replicas": 2},
            "needs n1, which has its data, and has separate data of web on n2",
        ),
        ("n2", {"mounts": "a"}, "has separate data of db and web on n1 and n2"),
        ("n2", {"mode": GLOBAL}, "needs n1, which has its data"),
    ],
)
def test_stack_is_advised_to_gather_only_data_that_can_share_a_node(world, node, more, text):
    world.place("db", "a", "n1", HOME, where="!=n2")
    world.place("web", node=node, **{"mounts": "b", "labels": HOME} | more)
    assert describe(world)["Text"] == f"stack shop {text}"
    assert len(list(stack_data.list_spread_stacks(world.store))) == ("swarmctl" in text)


def test_plan_names_the_node_of_new_data(world):
    service = world.declare("db", "a", HOME)
    assert stack_data.describe_data(world.store, "shop") == {}
    found = stack_data.describe_data(world.store, "shop", {service.id: {"Placement": [{"To": "n2"}]}})["Data"]
    assert (found["Nodes"], found["Volumes"]) == (["n2"], [])
    assert found["Text"] == "stack shop would keep data on n2"


@pytest.mark.parametrize(("mounts", "what"), [("b", "data"), ("b{{.Task.Slot}}", "separate data of web")])
def test_plan_distinguishes_new_data_from_existing_data(world, mounts, what):
    world.place("db", "a", "n1", HOME, where="==n1")
    service = world.declare("web", mounts, HOME, where="==n2", replicas=1 if mounts == "b" else 2)
    found = stack_data.describe_data(world.store, "shop", {service.id: {"Placement": [{"To": "n2"}]}})["Data"]
    assert found["Text"] == f"stack shop needs n1, which has its data, and would keep {what} on n2"


@pytest.mark.parametrize(
    ("labels", "managers", "snapshot", "needed"),
    [
        (GROUP, "n1 n2", 5, []),
        (GROUP, "n1", 5, ["n1"]),
        (GROUP, "n1 n2", 0, ["n1"]),
        (STANDBYS, "n1 n2", 5, ["n1"]),
    ],
)
def test_node_is_needed_unless_its_data_fails_over_by_itself(world, labels, managers, snapshot, needed):
    promote(world, *managers.split())
    world.place("db", "a", "n1", labels | SHOP)
    world.record("a", "n1", {"n2": snapshot})
    assert (describe(world)["Nodes"], describe(world)["Volumes"]) == (needed, ["a"])


@pytest.mark.parametrize(
    ("sizes", "target", "moved"),
    [
        ({"n1": {"a": 9}, "n2": {"b": 1, "c": 1}}, "n1", "bc"),
        ({"n1": {"a": 2}, "n2": {"b": 1, "c": 1}}, "n2", "a"),
        ({"n2": {"b": 9, "c": 9}}, "n1", "bc"),
    ],
)
def test_stack_gathers_on_the_node_with_the_most_data(world, sizes, target, moved):
    world.place("db", "a", "n1", HOME)
    world.place("web", "b c", "n2", HOME)
    world.place("queue", "q{{.Task.Slot}}", "n3", HOME, replicas=2)
    found = survey(world)
    node = stack_data.choose_target(world.store, world.usage, "shop", found.common, sizes)
    world.write(*stack_data.plan_move(world.store, world.usage, world.planner, found.common, node))
    assert (node.id, [one.id for one in stack_data.list_arriving(world.store, found.common)]) == (
        target,
        list(moved),
    )
    assert stack_data.list_left(found, target, ()) == [
        "q1 stays on n3, because queue is meant to keep separate data"
    ]
    assert stack_data.list_left(found, "n3", ()) == []


@pytest.mark.parametrize(
    ("managers", "bare", "more", "error"),
    [
        ("n2 n3", "n1 n2", {}, ""),
        (
            "n3",
            "",
            {},
            "standby group g .* needs 3 managers to survive the loss of a server, and this one has 2",
        ),
        ("", "", {"labels": GROUP | label("volume.failover=manual")}, ""),
        (
            "n2 n3",
            "n1 n2 n3",
            {},
            r"but exists on 1.*\n.*volumes: true.* n1, n2, n3\n.*pool_size.* n1, n2, n3\n.*7948",
        ),
        ("n2 n3", "", {"where": "==n1"}, ""),
        ("n2 n3", "n1", {"where": "==n1"}, "on 1 of the nodes that can run db"),
        ("n2 n3", "n1", {"where": "!=n3 !=n4"}, "on 2 of the nodes that can run db"),
        ("n2 n3", "", {"labels": GROUP | label("volume.standbys=4")}, "at least 5 active hosts"),
    ],
)
def test_only_new_standbys_need_enough_pools_and_managers(world, managers, bare, more, error):
    promote(world, *managers.split())
    for name in bare.split():
        world.describe(name, volume_tools=())
    spec = DataWorld().declare("db", "a", **{"labels": GROUP} | more).spec
    with refused(error):
        standby_needs.check_services(world.store, [spec])
    world.create(spec)
    standby_needs.check_services(world.store, [spec])


@pytest.mark.parametrize(
    ("remaining", "where", "lacking"),
    [
        ("n2 n3 n4", "!=n4", ""),
        ("n1 n2 n3", "", "3 managers, but 2"),
        ("n2 n3 n4", "!=n3 !=n4", "2 suitable nodes with a pool, but 1"),
        ("n2 n3 n4", "==n2", ""),
    ],
)
def test_removal_may_not_take_what_standbys_need(world, remaining, where, lacking):
    promote(world, "n2", "n3")
    world.declare("db", "a", GROUP | SHOP, where=where)
    world.declare("agent", "a:ro", mode=GLOBAL, where="==n1")
    remedy = "add hosts, or first deploy it without x-swarm-standbys"
    text = f"the standbys of stack shop need {lacking} would remain: {remedy}"
    assert standby_needs.list_shortfalls(world.store, remaining.split()) == ([text] if lacking else [])


@pytest.mark.parametrize(
    ("labels", "ages", "choice"),
    [
        (GROUP, {"n2": 9, "n3": 5}, ("n3", "")),
        (GROUP, {"n2": 90, "n4": 5}, ("n2", "")),
        (GROUP, {"n2": 91, "n4": 5}, ("", "standby n4 is paused; standby n2 is 1m31s behind")),
        (GROUP, {}, ("", "no other suitable node has a btrfs pool")),
        (GROUP, None, ("", "it has not been copied into the volume pool yet")),
        (STANDBYS, {"n2": 5}, None),
        (GROUP | label("volume.on-drain=wait"), {"n2": 5}, None),
    ],
)
def test_group_switches_to_its_newest_active_standby_for_maintenance(world, labels, ages, choice):
    world.declare("db", "a", labels)
    world.set_node("n4", availability="pause")
    volume = world.record("a", "n1", ages and {node: NOW - age * SECOND for node, age in ages.items()})
    assert switchover.choose(world.store, volume, data_map.find_policy(world.store, "a"), NOW) == choice


@pytest.mark.parametrize(
    ("first", "second", "policy"),
    [
        ("", "volume.standbys=2", {"standbys": 2, "failover": "auto", "on_drain": "move"}),
        (
            "",
            "volume.failover=manual volume.on-drain=wait",
            {"failover": "manual", "max_loss": 0, "on_drain": "wait"},
        ),
        (
            "",
            "volume.failover.max-loss=1h volume.replication-interval=1m",
            {"max_loss": HOUR, "interval": MINUTE},
        ),
        (
            "volume.failover.max-loss=72s",
            "volume.replication-interval=1m",
            {"max_loss": 72 * SECOND, "interval": 15 * SECOND},
        ),
        ("volume.failover.max-loss=73s", "volume.replication-interval=1m", {"interval": MINUTE}),
    ],
)
def test_most_careful_label_decides_for_the_group(world, first, second, policy):
    world.declare("db", "a", GROUP | label(first))
    world.declare("web", "b", GROUP | label(second))
    assert policy.items() <= data_map.find_policy(world.store, "a")._asdict().items()


@pytest.mark.parametrize(
    ("labels", "count"),
    [("volume.failover=manual", 0), ("", 1), ("volume.failover=manual volume.standbys=2", 1)],
)
def test_group_is_checked_again_only_if_it_asks_for_more(world, labels, count):
    world.declare("db", "a", GROUP | label("volume.failover=manual"))
    assert (
        len(
            standby_needs.list_gaining(
                world.store, [DataWorld().declare("db", "a", GROUP | label(labels)).spec]
            )
        )
        == count
    )


def test_stack_gathers_only_on_the_node_of_its_host_path(world):
    world.place("db", "a", "n1", HOME)
    world.place("web", "/srv/x", "n2", HOME | label("host-paths.require=/srv/x"))
    world.write(HostPath(id="/srv/x", present=("n2",)))
    found = survey(world)
    assert stack_data.list_targets(world.store, found.common) == [world.node("n2")]
    assert [
        one.id
        for one in stack_data.plan_move(
            world.store, world.usage, world.planner, found.common, world.node("n3")
        )
    ] == ["a"]


@pytest.mark.parametrize(("count", "names"), [(5, "s0, s1, s2, s3 and s4"), (7, "s0, s1, s2, s3 and 3 more")])
def test_long_list_of_services_is_shortened(world, count, names):
    for number in range(count):
        world.place(f"s{number}", f"s{number}-{{{{.Task.Slot}}}}", "n1", HOME, replicas=2)
    assert describe(world)["Text"].endswith(f"of {names} on n1")


def test_standby_that_lacks_part_of_a_group_is_named_once(world):
    world.place("db", "a b", "n1", GROUP)
    volumes = [world.record("a", "n1", {"n2": NOW}), world.record("b", "n1", {"n2": 0}, epoch=2)]
    gaps = list_group_gaps(world.store, volumes, data_map.find_policy(world.store, "a"), NOW)
    assert [gap.text for gap in gaps if gap.is_first] == ["standby n2 has no complete snapshot yet"]


def test_more_than_three_managers_are_no_shortfall(world):
    promote(world, "n1", "n2", "n3")
    world.declare("db", "a", GROUP)
    assert standby_needs.list_shortfalls(world.store, ["n1", "n2", "n3", "n4"]) == []
