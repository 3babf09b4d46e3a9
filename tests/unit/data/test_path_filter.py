"""The nodes on which a task has its host path, or may have it created."""

import pytest

from swarm_agent.core.objects.stored.path_records import HostPath, PathState
from swarm_agent.data.placement import host_paths
from tests.lib.data_world import GLOBAL, label

PATH = "/srv/app"
CREATE, REQUIRE = label(f"host-paths.create={PATH}"), label(f"host-paths.require={PATH}")
STATES = {
    "-": PathState(missing=1),
    "=": PathState(missing=2),
    "!": PathState(missing=1, error="read-only file system"),
    "u": PathState(missing=1, unmounted=True),
}


def report(world, states, path=PATH, **fields):
    """Store the report of each of n1 to n4: ``+`` if it has the path, ``?`` for none, or a state."""
    by_node = {f"n{number}": state for number, state in enumerate(states, 1)}
    present = tuple(node for node, state in by_node.items() if state == "+")
    absent = {node: STATES[state] for node, state in by_node.items() if state in STATES}
    fields = {"seen": {node: node for node in present}} | fields
    world.write(HostPath(id=path, present=present, absent=absent, **fields))


def judge(world, service):
    found = host_paths.find_current(world.store, service)
    return " ".join(sorted(found.nodes)), found.is_checking


@pytest.mark.parametrize(
    ("labels", "states", "fields", "expected"),
    [
        (CREATE, "+-+-", {}, ("n1 n3", False)),
        (CREATE, "+--?", {}, ("n1", True)),
        (CREATE, "---?", {}, ("", True)),
        (CREATE, "----", {}, ("n1 n2 n3 n4", False)),
        (REQUIRE, "----", {}, ("", False)),
        (CREATE, "----", {"seen": {"n1": "n1"}}, ("", False)),
        (CREATE, "u---", {"seen": {"n1": "n1"}}, ("", False)),
        (CREATE, "----", {"creating": ("n2",)}, ("n2", False)),
        (CREATE, "-!--", {"creating": ("n2",)}, ("", False)),
        (CREATE, "-!--", {}, ("n1 n3 n4", False)),
    ],
)
def test_reports_decide_where_the_task_may_run(world, labels, states, fields, expected):
    service = world.declare("app", PATH, labels)
    report(world, states, **fields)
    assert judge(world, service) == expected


@pytest.mark.parametrize(("where", "nodes"), [("", ""), ("!=n1", "n2 n3 n4")])
def test_nothing_is_created_while_an_eligible_node_is_down(world, where, nodes):
    service = world.declare("app", PATH, CREATE, where=where)
    world.lose("n1")
    report(world, "?---")
    assert judge(world, service) == (nodes, False)


def test_constraint_chooses_another_node_after_a_failed_creation(world):
    service = world.declare("app", PATH, CREATE, where="!=n2")
    report(world, "-!--", creating=("n2",))
    assert judge(world, service) == ("n1 n3 n4", False)


def test_directory_is_created_only_below_its_known_parent(world):
    service = world.declare("app", PATH, CREATE)
    report(world, "-+--", "/srv")
    report(world, "=-==")
    assert judge(world, service) == ("n2", False)


def test_directory_that_a_task_has_mounted_is_not_created(world):
    service = world.declare("app", PATH, CREATE)
    world.run(service, "n1")
    report(world, "----")
    assert judge(world, service) == ("", False)


@pytest.mark.parametrize(("has_replicated_user", "nodes"), [(False, "n1 n4"), (True, "n1")])
def test_global_service_gets_its_directory_once_on_each_host(world, has_replicated_user, nodes):
    service = world.declare("agent", PATH, CREATE, mode=GLOBAL)
    if has_replicated_user:
        world.declare("app", PATH, CREATE)
    report(world, "+---", per_node=True, seen={"n1": "n1", "n2": "n2", "removed": "n3"})
    assert judge(world, service) == (nodes, False)


def test_new_directory_goes_where_most_of_its_path_exists(world):
    service = world.declare("app", PATH, CREATE)
    report(world, "==-=")
    assert host_paths.find_current(world.store, service).preferred == {"n3"}


@pytest.mark.parametrize(
    ("mounts", "replicas", "preferred"),
    [(PATH, 1, {"n2"}), (PATH, 2, {"n1", "n2"}), (f"{PATH}:ro", 1, {"n1", "n2"})],
)
def test_single_writer_prefers_the_directory_that_it_used_last(world, mounts, replicas, preferred):
    service = world.declare("app", mounts, REQUIRE, replicas=replicas)
    world.run(service, "n1")
    world.run(service, "n2")
    report(world, "++--")
    assert host_paths.find_current(world.store, service).preferred == preferred


@pytest.mark.parametrize(
    ("mode", "creating", "expected"),
    [(None, (), (("n1",), False)), (None, ("n2",), (("n2",), False)), (GLOBAL, (), (("n1",), True))],
)
def test_only_the_first_chosen_node_creates_the_directory(world, mode, creating, expected):
    service = world.declare("app", PATH, CREATE, mode=mode)
    report(world, "----", creating=creating)
    revision = world.store.revisions.get(service.revision_id)
    (record,) = host_paths.request_creation(world.store, service, revision, "n1")
    assert (record.creating, record.per_node) == expected


@pytest.mark.parametrize(("states", "is_lacking"), [("+---", False), ("-+--", True), ("----", True)])
def test_path_is_lacking_if_the_node_with_the_volume_does_not_have_it(world, states, is_lacking):
    service = world.declare("app", f"a {PATH}", REQUIRE)
    world.claim(service, "a", "n1")
    report(world, states)
    assert host_paths.lacks_path(world.store, service) is is_lacking


@pytest.mark.parametrize(("propagation", "nodes"), [("rprivate", ""), ("rslave", "n1")])
def test_only_a_task_that_sees_later_mounts_starts_without_the_disk(world, propagation, nodes):
    mount = {"Type": "bind", "Source": PATH, "Target": "/data", "BindOptions": {"Propagation": propagation}}
    service = world.declare("app", labels=REQUIRE, container={"Mounts": [mount]})
    report(world, "u---", seen={"n1": "n1"})
    assert judge(world, service) == (nodes, False)
