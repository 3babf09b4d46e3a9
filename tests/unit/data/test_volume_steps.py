"""Steps that fail or hang, moved tasks that do not start, and readers that were placed too early."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from swarm_agent.core.objects.enums import NodeState, TaskState
from swarm_agent.data.engine import operations, steps
from swarm_agent.data.findings import managed_volumes
from swarm_agent.data.kinds import table
from swarm_agent.data.kinds.adopt import REATTACH, STAGED
from swarm_agent.data.kinds.move import RETURN
from swarm_agent.data.kinds.prune import plan_prune
from swarm_agent.data.leader.volume_steps import list_steps
from swarm_agent.data.operations.cancellation import plan_cancellation
from tests.unit.data.test_managed_volumes import AUTOMATIC, MOVES, REPLICATED, ManagedSwarm, label
from tests.unit.data.test_volume_claims import mount


class SteppedSwarm(ManagedSwarm):
    def answer(self, name="data", **result):
        volume = self.store.volumes.get(name)
        self.write(operations.update(volume, replace(volume.operation, **result)))
        self.settle()

    def reach(self, step):
        while self.volume.operation.steps[0] != step:
            self.answer(done=True)

    def list_findings(self):
        return {f.code: f.what for f in managed_volumes.find_problems(self.store, self.find(), self.now)}

    def arrive(self, node):
        """Complete a move up to the assignment of its task."""
        self.reach("activate")
        self.frozen.add(node)
        self.report(node, volumes=("data",))
        self.answer(done=True)


@pytest.fixture
def swarm():
    return SteppedSwarm()


def test_every_step_has_a_rule_with_a_timeout():
    used = {*STAGED, *REATTACH, *RETURN}.union(*(kind.steps for kind in table.KINDS.values()))
    assert all(steps.RULES[step].timeout > 0 for step in used)


@pytest.mark.parametrize("step", ["check", "image", "copy", "stop"])
def test_hung_step_before_the_final_pass_times_out(swarm, step):
    swarm.start()
    swarm.frozen.add("n1")
    swarm.begin_move("n2")
    swarm.reach(step)
    swarm.advance(steps.RULES[step].timeout / 1e9 - 1)
    assert swarm.volume.operation
    swarm.advance(30)
    assert swarm.volume.results["move"].error.startswith(f"{step} on ")
    swarm.frozen.clear()
    swarm.advance(60)
    assert swarm.hosts() == ["n1"]


def test_stop_waits_for_a_long_grace_period(swarm):
    swarm.start()
    (task,) = swarm.tasks(swarm.find().id)
    revision = swarm.store.revisions.get(task.revision_id)
    container = replace(revision.template.container_spec, stop_grace_period=3600 * 10**9)
    swarm.write(replace(revision, template=replace(revision.template, container_spec=container)))
    swarm.frozen.add("n1")
    swarm.begin_move("n2")
    swarm.reach("stop")
    swarm.advance(3600)
    assert swarm.volume.operation


def test_hung_replication_is_retried(swarm):
    swarm.start(REPLICATED)
    swarm.advance(60)
    (hung,) = swarm.volume.operations
    swarm.advance(2 * 3600 + 30)
    assert "timed out" in swarm.volume.standbys[0].error
    assert [o.id != hung.id for o in swarm.volume.operations] == [True]


def lose_owner(swarm):
    swarm.set_node(swarm.volume.owner, state=NodeState.DOWN)
    node = swarm.node(swarm.volume.owner)
    swarm.write(replace(node, status=replace(node.status, fenced=True)))
    swarm.advance(125)


@pytest.mark.parametrize("step", ["image", "activate"])
def test_failover_tries_the_other_standby(swarm, step):
    swarm.start(AUTOMATIC | label("standbys=2"))
    lose_owner(swarm)
    first = swarm.volume.operation.target
    swarm.reach(step)
    swarm.answer(error=f"{step} on {first}: full")
    text = swarm.list_findings()["VOLUME_UNAVAILABLE"]
    assert f"{step} on {first}: full" in text
    assert f"continue on {first}" not in text
    swarm.advance(16)
    swarm.complete()
    assert swarm.hosts() == [swarm.volume.owner] != [first]


def test_failed_failovers_back_off_and_record_no_absent_copy(swarm):
    swarm.start(AUTOMATIC)
    lose_owner(swarm)
    delays = []
    for _ in range(5):
        swarm.reach("activate")
        swarm.answer(error="full")
        failed = swarm.now
        while not swarm.volume.operation:
            swarm.advance(5)
        delays.append((swarm.now - failed) // 10**9)
    assert delays == [15, 30, 60, 120, 120]
    assert sorted(copy.name for copy in swarm.volume.copies) == ["", "data"]
    kept = operations.make_kept_name(swarm.volume, swarm.volume.operation)
    swarm.reach("activate")
    swarm.answer(error="full")
    swarm.report("n2", volumes=(kept,))
    assert (kept, "diverged") in [(copy.name, copy.reason) for copy in swarm.volume.copies]


def test_hung_prune_blocks_neither_replication_nor_failover(swarm):
    swarm.start(AUTOMATIC)
    swarm.move("n3")
    swarm.write(*plan_prune(swarm.planner, swarm.volume, "n1", force=False))
    swarm.advance(60)
    assert sorted(operation.kind for operation in swarm.volume.operations) == ["prune", "replicate"]
    lose_owner(swarm)
    swarm.complete()
    assert swarm.hosts() == ["n2"]


@pytest.mark.parametrize("step", ["copy", "sync"])
@pytest.mark.parametrize("how", ["cancel", "label", "timeout"])
def test_copy_into_the_pool_can_be_abandoned(swarm, step, how):
    swarm.start()
    swarm.deploy(labels=REPLICATED)
    swarm.reach(step)
    assert swarm.hosts() == (["n1"] if step == "copy" else [])
    assert [(s.action, s.final) for s in list_steps(swarm.store, "n1") if s.operation] == [
        ("stage", step == "sync")
    ]
    if how == "cancel":
        swarm.write(*plan_cancellation(swarm.planner, "data", force=False))
    elif how == "label":
        swarm.deploy()
    swarm.advance(2 * 3600 if how == "timeout" else 1)
    assert swarm.volume.results["adopt"].error
    assert (swarm.hosts(), swarm.volume.replicated) == (["n1"], False)


def test_overdue_installation_is_a_finding(swarm):
    swarm.start()
    swarm.deploy(labels=REPLICATED)
    swarm.reach("adopt")
    swarm.advance(200)
    assert swarm.hosts() == []
    assert "VOLUME_OPERATION_STUCK" in swarm.list_findings()


def end_task(swarm, state, **status):
    (task,) = swarm.tasks(swarm.find().id)
    swarm.write(replace(task, status=replace(task.status, state=state, err="no such path", **status)))
    swarm.advance(30)


def test_move_is_complete_when_the_task_runs(swarm):
    swarm.start()
    swarm.begin_move("n2")
    swarm.arrive("n2")
    assert swarm.volume.operation.steps == ("start",)
    swarm.frozen.clear()
    swarm.advance(1)
    assert (swarm.hosts(), swarm.volume.results["move"].error) == (["n2"], "")
    assert not any(claim.pending for claim in swarm.store.volume_claims.all())


@pytest.mark.parametrize("labels", [None, MOVES, REPLICATED])
def test_rejected_task_returns_to_the_source(swarm, labels):
    swarm.start(labels)
    if labels:
        swarm.change("n1", availability="drain")
    else:
        swarm.begin_move("n2")
    swarm.arrive("n2")
    end_task(swarm, TaskState.REJECTED)
    swarm.frozen.clear()
    swarm.advance(1)
    swarm.answer(done=True)  # seal
    swarm.advance(1)
    assert swarm.volume.results["move"].error == "start on n2: no such path; it has returned to n1"
    assert (swarm.hosts(), swarm.warnings()) == (["n1"], "")
    assert [(c.node_id, c.reason) for c in swarm.volume.copies] == [("n2", "diverged")]


@pytest.mark.parametrize("labels", [MOVES, REPLICATED])
@pytest.mark.parametrize("running", [False, True])
def test_volume_deleted_as_it_is_activated_is_not_created_empty(swarm, labels, running):
    swarm.start(labels)
    if not running:
        swarm.deploy(labels=labels, replicas=0)
    swarm.begin_move("n2")
    swarm.reach("activate")
    swarm.answer(done=True)  # n2 does not report the volume
    if running and labels is REPLICATED:
        swarm.answer(done=True)  # seal
        swarm.advance(1)
        assert swarm.hosts() == ["n1"]
    else:
        swarm.deploy(labels=labels)
        assert (swarm.hosts(), swarm.volume.replicated) == ([], labels is REPLICATED)


def test_task_that_may_have_written_stays_on_the_target(swarm):
    swarm.start()
    swarm.begin_move("n2")
    swarm.arrive("n2")
    for _ in range(3):
        end_task(swarm, TaskState.FAILED, started_at=swarm.now)
    assert swarm.volume.owner == "n2"
    assert swarm.volume.results["move"].error.endswith("To move it back, run swarmctl volume move data n1")


@pytest.mark.parametrize("labels", [MOVES, REPLICATED])
def test_readers_that_were_deployed_first_join_the_writer(swarm, labels):
    swarm.deploy("web", replicas=3, mounts=[mount(ReadOnly=True)])
    swarm.start(labels)
    assert swarm.hosts("web") == 3 * swarm.hosts() == 3 * [swarm.volume.owner]
    target = "n2" if swarm.volume.owner == "n1" else "n1"
    swarm.move(target)
    assert swarm.hosts("web") == 3 * [target]


@pytest.mark.parametrize("has_data", [False, True])
def test_reader_that_cannot_join_the_writer_is_a_finding(swarm, has_data):
    mounts = [mount(ReadOnly=True), *[mount("cache")] * has_data]
    swarm.deploy("web", mounts=mounts, Placement={"Constraints": ["node.id==n3"]})
    if has_data:
        swarm.deploy("web", mounts=mounts)
    swarm.report("n1", volumes=("data",))
    swarm.start(MOVES, Placement={"Constraints": ["node.id==n1"]})
    assert (swarm.hosts(), swarm.hosts("web")) == (["n1"], ["n3"])
    assert "web.1 on n3" in swarm.list_findings()["VOLUME_READER_MISPLACED"]
