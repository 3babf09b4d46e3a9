"""What the options of swarm_service mean in a spec, when they are stated, repeated and changed."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest

from swarm_agent.declarations import service_fields
from swarm_agent.declarations.options import ServiceSettings
from swarm_agent.shared.assignments import FieldAssignment, apply, diff, difference
from swarm_agent.shared.image_names import strip_digest
from swarm_agent.shared.option_values import Invalid

IDS = {"networks": {"front": "n1", "back": "n2"}, "secrets": {"key": "s1"}, "configs": {"site": "c1"}}

NO_MOUNT: dict[str, Any] = {
    **dict.fromkeys(
        ("source", "propagation", "labels", "no_copy", "driver_config", "tmpfs_size", "tmpfs_mode")
    ),
    "target": "/data",
    "readonly": False,
}

# For every option, a value and another one. A new option without a line here fails the test below.
VALUES: dict[str, tuple[Any, Any]] = {
    "image": ("web:v1", "web:v2"),
    "command": (["/server"], ["/server", "-v"]),
    "args": (["web", "v1"], ["web", "v2"]),
    "env": ({"A": "1", "B": "x y"}, {"A": "2"}),
    "labels": ({"team": "a"}, {"team": "b"}),
    "container_labels": ({"tier": "front"}, {}),
    "replicas": (3, 0),
    "publish": (
        [{"published_port": 80, "target_port": 8080, "protocol": "tcp", "mode": "ingress"}],
        [{"published_port": None, "target_port": 8080, "protocol": "udp", "mode": "host"}],
    ),
    "endpoint_mode": ("dnsrr", "vip"),
    "networks": ([{"name": "front", "aliases": ["w"]}], ["back"]),
    "secrets": (
        [{"secret_name": "key", "secret_id": None, "filename": "k", "uid": "7", "gid": None, "mode": "0400"}],
        [{"secret_name": "key", "secret_id": None, "filename": None, "uid": None, "gid": None, "mode": None}],
    ),
    "configs": (
        [
            {
                "config_name": "site",
                "config_id": "c9",
                "filename": "/etc/site",
                "uid": None,
                "gid": "7",
                "mode": 0,
            }
        ],
        [],
    ),
    "mounts": (
        [
            {
                **NO_MOUNT,
                "type": "bind",
                "source": "/srv",
                "readonly": True,
                "propagation": "rslave",
            },
            {
                **NO_MOUNT,
                "type": "volume",
                "source": "data",
                "target": "/more",
                "labels": {"a": "1"},
                "no_copy": True,
                "driver_config": {"name": None, "options": {"type": "nfs"}},
            },
        ],
        [
            {
                **NO_MOUNT,
                "type": "tmpfs",
                "tmpfs_size": "64M",
                "tmpfs_mode": 0o700,
            }
        ],
    ),
    "placement": (
        {
            "constraints": ["node.role==manager", "node.labels.a != b"],
            "preferences": [{"spread": "node.labels.zone"}],
            "replicas_max_per_node": 2,
        },
        {"constraints": [], "preferences": [{"spread": "node.labels.rack"}], "replicas_max_per_node": 0},
    ),
    "limits": ({"cpus": 0.5, "memory": "64M", "pids": 50}, {"cpus": 1.0, "memory": "128M", "pids": 60}),
    "reservations": ({"cpus": 0.25, "memory": "32M"}, {"cpus": 0.5, "memory": "16M"}),
    "restart_config": (
        {"condition": "on-failure", "delay": "1s", "max_attempts": 3, "window": "1m"},
        {"condition": "any", "delay": "5s", "max_attempts": 0, "window": "0s"},
    ),
    "update_config": (
        {
            "parallelism": 2,
            "delay": "1s",
            "failure_action": "rollback",
            "monitor": "2s",
            "max_failure_ratio": 0.1,
            "order": "start-first",
        },
        {
            "parallelism": 0,
            "delay": "0s",
            "failure_action": "pause",
            "monitor": "5s",
            "max_failure_ratio": 0.0,
            "order": "stop-first",
        },
    ),
    "rollback_config": (
        {"parallelism": 2, "failure_action": "continue"},
        {"parallelism": 1, "failure_action": "pause"},
    ),
    "healthcheck": (
        {"test": ["CMD", "/probe"], "interval": "5s", "timeout": "2s", "start_period": "1s", "retries": 2},
        {"test": ["NONE"], "interval": "6s", "timeout": "3s", "start_period": "2s", "retries": 3},
    ),
    "stop_grace_period": ("30s", "10s"),
    "stop_signal": ("SIGINT", "SIGTERM"),
    "user": ("1000:1000", "root"),
    "working_dir": ("/srv", "/"),
    "hostname": ("{{.Task.Name}}", "web"),
    "hosts": ({"db": "10.0.0.5"}, {}),
    "groups": (["adm"], []),
    "dns": (["9.9.9.9"], []),
    "dns_search": (["example.org"], []),
    "dns_options": (["ndots:2"], []),
    "ulimits": (["nofile:100:200"], ["nofile=300"]),
    "init": (True, False),
    "read_only": (True, False),
    "tty": (True, False),
    "cap_add": (["NET_ADMIN"], ["CAP_SYS_TIME"]),
    "cap_drop": (["ALL"], []),
    "sysctls": ({"net.core.somaxconn": "1024"}, {}),
    "logging": (
        {"driver": "json-file", "options": {"max-size": "1m"}},
        {"driver": "local", "options": None},
    ),
}
LEFT_OUT = {"mode", "max_concurrent", "env_files", "secret_env"}  # have tests of their own


def wanted(**params: Any) -> list[FieldAssignment]:
    return service_fields.list_assignments(msgspec.convert(params, ServiceSettings), IDS)


def test_every_option_has_values_here() -> None:
    assert set(ServiceSettings.__struct_fields__) == set(VALUES) | LEFT_OUT


@pytest.mark.parametrize("option", sorted(VALUES))
def test_stating_an_option_twice_changes_once_and_touches_nothing_else(option: str) -> None:
    one, other = VALUES[option]
    base = service_fields.make_base("web", None)
    first = apply(base, wanted(**{option: one}))
    assert difference(base, wanted(**{option: one})), "a stated value has to be seen as a change"
    assert not difference(first, wanted(**{option: one}))
    changed = difference(first, wanted(**{option: other}))
    assert changed
    second = apply(first, changed)
    assert not difference(second, wanted(**{option: other}))
    assert not difference(apply(second, wanted(**{option: one})), wanted(**{option: one}))
    for neighbour in VALUES.keys() - {option}:
        before = apply(base, wanted(**{neighbour: VALUES[neighbour][0]}))
        after = apply(before, wanted(**{option: one}))
        assert not difference(after, wanted(**{neighbour: VALUES[neighbour][0]})), neighbour


def test_nothing_stated_is_nothing_to_do() -> None:
    assert wanted() == []


def test_a_digest_that_the_swarm_found_out_is_not_a_change() -> None:
    spec = {"TaskTemplate": {"ContainerSpec": {"Image": "registry:5000/web:latest@sha256:abc"}}}
    assert not difference(spec, wanted(image="registry:5000/web"))
    assert not difference(spec, wanted(image="registry:5000/web:latest"))
    assert difference(spec, wanted(image="registry:5000/web:2"))
    assert difference(spec, wanted(image="registry:5000/web:latest@sha256:def"))


@pytest.mark.parametrize(
    ("given", "name"),
    [
        ("web", "web:latest"),
        ("registry:5000/web", "registry:5000/web:latest"),
        ("registry:5000/web:2@sha256:a", "registry:5000/web:2"),
    ],
)
def test_image_names(given: str, name: str) -> None:
    assert strip_digest(given) == name


def test_defaults_of_the_server_say_the_same_as_nothing() -> None:
    params = {
        "update_config": {"parallelism": 1, "monitor": "5s"},
        "restart_config": {"condition": "any"},
    }
    assert not difference({}, wanted(**params))


def test_order_is_sent_exactly_if_it_is_stated() -> None:
    assert difference({}, wanted(update_config={"order": "stop-first"}))
    after = service_fields.build_spec({}, wanted(update_config={"monitor": "1s"}))
    assert "Order" not in after["UpdateConfig"]


def test_a_policy_that_begins_with_one_key_does_not_become_all_at_once() -> None:
    before: dict[str, Any] = {}
    after = service_fields.build_spec(before, wanted(update_config={"monitor": "1s"}))
    assert after["UpdateConfig"]["Parallelism"] == 1
    assert after["UpdateConfig"]["Monitor"] == 10**9
    kept = service_fields.build_spec(
        {"UpdateConfig": {"Parallelism": 0}}, wanted(update_config={"monitor": "1ns"})
    )
    assert kept["UpdateConfig"] == {"Parallelism": 0, "Monitor": 1}


def test_order_of_sets_says_nothing_and_order_of_arguments_does() -> None:
    spec = apply(
        {},
        wanted(
            env={"B": "2", "A": "1"},
            placement={"constraints": ["a==b", "c==d"]},
            groups=["x", "y"],
            args=["x", "y"],
        ),
    )
    again = wanted(env=["A=1", "B=2"], placement={"constraints": ["c == d", "a==b"]}, groups=["y", "x"])
    assert not difference(spec, again)
    assert difference(spec, wanted(args=["y", "x"]))


def test_a_diff_shows_the_changed_places_alone() -> None:
    before = {"Labels": {"a": "1"}, "Mode": {"Replicated": {"Replicas": 2}}}
    changed = difference(before, wanted(replicas=3, labels={"a": "1"}))
    after = apply(before, changed)
    assert diff(before, after, changed) == {
        "before": {"Mode": {"Replicated": {"Replicas": 2}}},
        "after": {"Mode": {"Replicated": {"Replicas": 3}}},
    }
    assert before["Mode"] == {"Replicated": {"Replicas": 2}}, (
        "the specification that was read must stay as it was"
    )


@pytest.mark.parametrize(
    ("path", "params"),
    [
        ("replicas", {"mode": "global", "replicas": 2}),
        ("replicas", {"replicas": -2}),
        (
            "publish[0].published_port",
            {"publish": [{"published_port": 70000, "target_port": 80, "protocol": "tcp", "mode": "ingress"}]},
        ),
        (
            "publish[0].target_port",
            {"publish": [{"published_port": 80, "target_port": 0, "protocol": "tcp", "mode": "ingress"}]},
        ),
        ("placement.constraints[1]", {"placement": {"constraints": ["a==b", "a=b"]}}),
        ("placement.preferences[0]", {"placement": {"preferences": [{"binpack": "x"}]}}),
        ("networks[1].alias", {"networks": ["front", {"name": "back", "alias": ["x"]}]}),
        ("networks[0]", {"networks": [3]}),
        ("env[1]", {"env": ["A=1", "B"]}),
        ("env.A", {"env": {"A": True}}),
        ("env", {"env": "A"}),
        ("command", {"command": "a 'b"}),
        ("ulimits[0]", {"ulimits": ["nofile"]}),
        ("logging.driver", {"logging": {"driver": None, "options": {"tag": "a"}}}),
        ("max_concurrent", {"max_concurrent": 1}),
        ("mounts[0].tmpfs_mode", {"mounts": [{**NO_MOUNT, "type": "tmpfs", "tmpfs_mode": "0800"}]}),
        ("mounts[0].tmpfs_size", {"mounts": [{**NO_MOUNT, "type": "volume", "tmpfs_size": "1M"}]}),
        ("limits.memory", {"limits": {"memory": "1M"}}),
        ("limits.cpus", {"limits": {"cpus": 0.0001}}),
        ("limits.cpus", {"limits": {"cpus": -1}}),
        ("limits.pids", {"limits": {"pids": -1}}),
        ("healthcheck.test", {"healthcheck": {"test": ["/probe"]}}),
        ("update_config.max_failure_ratio", {"update_config": {"max_failure_ratio": 2}}),
        ("stop_grace_period", {"stop_grace_period": "soon"}),
        ("mounts[0].source", {"mounts": [{**NO_MOUNT, "type": "bind", "source": "data"}]}),
        ("mounts[0].source", {"mounts": [{**NO_MOUNT, "type": "tmpfs", "source": "x"}]}),
    ],
)
def test_senseless_values_are_refused_with_their_path(path: str, params: dict[str, Any]) -> None:
    with pytest.raises(Invalid) as caught:
        wanted(**params)
    assert caught.value.path == path


@pytest.mark.parametrize("name", ["web", "web-1", "Web_2", "web.1", "a" * 63])
def test_names(name: str) -> None:
    service_fields.check_name(name)


@pytest.mark.parametrize(
    "name", ["", "a b", "-web", "web-", "a" * 64, "wéb", "web..1", "web.", "a" * 61 + ".v2"]
)
def test_bad_names(name: str) -> None:
    with pytest.raises(Invalid):
        service_fields.check_name(name)


def test_a_global_service_begins_global() -> None:
    assert service_fields.get_mode(service_fields.make_base("web", "global")) == "global"
    assert service_fields.get_mode(service_fields.make_base("web", None)) == "replicated"


@pytest.mark.parametrize("kind", ["limits", "reservations"])
@pytest.mark.parametrize(
    ("zero", "key"),
    [
        ({"memory": "0"}, "MemoryBytes"),
        ({"memory": "0M"}, "MemoryBytes"),
        ({"cpus": 0}, "NanoCPUs"),
        ({"cpus": 0.0}, "NanoCPUs"),
    ],
)
def test_zero_takes_a_limit_or_a_reservation_away_and_leaves_the_other(
    kind: str, zero: dict[str, Any], key: str
) -> None:
    stated = {"cpus": 0.5, "memory": "64M"}
    base = apply(service_fields.make_base("web", None), wanted(**{kind: stated}))
    after = apply(base, wanted(**{kind: zero}))
    left = after["TaskTemplate"]["Resources"][kind.capitalize()]
    assert set(left) == {"MemoryBytes", "NanoCPUs"} - {key}
    assert difference(base, wanted(**{kind: zero})), "it has to be seen as a change"
    assert not difference(after, wanted(**{kind: zero})), "and once only"
    assert not difference(service_fields.make_base("web", None), wanted(**{kind: zero})), (
        "none is there to begin with"
    )


def test_jobs() -> None:
    base = service_fields.make_base("job", "replicated-job")
    spec = apply(base, wanted(mode="replicated-job", replicas=5, max_concurrent=2))
    assert spec["Mode"] == {"ReplicatedJob": {"TotalCompletions": 5, "MaxConcurrent": 2}}
    assert service_fields.get_mode(spec) == "replicated-job"
    assert not difference(spec, wanted(mode="replicated-job", replicas=-1))


def test_files_with_variables() -> None:
    files = [{"path": "a", "text": "# said once\nA=1\n\n  B=x=y \n"}, {"path": "b", "text": "A=2"}]
    (found,) = wanted(env_files=files, env={"C": "3"})
    assert found.value == ["A=2", "B=x=y ", "C=3"]
    with pytest.raises(Invalid, match="line 2 of b"):
        wanted(env_files=[{"path": "b", "text": "A=2\nB"}])


def test_commands_are_words() -> None:
    assert wanted(command="sh -c 'echo a'")[0].value == ["sh", "-c", "echo a"]
    assert wanted(healthcheck={"test": "curl x"})[0].value == ["CMD-SHELL", "curl x"]


def test_a_diff_shows_durations_as_people_write_them() -> None:
    changed = wanted(healthcheck={"interval": "1m30s"}, update_config={"delay": "10s", "parallelism": 2})
    shown = diff({}, apply({}, changed), changed)["after"]
    assert shown["TaskTemplate"]["ContainerSpec"]["Healthcheck"]["Interval"] == "1m30s"
    assert (shown["UpdateConfig"]["Delay"], shown["UpdateConfig"]["Parallelism"]) == ("10s", 2)


@pytest.mark.parametrize(
    ("live", "stated", "mode", "is_changed"),
    [(7, 3, "scale", False), (7, 0, "scale", True), (0, 3, "scale", True), (7, 3, "advise", True)],
)
def test_autoscaled_service_keeps_its_live_count(live, stated, mode, is_changed):
    labels = {"swarm-agent.autoscale.max": "9", "swarm-agent.autoscale.mode": mode}
    before = {"Labels": labels, "Mode": {"Replicated": {"Replicas": live}}}
    changed = difference(before, wanted(replicas=stated))
    assert bool(service_fields.without_live_count(before, changed)) == is_changed
