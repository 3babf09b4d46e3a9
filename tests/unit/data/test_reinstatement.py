"""A task that still runs when its node returns is kept, if its replacement has only waited for that node."""

import pytest
from msgspec.structs import replace

from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.spec.specs import RestartPolicy
from swarm_agent.data.placement.reinstatement import reinstate
from tests.lib.data_world import IGNORE, RECOMMENDED, STANDBYS, operate


class Slot:
    """A displaced task that runs on n1, and its replacement."""

    def __init__(self, world, labels=RECOMMENDED, state=TaskState.READY):
        self.world, self.service = world, world.declare("db", "a", labels)
        world.claim(self.service, "a", "n1")
        world.run(self.service, "n1", state=TaskState.SHUTDOWN)
        self.old = world.edit(world.run(self.service, "n1"), desired_state=TaskState.SHUTDOWN, displaced=True)
        self.new = world.run(self.service, "n1", state=state)

    def decide(self):
        """Return whether the replacement is held back."""
        tasks, held = dict(self.world.store.tasks.rows), []
        new = tasks.pop(self.new.id)
        self.world.transact(lambda tx: held.append(reinstate(tx, self.service, new, list(tasks.values()))))
        return held[0]

    @property
    def is_reinstated(self):
        return self.world.store.tasks.get(self.old.id).desired_state == TaskState.RUNNING


def test_prepared_replacement_is_removed_in_favour_of_the_running_task(world):
    slot = Slot(world)
    assert slot.decide()
    assert slot.is_reinstated
    assert not world.store.tasks.get(slot.old.id).displaced
    assert world.store.tasks.get(slot.new.id).desired_state == TaskState.REMOVE


def test_nothing_is_decided_before_the_node_has_prepared_the_replacement(world):
    slot = Slot(world, state=TaskState.ASSIGNED)
    assert slot.decide()
    assert not slot.is_reinstated


@pytest.mark.parametrize(
    "fields",
    [{"displaced": False}, {"desired_state": TaskState.REMOVE}, {"node_id": "n2"}, {"revision_id": "other"}],
)
def test_task_that_was_to_stop_for_another_reason_is_replaced(world, fields):
    slot = Slot(world)
    world.edit(slot.old, **fields)
    assert not slot.decide()


@pytest.mark.parametrize(
    ("state", "is_kept"),
    [(TaskState.REJECTED, True), (TaskState.SHUTDOWN, False), (TaskState.ASSIGNED, False)],
)
def test_task_is_replaced_if_a_later_one_has_run_or_may_run(world, state, is_kept):
    slot = Slot(world)
    world.run(slot.service, "n2", state=state)
    assert slot.decide() is slot.is_reinstated is is_kept


def test_task_of_a_service_that_does_not_wait_for_its_data_is_replaced(world):
    assert not Slot(world, IGNORE).decide()


def test_task_that_would_not_be_restarted_is_replaced(world):
    slot = Slot(world)
    template = replace(slot.service.spec.task_template, restart_policy=RestartPolicy(condition="none"))
    slot.service = replace(slot.service, spec=replace(slot.service.spec, task_template=template))
    assert not slot.decide()


@pytest.mark.parametrize("is_held", [False, True])
def test_task_of_a_managed_volume_is_kept_unless_an_operation_holds_it(world, is_held):
    slot = Slot(world, STANDBYS)
    world.record("a", "n1", {}, operations=operate("move", "n2", "stop", holds=is_held))
    assert slot.decide() is not is_held
