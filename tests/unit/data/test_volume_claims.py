"""A slot stays with the copy of a volume that it last used, and a change of copy is never silent."""

from __future__ import annotations

import asyncio

import pytest
from msgspec.structs import replace

from swarm_agent.core.objects.enums import NodeState, TaskState
from swarm_agent.core.objects.errors import FailedPrecondition, InvalidSpec
from swarm_agent.core.objects.spec.normalise import normalise
from swarm_agent.core.objects.spec.specs import ServiceSpec, UpdateConfig
from swarm_agent.core.objects.volumes import classify
from swarm_agent.core.store import Delete, Group
from swarm_agent.data.findings import volumes
from swarm_agent.data.leader.recovery import mark_restored_claims
from swarm_agent.data.operations.controllers import MAX_REMOVED_SERVICES
from swarm_agent.data.operations.selection import accept_copies, select_claims, use_copy
from swarm_agent.diagnostics.findings import what_if
from tests.lib.model_cluster import GiB, ModelCluster

NFS = {"type": "nfs", "o": "addr=192.0.2.9,password=hush", "device": ":/export"}
REQUIRE = {"swarm-agent.volume-affinity": "require"}
PREFER = {"swarm-agent.volume-affinity": "prefer"}


def mount(source="data", **more):
    return {"Type": "volume", "Source": source, "Target": f"/{len(source)}", **more}


def with_options(options):
    return mount(VolumeOptions={"DriverConfig": {"Name": "local", "Options": options}})


class Swarm(ModelCluster):
    def __init__(self):
        super().__init__()
        self.keeps_volumes = True
        for name in ("n1", "n2", "n3"):
            self.add_node(name)

    def find(self, name="db"):
        return next(self.store.services.by("name", name), None)

    def deploy(self, name="db", replicas=1, mounts=None, labels=None, **template):
        template |= {"ContainerSpec": {"Image": f"db:{self.now}", "Mounts": mounts or [mount()]}}
        raw = {"Name": name, "Labels": labels, "Mode": {"Replicated": {"Replicas": replicas}}}
        spec = normalise({**raw, "TaskTemplate": template}, ServiceSpec)
        if service := self.find(name):
            self.update(service.id, spec)
        else:
            self.create(spec)
        self.advance(60)

    def undeploy(self, name="db"):
        self.remove(self.find(name).id)
        self.advance(60)

    def change(self, node, **changes):
        self.set_node(node, **changes)
        self.advance(60)

    def cycle(self, node):
        self.change(node, availability="drain")
        self.change(node, availability="active")

    def report(self, name, **fields):
        node = self.node(name)
        self.write(replace(node, description=replace(node.description, **fields)))
        self.advance(60)

    def remove_node(self, name):
        self.change(name, state=NodeState.DOWN)
        self.commit((Group("node", (Delete("node", name, self.node(name).version),)),))
        self.advance(60)

    def use(self, node, slot=None, **options):
        selected = select_claims(self.store, "data", slot=slot)
        self.write(*use_copy(self.store, self.controllers.usage, selected, self.node(node), **options))
        self.advance(60)

    def hosts(self, name="db"):
        return [t.node_id for t in sorted(self.tasks(self.find(name).id), key=lambda t: t.slot) if t.ready]

    def warnings(self, name="db"):
        return "\n".join(volumes.list_warnings(self.store, self.find(name)))


@pytest.fixture
def swarm():
    return Swarm()


@pytest.fixture
def moved(swarm):
    """The task runs on n2. Without its claim, the scheduler would choose the copy on n1."""
    swarm.deploy(labels=PREFER)
    swarm.cycle("n1")
    assert swarm.hosts() == ["n2"]
    return swarm


def crash_repeatedly(swarm):
    for _ in range(6):
        swarm.fail(swarm.tasks(swarm.find().id)[0])
        swarm.advance(1)
        while not swarm.hosts():
            swarm.advance(5)


def restore_without_tasks(swarm):
    swarm.undeploy()
    snapshot = tuple(swarm.store.snapshot())
    swarm.store.restore(swarm.store.index, Swarm().store.snapshot())
    swarm.store.restore(swarm.store.index, snapshot)
    swarm.new_leader()


@pytest.mark.parametrize(
    "action",
    [
        Swarm.new_leader,
        Swarm.undeploy,
        lambda s: s.deploy(replicas=0),
        crash_repeatedly,
        restore_without_tasks,
    ],
)
def test_copy_and_warning_persist(moved, action):
    action(moved)
    moved.deploy()
    assert moved.hosts() == ["n2"]
    assert "swarmctl volume use data n1;" in moved.warnings()


@pytest.mark.parametrize(
    "template", [{"Resources": {"Reservations": {"MemoryBytes": 6 * GiB}}}, {"Placement": {"MaxReplicas": 1}}]
)
@pytest.mark.parametrize("redeploy", [False, True])
def test_predecessor_does_not_displace_the_task(swarm, template, redeploy):
    swarm.deploy(**template)
    if redeploy:
        swarm.remove(swarm.find().id)
    swarm.deploy(**template)
    assert (swarm.hosts(), swarm.warnings()) == (["n1"], "")


@pytest.mark.parametrize("stop", [Swarm.undeploy, lambda s: s.deploy(replicas=0)])
def test_task_waits_until_the_previous_writer_has_stopped(swarm, stop):
    swarm.deploy()
    swarm.frozen.add("n1")
    stop(swarm)
    swarm.deploy()
    (task,) = swarm.tasks(swarm.find().id)
    assert task.desired_state == TaskState.READY or "previous task is still stopping" in task.status.err
    swarm.frozen.clear()
    swarm.settle()
    assert swarm.hosts() == ["n1"]


@pytest.mark.parametrize("state", [TaskState.PREPARING, TaskState.STARTING])
def test_first_task_that_was_starting_on_a_lost_node_may_have_written(swarm, state):
    swarm.frozen.add("n1")
    swarm.deploy()
    (task,) = swarm.tasks(swarm.find().id)
    swarm.write(replace(task, status=replace(task.status, state=state)))
    swarm.change("n1", state=NodeState.DOWN)
    assert swarm.hosts() == []
    swarm.frozen.clear()
    swarm.change("n1", state=NodeState.READY)
    assert swarm.hosts() == ["n1"]


def test_task_with_a_directory_waits_after_a_new_constraint_and_for_a_host_that_joined_again(swarm):
    directory = [{"Type": "bind", "Source": "/srv/db-{{.Task.Slot}}/", "Target": "/data"}]
    swarm.deploy(mounts=directory)
    swarm.deploy(mounts=directory, Placement={"Constraints": ["node.hostname!=n1"]})
    assert swarm.hosts() in ([], ["n1"])
    swarm.deploy(mounts=directory)
    swarm.remove_node("n1")
    swarm.add_node("again")
    swarm.report("again", hostname="n1")
    (task,) = (one for one in swarm.tasks(swarm.find().id) if not one.node_id)
    assert task.reasons[-1].text.endswith("its directory as it is, run swarmctl volume use /srv/db-1 n1")
    selected = select_claims(swarm.store, "/srv/db-1")
    swarm.write(*use_copy(swarm.store, swarm.controllers.usage, selected, swarm.node("again")))
    swarm.advance(60)
    assert (swarm.hosts(), swarm.warnings()) == (["again"], "")


def test_start_first_update_with_a_directory_ends_where_only_one_task_fits(swarm):
    directory = [{"Type": "bind", "Source": "/srv/app", "Target": "/data"}]
    swarm.deploy(mounts=directory, Placement={"MaxReplicas": 1})
    spec = swarm.find().spec
    template = replace(spec.task_template, force_update=1)
    swarm.update(
        swarm.find().id,
        replace(spec, task_template=template, update_config=UpdateConfig(order="start-first")),
    )
    swarm.advance(120)
    assert (swarm.hosts(), swarm.find().update_status.state) == (["n1"], "completed")


def test_task_waits_for_a_reconnecting_node(swarm):
    swarm.deploy(labels=PREFER)
    swarm.change("n1", state=NodeState.UNKNOWN)
    swarm.deploy(labels=PREFER)
    swarm.change("n1", state=NodeState.READY)
    assert (swarm.hosts(), swarm.warnings()) == (["n1"], "")


def test_task_that_never_ran_does_not_move_the_claim(swarm):
    swarm.deploy(labels=PREFER)
    swarm.outcome = lambda task: TaskState.RUNNING if task.node_id == "n1" else TaskState.FAILED
    swarm.cycle("n1")
    swarm.advance(600)
    assert (swarm.hosts(), swarm.warnings()) == (["n1"], "")


@pytest.mark.parametrize("source", ["data", "data-{{.Task.Slot}}"])
def test_each_replica_keeps_its_copy(swarm, source):
    swarm.deploy(replicas=2, labels=PREFER, mounts=[mount(source)])
    swarm.cycle("n1")
    before = swarm.hosts()
    swarm.write(replace(swarm.find(), rebalancing=1))
    swarm.advance(60)
    swarm.undeploy()
    swarm.deploy(replicas=2, labels=PREFER, mounts=[mount(source)])
    assert swarm.hosts() == before
    assert "db.1" in swarm.warnings()
    assert "db.2" not in swarm.warnings()


@pytest.mark.parametrize("read_only", [False, True])
def test_another_service_follows_the_current_copy(moved, read_only):
    moved.deploy("dump", mounts=[mount(ReadOnly=read_only)])
    assert moved.hosts("dump") == ["n2"]


def test_renamed_service_on_the_older_copy_warns(moved):
    moved.undeploy()
    moved.change("n2", state=NodeState.DOWN)
    moved.deploy("renamed", labels=PREFER)
    assert "in use on n1: earlier data was left on n2" in moved.warnings("renamed")


def test_suggested_command_avoids_an_ambiguous_host_name(moved):
    moved.report("n1", hostname="twin")
    assert "volume use data twin;" in moved.warnings()
    moved.report("n3", hostname="twin")
    assert "volume use data n1;" in moved.warnings()


def test_first_start_away_from_an_existing_volume_warns(swarm):
    swarm.report("n3", volumes=("data",))
    swarm.change("n3", availability="drain")
    swarm.deploy()
    assert "left on n3" in swarm.warnings()
    swarm.deploy("own", Placement={"Constraints": ["node.hostname==n2"]})
    assert not swarm.warnings("own")


def test_new_leader_fills_in_missing_claims_from_task_history():
    swarm = Swarm()
    swarm.deploy(labels=PREFER)
    swarm.cycle("n1")
    deletions = (Delete("volumeclaim", one.id, one.version) for one in swarm.store.volume_claims.all())
    assert swarm.commit((Group("claims", tuple(deletions)),)) == (True,)
    swarm.new_leader()
    swarm.settle()
    assert "in use on n2: earlier data was left on n1" in swarm.warnings()


@pytest.mark.parametrize("kind", ["declared", "external", "ignored"])
def test_shared_volumes_raise_no_warning(swarm, kind):
    for node in ("n1", "n2") if kind == "external" else ():
        swarm.report(node, volumes=("data",), volume_details={"data": classify("local", NFS)})
    labels = {"swarm-agent.volume-affinity": "ignore"} if kind == "ignored" else {}
    swarm.deploy(mounts=[with_options(NFS) if kind == "declared" else mount()], labels=labels)
    swarm.cycle("n1")
    assert swarm.hosts() == ["n2"]
    assert not len(swarm.store.volume_claims)
    assert not any(task.reasons for task in swarm.store.tasks.all())


def test_task_waits_for_a_node_on_which_its_nfs_volume_was_created(swarm):
    external = {"volumes": ("data",), "volume_details": {"data": classify("local", NFS)}}
    swarm.report("n1", **external)
    swarm.deploy()
    swarm.change("n1", availability="drain")
    assert swarm.hosts() == []
    swarm.report("n3", **external)
    assert swarm.hosts() == ["n3"]
    swarm.remove_node("n1")
    swarm.remove_node("n3")
    assert swarm.hosts() == []


def test_options_of_an_existing_volume_are_reported_as_ignored(swarm):
    swarm.deploy()
    swarm.report("n1", volume_details={})
    swarm.deploy(mounts=[with_options(NFS)])
    assert '"data" already exists on n1 with a different driver or options' in swarm.warnings()
    assert "hush" not in swarm.warnings()
    assert len(swarm.store.volume_claims) == 1  # the data is still local
    swarm.report("n1", volume_details={"data": classify("local", NFS)})
    assert not swarm.warnings()
    assert not len(swarm.store.volume_claims)


def test_pruned_volume_warns(swarm):
    swarm.deploy(labels=PREFER)
    swarm.deploy(replicas=0)
    swarm.report("n1", volumes=())
    swarm.deploy(labels=PREFER)
    assert "deleted from n1" in swarm.warnings()


def test_required_copy_on_a_removed_node_needs_a_decision(swarm):
    swarm.deploy(labels=REQUIRE)
    swarm.remove_node("n1")
    assert swarm.hosts() == []
    with pytest.raises(FailedPrecondition, match="n3 has no copy of volume data"):
        swarm.use("n3")
    swarm.use("n3", allow_empty=True)
    assert (swarm.hosts(), swarm.warnings()) == (["n3"], "")


def test_rejoined_host_keeps_its_claim(swarm):
    swarm.deploy(labels=REQUIRE)
    swarm.remove_node("n1")
    swarm.add_node("again")
    swarm.report("again", hostname="n1", volumes=("data",))
    assert (swarm.hosts(), swarm.warnings()) == (["again"], "")


def test_reinstalled_host_is_not_mistaken_for_the_copy(swarm):
    swarm.deploy(labels=PREFER, Placement={"Constraints": ["node.hostname==n1"]})
    swarm.remove_node("n1")
    swarm.add_node("again")
    swarm.report("again", hostname="n1")
    assert swarm.hosts() == ["again"]
    assert "empty or older copy" in swarm.warnings()


def test_use_switches_all_volumes_of_the_slot(swarm):
    swarm.deploy(mounts=[mount(), mount("wal")])
    swarm.change("n1", availability="drain")
    with pytest.raises(FailedPrecondition, match="n1 is drained"):
        swarm.use("n1")
    swarm.change("n1", availability="active")
    swarm.use("n1")
    assert (swarm.hosts(), swarm.warnings()) == (["n1"], "")


def test_use_needs_a_slot_among_replicas(swarm):
    swarm.deploy(replicas=2)
    with pytest.raises(InvalidSpec, match="--slot"):
        swarm.use("n1")
    swarm.use("n3", slot=2, allow_empty=True)
    assert swarm.hosts() == ["n1", "n3"]


def test_claims_of_removed_services_are_bounded(swarm):
    for number in range(MAX_REMOVED_SERVICES + 2):
        swarm.deploy(f"once{number}")
        swarm.undeploy(f"once{number}")
    assert len(swarm.store.volume_claims) == MAX_REMOVED_SERVICES
    swarm.report("n1", volumes=())
    assert not len(swarm.store.volume_claims)


@pytest.mark.parametrize(
    ("lost", "texts"), [("n1", []), ("n2", ["db.1 would start with an older copy on n1"])]
)
def test_whatif_reports_the_loss_of_the_current_copy(moved, lost, texts):
    moved.write(replace(moved.node("n3"), role="manager"))
    outcome = what_if.answer(moved, what_if.present(moved.store), what_if.Supposition(lose=(lost,)), 3)
    assert [volume.text.partition("; ")[2] for volume in outcome.volumes] == texts
    assert outcome.harm == bool(texts)


def test_update_waits_for_a_slow_shutdown(swarm):
    swarm.deploy()
    (old,) = swarm.tasks(swarm.find().id)
    swarm.frozen.add("n1")
    swarm.deploy()
    new = swarm.tasks(swarm.find().id)[-1]
    swarm.fail(new, TaskState.READY)
    swarm.advance(300)
    assert swarm.store.tasks.get(old.id).desired_state == TaskState.SHUTDOWN
    assert swarm.store.tasks.get(new.id).desired_state == TaskState.READY
    swarm.frozen.clear()
    swarm.settle()
    assert swarm.store.tasks.get(new.id).ready


def test_new_replica_does_not_take_the_place_of_a_waiting_one(swarm):
    spec = {"mounts": [mount("data{{.Task.Slot}}")], "labels": REQUIRE, "Placement": {"MaxReplicas": 1}}
    swarm.deploy(**spec)
    for name in ("n1", "n2", "n3"):
        swarm.change(name, state=NodeState.DOWN)
    swarm.deploy(replicas=2, **spec)
    for name in ("n1", "n2"):
        swarm.change(name, state=NodeState.READY)
    assert swarm.hosts() == ["n1", "n2"]


@pytest.mark.parametrize("stop", [Swarm.undeploy, lambda s: s.deploy(replicas=0, labels=PREFER)])
def test_slot_that_survived_scaling_down_is_resumed(swarm, stop):
    swarm.deploy(replicas=2, labels=PREFER)
    swarm.fail(swarm.tasks(swarm.find().id)[0])
    swarm.deploy(labels=PREFER)
    assert swarm.hosts() == ["n2"]
    stop(swarm)
    swarm.deploy(labels=PREFER)
    assert swarm.hosts() == ["n2"]
    swarm.deploy(replicas=2, labels=PREFER)
    swarm.deploy(labels=PREFER)
    stop(swarm)
    swarm.deploy(labels=PREFER)
    assert swarm.hosts() == ["n1"]


def run_job(swarm):
    template = {"ContainerSpec": {"Image": "dump", "Mounts": [mount()]}}
    raw = {"Name": "dump", "Mode": {"ReplicatedJob": {}}, "TaskTemplate": template}
    job = swarm.create(normalise(raw, ServiceSpec))
    swarm.advance(1)
    (task,) = swarm.tasks(job)
    swarm.undeploy("dump")
    return task


def test_job_follows_the_service_after_a_move(swarm):
    assert run_job(swarm).node_id == "n1"
    swarm.deploy(labels=PREFER)
    assert run_job(swarm).node_id == "n1"
    swarm.cycle("n1")
    assert run_job(swarm).node_id == "n2"
    swarm.change("n2", availability="pause")
    assert run_job(swarm).node_id == "", "n1 has only an older copy"


def accept(swarm):
    swarm.write(*accept_copies(swarm.store, select_claims(swarm.store, "data")))
    swarm.advance(60)


@pytest.mark.parametrize("accepted", [False, True])
def test_redeploy_after_the_only_node_was_removed_warns(swarm, accepted):
    swarm.deploy(labels=PREFER)
    swarm.undeploy()
    swarm.remove_node("n1")
    if accepted:
        accept(swarm)
    swarm.deploy(labels=PREFER)
    assert swarm.hosts() == ["n2"]
    assert ("left on n1" in swarm.warnings()) != accepted


def restore(swarm):
    async def propose(groups):
        swarm.commit(groups)

    asyncio.run(mark_restored_claims(swarm.store, propose))
    swarm.advance(60)


@pytest.mark.parametrize("known", [False, True])
@pytest.mark.parametrize(("resolve", "host"), [(accept, "n1"), (lambda s: s.use("n3"), "n3")])
def test_second_copy_after_a_restore_warns(swarm, known, resolve, host):
    swarm.deploy()
    swarm.report("n3", volumes=("data",) if known else ())
    restore(swarm)
    assert bool(swarm.warnings()) == known
    swarm.report("n3", volumes=("data",))
    assert "n3 has a copy that may be newer" in swarm.warnings()
    assert "volume use data n3;" in swarm.warnings()
    resolve(swarm)
    assert (swarm.hosts(), swarm.warnings()) == ([host], "")


@pytest.mark.parametrize("rejoins", [True, False])
def test_restored_task_waits_for_its_host(swarm, rejoins):
    swarm.deploy(labels=PREFER)
    restore(swarm)
    swarm.change("n1", state=NodeState.DOWN)
    assert swarm.hosts() == []
    if rejoins:
        swarm.add_node("again")
        swarm.report("again", hostname="n1", volumes=("data",))
    swarm.remove_node("n1")
    (host,) = swarm.hosts()
    assert (host == "again", not swarm.warnings()) == (rejoins, rejoins)
    assert not any(claim.awaits_host for claim in swarm.store.volume_claims.all())


def test_copies_of_other_replicas_raise_no_warning_after_a_restore(swarm):
    swarm.deploy(replicas=2)
    restore(swarm)
    swarm.deploy(replicas=3)
    assert not swarm.warnings()


def test_suggested_command_names_the_rejoined_host(moved):
    moved.remove_node("n1")
    moved.add_node("again")
    moved.report("again", hostname="n1", volumes=("data",))
    assert "volume use data n1;" in moved.warnings()


def test_use_rejects_a_full_node_for_a_pending_task(swarm):
    swarm.deploy(replicas=2, labels=REQUIRE, Placement={"MaxReplicas": 1})
    swarm.change("n1", state=NodeState.DOWN)
    with pytest.raises(FailedPrecondition, match="cannot run on n2"):
        swarm.use("n2", slot=1)
