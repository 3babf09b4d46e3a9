"""A replay accepts what the release that wrote the log accepted."""

import pytest

from swarm_agent.core.objects.spec.specs import ContainerSpec, SecretReference, ServiceSpec, TaskTemplate
from swarm_agent.core.objects.stored.records import Service
from tests.lib.direct_log import DirectLog

MARKED_AS_FORMAT_1 = 3


@pytest.mark.parametrize(("level", "is_accepted"), [(1, True), (MARKED_AS_FORMAT_1, True), (4, False)])
def test_service_without_its_secret(level, is_accepted):
    container = ContainerSpec(secrets=(SecretReference(secret_id="missing"),))
    service = Service(id="s", spec=ServiceSpec(task_template=TaskTemplate(container_spec=container)))
    assert DirectLog(level=level).try_write(service) == is_accepted


@pytest.mark.parametrize(("level", "is_accepted"), [(MARKED_AS_FORMAT_1, True), (1, False)])
def test_second_service_of_one_name(level, is_accepted):
    first, second = (Service(id=id_, spec=ServiceSpec(name="web")) for id_ in "ab")
    assert DirectLog(first, level=level).try_write(second) == is_accepted
