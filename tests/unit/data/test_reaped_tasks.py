"""What a task shows about its data is stored before the same pass deletes that task."""

from msgspec.structs import replace

from swarm_agent.core.control.transaction import Key, KeyKind
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.stored.host_name_records import SlotHostName
from swarm_agent.core.objects.stored.records import ContainerStatus


def test_claim_and_host_name_outlive_a_task_whose_slot_is_due_first(world):
    service = world.declare("mq", "a", replicas=0)
    world.report("a", "n1")
    world.step()
    world.controllers.queue.add(Key(KeyKind.SLOT, service.id, 1))
    task = world.run(service, "n1", state=TaskState.SHUTDOWN)
    status = replace(task.status, container=ContainerStatus(container_id="0123456789ab" * 5))
    world.edit(task, desired_state=TaskState.REMOVE, status=status)
    world.step()
    assert world.store.tasks.get(task.id) is None
    assert [record.name for record in world.store.tables[SlotHostName].all()] == ["0123456789ab"]
    assert [claim.current.node_id for claim in world.store.volume_claims.all()] == ["n1"]
