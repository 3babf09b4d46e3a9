"""What engines would refuse is refused when a service is created; some that can never run are accepted with a warning, as with Docker."""

from __future__ import annotations

from typing import Any

import pytest

from swarm_agent.core.objects.errors import InvalidSpec
from swarm_agent.core.objects.spec import validate, without_effect
from swarm_agent.core.objects.spec.normalise import normalise
from swarm_agent.core.objects.spec.specs import ClusterSpec, ServiceSpec
from tests.lib.container_cases import ACCEPTED, REFUSED, Fields


def service(fields: Fields, **template: Any) -> ServiceSpec:
    template = {"ContainerSpec": {"Image": "web:1", **fields}, **template}
    return normalise({"Name": "web", "TaskTemplate": template}, ServiceSpec)


def refusal(fields: Fields) -> InvalidSpec:
    with pytest.raises(InvalidSpec) as caught:
        validate.service(service(fields))
    return caught.value


@pytest.mark.parametrize(("fields", "text"), REFUSED)
def test_what_engines_refuse(fields: Fields, text: str) -> None:
    error = refusal(fields)
    assert text in str(error)
    assert error.path.startswith(f"TaskTemplate.ContainerSpec.{next(iter(fields))}")


@pytest.mark.parametrize("fields", ACCEPTED)
def test_what_engines_accept(fields: Fields) -> None:
    validate.service(service(fields))


def test_capabilities_of_newer_engines() -> None:
    validate.service(service({"CapabilityAdd": ["CAP_BPF", "PERFMON", "CHECKPOINT_RESTORE"]}))


def test_a_host_needs_a_name() -> None:
    """Docker leaves such a line out."""
    for line in ("db", "192.0.2.1 "):
        assert "use an IP address, a space and a name" in str(refusal({"Hosts": [line]}))


@pytest.mark.parametrize(
    ("mount", "text"),
    [
        ({"Type": "volume", "Source": "data"}, "invalid mount target, must be an absolute path: "),
        ({"Type": "volume", "Source": "data", "Target": "/a/.."}, "must not be the root directory"),
        ({"Type": "volume", "Source": "a b", "Target": "/a"}, "invalid volume name 'a b'"),
        ({"Type": "volume", "Source": "a", "Target": "/a"}, "invalid volume name 'a'"),
        ({"Type": "bind", "Source": "data", "Target": "/a"}, "invalid bind mount source"),
        ({"Type": "tmpfs", "Source": "data", "Target": "/a"}, "invalid tmpfs source"),
    ],
)
def test_mounts(mount: dict[str, str], text: str) -> None:
    error = refusal({"Mounts": [{"Type": "tmpfs", "Target": "/t"}, mount]})
    assert text in str(error)
    assert error.path == "TaskTemplate.ContainerSpec.Mounts[1]"


def test_two_mounts_of_one_directory() -> None:
    mounts = [{"Type": "tmpfs", "Target": "/a"}, {"Type": "tmpfs", "Target": "/a/"}]
    assert "duplicate mount point: /a/" in str(refusal({"Mounts": mounts}))


def test_only_the_node_knows_what_a_template_becomes() -> None:
    mount = {"Type": "volume", "Source": '{{index .Node.Labels "volume"}}', "Target": "/data"}
    validate.service(service({"Mounts": [mount], "Hostname": "{{.Task.Name}}.{{.Node.Hostname}}"}))


def test_a_hostname_that_becomes_too_long() -> None:
    error = refusal({"Hostname": "{{.Service.ID}}.{{.Task.ID}}.{{.Node.ID}}"})
    assert "it has at least 77 characters" in str(error)


@pytest.mark.parametrize(
    ("template", "text"),
    [
        ({"Placement": {"Preferences": [{"Spread": {"SpreadDescriptor": "node.zone"}}]}}, "tasks are not spread over 'node.zone'"),
        (
            {"Resources": {"Reservations": {"GenericResources": [{"NamedResourceSpec": {"Kind": "gpu", "Value": "a"}}]}}},
            (
"no task will be placed, because a generic resource cannot be requested by name: request an "
            "amount of gpu"
),
        ),
        ({"Resources": {"Limits": {"MemoryBytes": 5 << 20}}}, "no task will start"),
    ],
)  # fmt: skip
def test_what_docker_accepts_in_vain(template: dict[str, Any], text: str) -> None:
    spec = service({}, **template)
    validate.service(spec)
    (warning,) = without_effect.in_service(spec)
    assert text in warning


def test_nothing_to_warn_of() -> None:
    over = [
        {"Spread": {"SpreadDescriptor": key}}
        for key in ("node.labels.zone", "Engine.Labels.a", "node.hostname")
    ]
    limits = {"Limits": {"MemoryBytes": 6 << 20}}
    assert without_effect.in_service(service({}, Placement={"Preferences": over}, Resources=limits)) == []


def test_short_heartbeats() -> None:
    spec = normalise({"Dispatcher": {"HeartbeatPeriod": 500_000_000}}, ClusterSpec)
    validate.cluster(spec)
    assert without_effect.in_cluster(spec) == ["nodes send a heartbeat every second, not every 0.5 s"]
    assert without_effect.in_cluster(ClusterSpec()) == []


def test_number_of_mounts_is_limited():
    mounts = [{"Type": "volume", "Target": f"/d{number}"} for number in range(501)]
    assert refusal({"Mounts": mounts}).path == "TaskTemplate.ContainerSpec.Mounts"
