"""The node, mounts and labels of the job that runs a one-off task."""

import pytest

from swarm_agent.core.objects.commands import CreateOneOff
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.errors import FailedPrecondition, NotFound
from swarm_agent.core.objects.labels import host_paths
from swarm_agent.core.objects.spec import defaults
from swarm_agent.data.placement.one_off_jobs import derive_job
from tests.lib.data_world import GLOBAL, IGNORE, STANDBYS, label


def derive(world, service, **fields):
    return derive_job(world.store, service, CreateOneOff(service.id, ("sh",), **fields), "0123456789")


def get_node(draft):
    return "".join(defaults.constraints(draft.spec.task_template)).removeprefix("node.id==")


@pytest.mark.parametrize(
    ("mode", "has_run", "kept"),
    [(None, False, host_paths.CREATE), (None, True, host_paths.REQUIRE), (GLOBAL, False, host_paths.REQUIRE)],
)
def test_job_creates_a_directory_only_if_it_chooses_among_the_same_nodes(world, mode, has_run, kept):
    service = world.declare("app", "/srv/app", label("host-paths.create=/srv/app"), mode=mode)
    if has_run:
        world.run(service, "n2")
    labels = derive(world, service).spec.labels
    assert {key: value for key, value in labels.items() if "host-paths" in key} == {kept: "/srv/app"}


@pytest.mark.parametrize(("state", "is_busy"), [(TaskState.RUNNING, True), (TaskState.SHUTDOWN, False)])
def test_managed_volume_is_read_only_while_its_writer_runs(world, state, is_busy):
    service = world.declare("app", "a /srv/logs", STANDBYS)
    world.record("a", "n2", {})
    world.run(service, "n2", state=state)
    draft = derive(world, service)
    mounts = defaults.container(draft.spec.task_template).mounts
    assert [bool(mount.read_only) for mount in mounts] == [is_busy, False]
    assert (get_node(draft), draft.writes_managed, len(draft.warnings)) == ("n2", not is_busy, is_busy)


def test_job_does_not_create_a_managed_volume(world):
    with pytest.raises(FailedPrecondition):
        derive(world, world.declare("app", "a", STANDBYS))


def test_job_runs_on_the_copy_of_its_slot(world):
    service = world.declare("app", "a", replicas=2)
    world.claim(service, "a", "n1")
    world.claim(service, "a", "n2", slot=2)
    assert [get_node(derive(world, service, slot=slot)) for slot in (0, 1, 2)] == ["n1", "n1", "n2"]
    with pytest.raises(NotFound):
        derive(world, service, slot=3)


def test_job_does_not_start_on_a_deleted_volume(world):
    service = world.declare("app", "a")
    world.claim(service, "a", "n1", current=world.copy("n1", deleted=True))
    with pytest.raises(FailedPrecondition):
        derive(world, service)


@pytest.mark.parametrize(
    ("mounts", "is_lost", "node"),
    [("a", False, "n2"), ("a", True, "n2"), ("a:ro", False, "n2"), ("a:ro", True, "n1"), ("", False, "")],
)
def test_job_without_a_claim_follows_the_last_task_with_local_data(world, mounts, is_lost, node):
    service = world.declare("app", mounts, IGNORE)
    world.run(service, "n1", state=TaskState.SHUTDOWN)
    world.run(service, "n2", state=TaskState.SHUTDOWN)
    world.run(service, "n3", state=TaskState.REJECTED)
    if is_lost:
        world.lose("n2")
    assert get_node(derive(world, service)) == node


def test_job_stays_apart_from_other_services_but_not_from_its_own(world):
    service = world.declare("app", "", label("placement.affinity=service!=app,service!=vault,service==db"))
    assert (
        derive(world, service).spec.labels["swarm-agent.placement.affinity"]
        == "service!=vault, service==~app"
    )
