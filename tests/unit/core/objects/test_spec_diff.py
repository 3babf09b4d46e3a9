import msgspec
import pytest

from swarm_agent.core.objects.spec.diff import service_diff
from swarm_agent.core.objects.spec.specs import ServiceSpec


def make_spec(fields):
    return msgspec.convert(
        {"Name": "web", "TaskTemplate": {"ContainerSpec": {"Image": "web"}}} | fields, ServiceSpec
    )


@pytest.mark.parametrize(
    "declare",
    [
        lambda count: {"Mode": {"Replicated": {"Replicas": count}}},
        lambda count: {"UpdateConfig": {"Parallelism": count}},
    ],
)
def test_zero_that_is_not_the_default_is_shown(declare):
    (change,) = service_diff(make_spec(declare(2)), make_spec(declare(0)))
    assert (change.before, change.after) == (2, 0)
    assert service_diff(make_spec(declare(0)), make_spec(declare(0))) == ()
