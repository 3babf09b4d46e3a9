"""An automatic rollback leaves no published port without its list of clients."""

from msgspec.structs import replace

from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.labels.port_addresses import ALLOW_LABEL
from swarm_agent.core.objects.spec.specs import (
    ContainerSpec,
    EndpointSpec,
    PortConfig,
    ServiceSpec,
    TaskTemplate,
    UpdateConfig,
)
from tests.lib.model_cluster import ModelCluster


def test_failed_update_keeps_the_list_that_it_added():
    paper = ModelCluster()
    paper.add_node("n1")
    good, bad = (TaskTemplate(container_spec=ContainerSpec(image=image)) for image in ("web:1", "web:2"))
    before = ServiceSpec(
        name="web",
        task_template=good,
        update_config=UpdateConfig(failure_action="rollback"),
        endpoint_spec=EndpointSpec(
            ports=(PortConfig(target_port=80, published_port=80, publish_mode="host"),)
        ),
    )
    id_ = paper.create(before)
    paper.settle()
    paper.outcome = lambda _: TaskState.FAILED
    paper.update(id_, replace(before, task_template=bad, labels={ALLOW_LABEL: "192.0.2.7"}))
    paper.advance(60)
    restored = paper.service(id_).spec
    assert (restored.task_template, restored.labels) == (good, {ALLOW_LABEL: "192.0.2.7"})
