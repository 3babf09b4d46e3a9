"""Requests, labels and decisions about managed volumes. Faults are in tests/sim/data/test_sim_volumes.py."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from swarm_agent.core.control.plan import forecast
from swarm_agent.core.control.revisions import revision_of
from swarm_agent.core.objects.enums import NodeState, TaskState
from swarm_agent.core.objects.errors import InvalidSpec, UserError
from swarm_agent.core.objects.spec.normalise import normalise
from swarm_agent.core.objects.spec.specs import ServiceSpec
from swarm_agent.core.objects.stored.records import Service
from swarm_agent.core.objects.volume_steps import VolumeReport
from swarm_agent.data.engine import operations
from swarm_agent.data.engine.planning import OperationPlanner
from swarm_agent.data.findings import managed_volumes
from swarm_agent.data.kinds import table
from swarm_agent.data.kinds.move import plan_move
from swarm_agent.data.kinds.prune import plan_prune
from swarm_agent.data.leader.recovery import reset_restored
from swarm_agent.data.operations import admission, selection
from swarm_agent.data.operations.cancellation import plan_cancellation
from swarm_agent.diagnostics.findings import what_if
from swarm_agent.diagnostics.metrics.manager_metrics import collect_volumes
from tests.unit.data.test_volume_claims import PREFER, REQUIRE, Swarm, mount, with_options

STRICT = {"swarm-agent.singleton": "strict"}


def label(text):
    return dict(f"swarm-agent.volume.{pair}".split("=") for pair in text.split())


MOVES, REPLICATED = label("on-drain=move"), label("standbys=1")
AUTOMATIC = label("standbys=1 failover=auto failover.max-loss=5m") | STRICT


class ManagedSwarm(Swarm):
    def __init__(self):
        super().__init__()
        for name in ("n1", "n2", "n3"):
            self.report(name, volume_tools=("btrfs", "rsync"))

    @property
    def volume(self):
        return self.store.volumes.get("data")

    @property
    def planner(self):
        return OperationPlanner(self.store, self.controllers.usage, self.now, self.id())

    def complete(self):
        what_if._complete_volume_operations(self)
        for operation in self.volume.operations if self.volume else ():
            self.write(operations.update(self.volume, replace(operation, done=True)))
        self.settle()

    def start(self, labels=None, **more):
        self.deploy(labels=labels, **more)
        self.complete()

    def begin_move(self, node, name="data", source=""):
        self.write(*plan_move(self.planner, self.planner.load(name, source), self.node(node)))

    def move(self, *arguments, **more):
        self.begin_move(*arguments, **more)
        self.complete()

    def suppose(self, **question):
        self.write(replace(self.node("n3"), role="manager"))
        return what_if.answer(self, what_if.present(self.store), what_if.Supposition(**question), 4)


@pytest.fixture
def swarm():
    return ManagedSwarm()


@pytest.mark.parametrize(
    ("labels", "more", "error"),
    [
        (label("standbys=0"), {}, "from 1 to 4"),
        (label("standby=1"), {}, "did you mean"),
        (label("failover=auto"), {}, "standbys is required"),
        (label("standbys=1 failover=auto"), {}, "must be more than"),
        (label("standbys=1 failover=auto") | STRICT, {}, "max-loss must be"),
        (label("standbys=1 failover.max-loss=5m"), {}, "must be auto"),
        (MOVES | {"swarm-agent.volume-affinity": "ignore"}, {}, "must have the value require"),
        (MOVES, {"Mode": {"Global": {}}}, "must be replicated"),
        (
            MOVES | {"swarm-agent.ephemeral-volumes": "all"},
            {"Mounts": [mount(ReadOnly=True)]},
            "no writable mount",
        ),
        (MOVES, {"Mounts": [with_options({"o": "bind"})]}, "driver options"),
    ],
)
def test_invalid_service_is_rejected(swarm, labels, more, error):
    swarm.start(MOVES)
    more = dict(more)
    template = {"ContainerSpec": {"Image": "db", "Mounts": more.pop("Mounts", [mount()])}}
    spec = normalise({"Name": "new", "Labels": labels, "TaskTemplate": template, **more}, ServiceSpec)
    with pytest.raises(InvalidSpec, match=error):
        admission.check_service(swarm.store, Service(id="new", spec=spec))


@pytest.mark.parametrize(
    ("prepare", "error"),
    [
        (lambda s: s.report("n2", volume_tools=()), "n2 has no rsync"),
        (lambda s: s.report("n1", volume_tools=()), "n1 has no rsync"),
        (lambda s: s.report("n2", volumes=("data",)), "unrelated volume named data"),
        (lambda s: s.change("n2", availability="pause"), "n2 is paused"),
        (lambda s: s.change("n2", state=NodeState.DOWN), "n2 is down"),
        (lambda s: s.deploy(Placement={"Constraints": ["node.id==n1"]}), "cannot run on n2"),
        (lambda s: s.begin_move("n3"), "in progress"),
    ],
)
def test_impossible_move_is_refused(swarm, prepare, error):
    swarm.start()
    prepare(swarm)
    with pytest.raises(UserError, match=error):
        swarm.move("n2")


def test_report_is_fenced_by_node_operation_and_epoch(swarm):
    swarm.start()
    swarm.begin_move("n2")
    volume, operation = swarm.volume, swarm.volume.operation

    def is_accepted(node, *about):
        report = VolumeReport(id=operations.make_step_id(*about), done=True)
        return table.apply_report(swarm.store, volume, node, report) != volume

    assert is_accepted("n1", volume, operation)
    assert not is_accepted("n2", volume, operation)
    assert not is_accepted("n1", replace(volume, epoch=0), operation)
    assert not is_accepted("n1", volume, replace(operation, id="earlier"))


def test_task_is_not_assigned_by_a_commit_that_is_rejected(swarm):
    swarm.start()
    swarm.begin_move("n2")
    while swarm.volume.operation.steps[0] != "activate":
        swarm.write(operations.update(swarm.volume, replace(swarm.volume.operation, done=True)))
        swarm.settle()
    swarm.report("n2", volumes=("data",))
    swarm.write(operations.update(swarm.volume, replace(swarm.volume.operation, done=True)))
    groups = swarm.controllers.run(swarm.now)
    swarm.write(*plan_cancellation(swarm.planner, "data", force=False))
    assert not all(swarm.commit(groups))
    swarm.settle()
    assert swarm.hosts() == ["n1"]
    assert not list(swarm.store.tasks.by("node", "n2"))


def test_reader_moves_with_the_writer(swarm):
    swarm.start(MOVES)
    swarm.deploy("reader", mounts=[mount(ReadOnly=True), mount("cache")])
    swarm.change("n1", availability="drain")
    assert swarm.hosts() == swarm.hosts("reader") == ["n1"]
    swarm.complete()
    assert swarm.hosts() == swarm.hosts("reader") == [swarm.store.volumes.get("cache").owner] == ["n2"]
    assert not swarm.warnings("reader")


def test_one_slot_moves_alone(swarm):
    swarm.start(MOVES, replicas=2, mounts=[mount("data-{{.Task.Slot}}")])
    swarm.report("n1", volumes=("data-1",))
    swarm.report("n2", volumes=("data-2",))
    swarm.move("n3", "data-2")
    assert swarm.hosts() == ["n1", "n3"]


@pytest.mark.parametrize("used", [False, True])
def test_deployment_follows_a_volume_that_moved_while_unused(swarm, used):
    swarm.report("n1", volumes=("data",))
    if used:
        swarm.start()
        swarm.undeploy()
    swarm.move("n3")
    swarm.start()
    assert (swarm.hosts(), swarm.warnings()) == (["n3"], "")


def test_service_keeps_its_affinity_after_a_move(swarm):
    swarm.start(PREFER)
    swarm.move("n2")
    swarm.change("n2", state=NodeState.DOWN)
    assert swarm.hosts() == [swarm.volume.owner] == ["n1"]
    assert "older copy" in swarm.warnings()
    assert [(c.node_id, c.reason) for c in swarm.volume.copies] == [("n2", "diverged")]


@pytest.mark.parametrize("labels", [MOVES, REPLICATED])
@pytest.mark.parametrize("node", ["n1", "n2", "n3"])
def test_operator_can_choose_another_copy_of_a_deleted_volume(swarm, labels, node):
    swarm.start(labels)
    swarm.move("n2")
    swarm.deploy(labels=labels, replicas=0)
    swarm.report("n2", volumes=())
    if operation := swarm.volume.operation:
        swarm.write(operations.update(swarm.volume, replace(operation, error="the subvolume is gone")))
    swarm.start(labels)
    assert swarm.hosts() == []
    with pytest.raises(UserError, match="missing on node n2"):
        plan_prune(swarm.planner, swarm.volume, "", force=True)
    if labels is REPLICATED:
        with pytest.raises(UserError, match="may have the last copy"):
            swarm.use(node, allow_empty=True)
        swarm.write(replace(swarm.volume, standbys=()))
    swarm.use(node, allow_empty=True)
    swarm.complete()
    assert swarm.hosts() == [swarm.volume.owner] == [node]
    assert swarm.volume.replicated == (labels is REPLICATED)


def test_task_keeps_running_on_a_node_without_a_pool(swarm):
    swarm.start()
    swarm.report("n1", volume_tools=("rsync",))
    swarm.start(REPLICATED)
    assert swarm.hosts() == ["n1"]
    assert "n1 has no btrfs pool" in managed_volumes.list_notes(swarm.store, swarm.find(), swarm.now)[0]
    index = swarm.store.index
    swarm.advance(600)
    assert swarm.store.index == index


def test_drained_standby_stays_until_its_replacement_has_a_snapshot(swarm):
    swarm.start(REPLICATED)
    swarm.change("n2", availability="drain")
    assert [s.node_id for s in swarm.volume.standbys] == ["n2", "n3"]
    swarm.complete()
    assert [s.node_id for s in swarm.volume.standbys] == ["n3"]
    assert [f.samples[0].value for f in collect_volumes(swarm.store)][:3] == [1, 1, 1]


@pytest.mark.parametrize(("labels", "after", "downtime"), [(REPLICATED, "", None), (AUTOMATIC, "n2", 184)])
def test_what_if_states_the_loss(swarm, labels, after, downtime):
    swarm.start(labels)
    swarm.advance(42)
    outcome = swarm.suppose(lose=("n1",))
    assert [(v.loss_seconds, v.after) for v in outcome.volumes] == [(42, after)]
    assert (outcome.harm, outcome.interrupted[0].seconds) == (not after, downtime)


def test_what_if_rounds_the_loss_up(swarm):
    swarm.start(AUTOMATIC)
    swarm.advance(12.3)
    assert [one.loss_seconds for one in swarm.suppose(lose=("n1",)).volumes] == [13]


def test_what_if_moves_volumes_off_a_drained_node(swarm):
    swarm.start(MOVES)
    outcome = swarm.suppose(drain="n1")
    assert (outcome.harm, outcome.volumes, outcome.placed[0].after) == (False, (), "n2")


def test_plan_places_a_new_replicated_volume(swarm):
    swarm.report("n1", volume_tools=())
    template = {"ContainerSpec": {"Image": "db", "Mounts": [mount()]}}
    spec = normalise({"Name": "db", "Labels": REPLICATED, "TaskTemplate": template}, ServiceSpec)
    revision = revision_of("db", spec, ())
    rows = [(Service(id="db", spec=spec, revision_id=revision.id), revision)]
    (step,) = forecast(swarm.store, swarm.controllers.memory, swarm.now, swarm.id, rows)["db"]
    assert (step.action, step.after) == ("create", "n2")


def test_new_volumes_are_spread(swarm):
    swarm.start(REPLICATED, replicas=3, mounts=[mount("data-{{.Task.Slot}}")])
    assert sorted(swarm.hosts()) == ["n1", "n2", "n3"]


def test_standby_of_a_restored_swarm_is_not_promoted(swarm):
    swarm.start(AUTOMATIC)
    swarm.write(reset_restored(swarm.volume))
    assert swarm.suppose(lose=("n1",)).stranded


def test_subvolume_is_found_again_after_docker_volume_prune(swarm):
    swarm.start(REPLICATED)
    swarm.undeploy()
    swarm.report("n1", volumes=())
    swarm.deploy(labels=REPLICATED)
    assert swarm.hosts() == []
    swarm.complete()
    assert (swarm.hosts(), swarm.warnings()) == (["n1"], "")


@pytest.mark.parametrize(("step", "seconds"), [("seal", 180), ("sync", 380), ("activate", 180)])
def test_hung_step_does_not_keep_the_task_stopped(swarm, step, seconds):
    swarm.start()
    swarm.begin_move("n2")
    while swarm.volume.operation.steps[0] != step:
        swarm.write(operations.update(swarm.volume, replace(swarm.volume.operation, done=True, size=10**9)))
        swarm.settle()
    swarm.new_leader()
    swarm.advance(seconds - 1)
    assert swarm.hosts() == []
    swarm.advance(2)
    assert swarm.hosts() == ["n1"]
    assert "timed out" in swarm.volume.results["move"].error


@pytest.mark.parametrize(("bare", "error"), [(["n1"], "n1 has no rsync"), (["n2", "n3"], "no other active")])
def test_drain_without_tools_reports_once(swarm, bare, error):
    swarm.start(MOVES)
    for name in bare:
        swarm.report(name, volume_tools=())
    swarm.change("n1", availability="drain")
    index = swarm.store.index
    swarm.advance(600)
    assert (swarm.hosts(), swarm.store.index) == (["n1"], index)
    assert error in swarm.volume.results["move"].error


def share_volume(labels):
    swarm = ManagedSwarm()
    swarm.start(labels)
    swarm.deploy("worker", labels=labels)
    assert swarm.hosts() == swarm.hosts("worker") == ["n1"]
    return swarm


def test_writers_without_labels_move_together():
    swarm = share_volume(REQUIRE)
    swarm.begin_move("n2")
    swarm.fail(swarm.tasks(swarm.find("worker").id)[0])
    swarm.advance(10)
    assert swarm.hosts("worker") == ["n1"]  # it restarts during the first pass
    swarm.complete()
    swarm.advance(60)
    assert swarm.hosts() == swarm.hosts("worker") == ["n2"]
    assert (swarm.warnings(), swarm.warnings("worker")) == ("", "")


def test_offer_of_a_move_names_the_setting_that_installs_its_tools(swarm):
    swarm.start()
    swarm.report("n1", volume_tools=())
    swarm.change("n1", availability="drain")
    (task,) = (one for one in swarm.tasks(swarm.find().id) if not one.node_id)
    assert "swarm_agent_volumes: true" in task.reasons[-1].text
    assert "swarmctl volume move data n2" in task.reasons[-1].text


def test_task_on_a_drained_node_is_offered_a_move_that_starts_it(swarm):
    swarm.start()
    swarm.change("n1", availability="drain")
    (task,) = (one for one in swarm.tasks(swarm.find().id) if not one.node_id)
    assert "again, or run swarmctl volume move data n2; to start empty" in task.reasons[-1].text
    swarm.move("n2")
    assert (swarm.hosts(), swarm.warnings()) == (["n2"], "")


WITH_DIRECTORY = [mount(), {"Type": "bind", "Source": "/srv/app", "Target": "/uploads"}]


@pytest.mark.parametrize(
    ("labels", "remedy"),
    [({}, "volume-affinity=prefer"), (MOVES, "no-standby=/srv/app"), (REPLICATED, "no-standby=/srv/app")],
)
def test_move_leaves_a_host_directory_only_with_the_advised_label(swarm, labels, remedy):
    swarm.start(labels, mounts=WITH_DIRECTORY)
    with pytest.raises(UserError, match=f"db also writes to host path /srv/app on n1.*{remedy}"):
        swarm.begin_move("n2")
    swarm.start(labels | dict([f"swarm-agent.{remedy}".split("=")]), mounts=WITH_DIRECTORY)
    swarm.move("n2")
    assert swarm.hosts() == ["n2"]


def test_drain_leaves_no_host_directory_behind(swarm):
    swarm.start(MOVES, mounts=WITH_DIRECTORY)
    swarm.change("n1", availability="drain")
    swarm.complete()
    assert (swarm.volume.hostname, swarm.hosts()) == ("n1", ["n1"])
    assert "/srv/app" in swarm.volume.results["move"].error


def test_choice_does_not_part_a_volume_from_a_host_directory(swarm):
    swarm.start(mounts=WITH_DIRECTORY)
    selected = selection.select_claims(swarm.store, "/srv/app")
    with pytest.raises(UserError, match="volume data, which would start empty on n2"):
        selection.use_copy(swarm.store, swarm.controllers.usage, selected, swarm.node("n2"), allow_empty=True)


def test_next_move_takes_the_copy_that_the_writers_use():
    swarm = share_volume(PREFER)
    swarm.move("n2")
    swarm.change("n1", availability="drain")
    swarm.change("n2", availability="drain")
    assert swarm.hosts() == swarm.hosts("worker") == ["n3"]
    assert swarm.planner.load("data").owner == "n3"


def test_writers_with_separate_copies_do_not_move():
    swarm = ManagedSwarm()
    swarm.start(replicas=2)
    with pytest.raises(UserError, match="more than one writer"):
        swarm.move("n3")


@pytest.mark.parametrize(
    ("lose", "advice", "node"),
    [
        (lambda s: s.remove_node("n1"), "join n1 again; to start empty, run {} n2 --allow-empty", "n2"),
        (lambda s: s.report("n1", volumes=()), "n1: to start empty, run {} n1 --allow-empty", "n1"),
        (
            lambda s: (s.report("n3", volumes=("data",)), s.remove_node("n1")),
            "to continue from the older copy on n3, run {} n3",
            "n3",
        ),
    ],
    ids=["removed", "deleted", "other-copy"],
)
def test_task_without_its_copy_gets_advice_that_works(swarm, lose, advice, node):
    swarm.start(REQUIRE)
    lose(swarm)
    swarm.deploy(labels=REQUIRE)
    texts = [reason.text for task in swarm.tasks(swarm.find().id) for reason in task.reasons]
    assert any(text.endswith(advice.format("swarmctl volume use data")) for text in texts), texts
    swarm.use(node, allow_empty="--allow-empty" in advice)
    assert swarm.hosts() == [node]


def test_move_fails_if_one_of_its_writers_cannot_start():
    swarm = share_volume(REQUIRE)
    worker = swarm.find("worker").id
    swarm.outcome = lambda task: TaskState.FAILED if task.service_id == worker else TaskState.RUNNING
    swarm.move("n2")
    swarm.advance(120)
    assert (swarm.hosts(), swarm.volume.owner, swarm.volume.operation) == (["n2"], "n2", None)
    assert "failed" in swarm.volume.results["move"].error


@pytest.mark.parametrize("state", [TaskState.COMPLETE, TaskState.FAILED])
def test_move_does_not_wait_for_a_writer_that_has_ended(state):
    swarm = share_volume(REQUIRE)
    swarm.deploy("migrate", labels=REQUIRE, RestartPolicy={"Condition": "none"})
    swarm.fail(swarm.tasks(swarm.find("migrate").id)[0], state)
    swarm.move("n2")
    swarm.advance(10)
    assert (swarm.hosts(), swarm.volume.operation, swarm.volume.results["move"].error) == (["n2"], None, "")
