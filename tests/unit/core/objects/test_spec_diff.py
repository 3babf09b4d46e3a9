import msgspec
import pytest

from swarm_agent.core.objects.spec.diff import changed_paths, service_diff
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


@pytest.mark.parametrize(
    ("path", "zero"),
    [
        ("Mode.Replicated.Replicas", 0),
        ("TaskTemplate.ContainerSpec.Init", False),
        ("TaskTemplate.ContainerSpec.StopGracePeriod", 0),
        ("TaskTemplate.Resources.SwapBytes", 0),
        ("TaskTemplate.Resources.MemorySwappiness", 0),
        ("TaskTemplate.RestartPolicy.Delay", 0),
    ],
)
def test_zero_differs_from_an_omitted_field_with_another_default(path, zero):
    spec = section = {"TaskTemplate": {"ContainerSpec": {"Image": "web"}}}
    *parents, name = path.split(".")
    for key in parents:
        section = section.setdefault(key, {})
    section[name] = zero
    assert changed_paths(make_spec({}), make_spec(spec)) == [path]
