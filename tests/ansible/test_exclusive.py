"""A declared service equals its task, and gets the current secrets and configs, in a simulated swarm."""

import copy
import re

import msgspec
import pytest
import yaml
from ansible_collections.swarm.cluster.plugins.module_utils import (
    _maintenance,
    _service_options,
)

from swarm_agent.core.control.revisions import canonical
from swarm_agent.core.objects.labels import handover
from swarm_agent.declarations import declared_options, exclusive, service_fields
from swarm_agent.declarations.options import ServiceSettings
from swarm_agent.shared import assignments
from swarm_agent.takeover import specs
from tests.ansible import test_outcomes
from tests.ansible.test_playbooks import ROOT

swarm = test_outcomes.swarm

SECOND = 10**9
KEY = [{"secret_name": "key"}]
EVERYTHING = {
    "command": "/server -v",
    "args": ["a"],
    "env": {"DEBUG": "1"},
    "labels": {"team": "a"},
    "container_labels": {"tier": ""},
    "replicas": 2,
    "publish": [{"published_port": 8080, "target_port": 80}],
    "networks": ["back"],
    "secrets": KEY,
    "mounts": [{"type": "tmpfs", "target": "/tmp"}],
    "placement": {"constraints": ["node.role==manager"], "replicas_max_per_node": 5},
    "limits": {"memory": "64M"},
    "reservations": {"memory": "8M"},
    "restart_config": {"delay": "0s"},
    "update_config": {"parallelism": 0},
    "rollback_config": {"order": "start-first"},
    "healthcheck": {"test": ["NONE"]},
    "logging": {"driver": "json-file"},
    "stop_grace_period": "0s",
    "user": "7",
    "hosts": {"db": "192.0.2.1"},
    "dns_search": ["example.org"],
    "init": True,
    "cap_add": ["NET_ADMIN"],
    "sysctls": {"net.core.somaxconn": "9"},
    "ulimits": ["nofile:9:9"],
}

# For the options that EVERYTHING lacks.
SAMPLES = {
    **dict.fromkeys(
        ("replicas", "max_concurrent", "pids", "cpus", "max_failure_ratio", "retries", "max_attempts"), 1
    ),
    **dict.fromkeys(("read_only", "tty"), True),
    **dict.fromkeys(("interval", "timeout", "start_period", "window", "delay", "monitor"), "1s"),
    **dict.fromkeys(
        ("stop_signal", "working_dir", "hostname", "condition", "failure_action", "endpoint_mode"), "a"
    ),
    **dict.fromkeys(("groups", "dns", "dns_options", "cap_drop"), ("192.0.2.1",)),
    "preferences": [{"spread": "node.id"}],
}


def call(swarm, method, path, body=None, query=""):
    return swarm.sim.run(swarm.cluster.api(method, path, body, query))


def read_spec(swarm, name="web"):
    return call(swarm, "GET", f"/services/{name}")["Spec"]


def update(swarm, change):
    service = call(swarm, "GET", "/services/web")
    spec = change(copy.deepcopy(service["Spec"]))
    call(swarm, "POST", "/services/web/update", spec, f"version={service['Version']['Index']}")
    swarm.sleep(20)


def list_tasks(swarm):
    return sorted(task.id for task in swarm.cluster.store.tasks.all())


def declare(swarm, image="web:1", **options):
    result = swarm.declare(image, exclusive=True, **options)
    assert not result.get("failed"), result["msg"]
    return result


def store_key(swarm, data, **options):
    return swarm.run("swarm_secret", name="key", data=data, **options)


def list_users(swarm):
    versions = call(swarm, "GET", "/swarm-agent/secrets/key/versions")
    return {name: one["Number"] for one in versions for name in one["Services"]}


def deploy(swarm, image="web:1", deploy=None, **options):
    web = {"image": image, "secrets": ["key"], "deploy": deploy or {}}
    project = {"services": {"web": web, "api": {"image": "web:1"}}, "secrets": {"key": {"external": True}}}
    return swarm.deploy({}, compose=[project], **options)


def test_omitted_options_return_to_the_defaults_of_a_new_service(swarm):
    store_key(swarm, "first")
    swarm.run("swarm_network", name="back")
    declare(swarm, **EVERYTHING)
    assert not declare(swarm, **EVERYTHING)["changed"]
    assert not swarm.declare("web:1", exclusive=False)["changed"]
    named = re.search("omits (.*), which an earlier", swarm.declare("web:1")["msg"])[1].split(", ")
    assert {name.partition(".")[0] for name in named} == set(EVERYTHING)
    predicted, result = declare(swarm, check=True), declare(swarm)
    assert (predicted["changes"], predicted["reset"]) == (result["changes"], result["reset"])
    assert {"Labels.team", "Mode.Replicated.Replicas", "EndpointSpec.Ports.80/tcp"} < set(result["reset"])
    declare(swarm, name="new")
    assert canonical(read_spec(swarm)) == canonical({**read_spec(swarm, "new"), "Name": "web"})
    assert not call(swarm, "GET", "/services/web")["Endpoint"].get("Ports")
    tasks = list_tasks(swarm)
    assert (declare(swarm)["changed"], list_tasks(swarm)) == (False, tasks)


def test_reset_names_only_what_is_omitted(swarm):
    swarm.declare("web:1", env={"A": "1", "B": "2"}, update_config={"parallelism": 3, "delay": "1s"})
    result = declare(swarm, "web:2", env={"A": "3"}, user="7", update_config={"delay": "2s"})
    assert result["reset"] == ["TaskTemplate.ContainerSpec.Env.B", "UpdateConfig.Parallelism"]
    assert read_spec(swarm)["UpdateConfig"]["Parallelism"] == 1


def test_defaults_that_the_docker_command_states_are_no_change(swarm):
    policy = {"Parallelism": 1, "FailureAction": "pause", "Monitor": 5 * SECOND, "Order": "stop-first"}
    container = {"Image": "web:1@sha256:" + "a" * 64, "Init": False, "StopGracePeriod": 10 * SECOND}
    template = {
        "ContainerSpec": {**container, "DNSConfig": {}, "Isolation": "default"},
        "Resources": {"Limits": {}, "Reservations": {}},
        "RestartPolicy": {"Condition": "any", "Delay": 5 * SECOND, "MaxAttempts": 0},
        "Placement": {"Platforms": [{"Architecture": "amd64", "OS": "linux"}]},
        "ForceUpdate": 2,
        "Runtime": "container",
    }
    spec = {"Name": "web", "TaskTemplate": template, "UpdateConfig": policy, "RollbackConfig": policy}
    endpoint = {"Mode": "vip", "Ports": [{"TargetPort": 80}]}
    call(swarm, "POST", "/services/create", {**spec, "EndpointSpec": endpoint})
    options = {"publish": [{"target_port": 80}], "wait": False}
    assert declare(swarm, **options)["changes"] == []
    assert declare(swarm, "web:2", **options)["reset"] == []
    template = read_spec(swarm)["TaskTemplate"]
    assert (template["ForceUpdate"], (template.get("Placement") or {}).get("Platforms")) == (2, None)


def test_mount_setting_without_an_option_is_reset(swarm):
    mounts = [{"source": "data", "target": "/data"}]
    declare(swarm, mounts=mounts)

    def add_subpath(spec):
        spec["TaskTemplate"]["ContainerSpec"]["Mounts"][0]["VolumeOptions"] = {"Subpath": "a"}
        return spec

    update(swarm, add_subpath)
    assert declare(swarm, mounts=mounts)["reset"] == ["TaskTemplate.ContainerSpec.Mounts./data.Subpath"]
    assert not declare(swarm, mounts=mounts)["changed"]


def test_pin_of_a_maintenance_is_kept(swarm):
    declare(swarm)
    (node,) = swarm.cluster.store.nodes.all()

    def pin(spec):
        template = {**spec["TaskTemplate"], "Placement": {"Constraints": [f"node.id=={node.id}"]}}
        return {**spec, "Labels": {_maintenance.PIN_LABEL: node.id}, "TaskTemplate": template}

    update(swarm, pin)
    assert not declare(swarm)["changed"]
    assert declare(swarm, labels={"a": "b"}, placement={"constraints": ["node.role==manager"]})["reset"] == []
    spec = read_spec(swarm)
    assert declared_options.write(spec, None)["Labels"] == {"a": "b", _maintenance.PIN_LABEL: node.id}
    assert spec["TaskTemplate"]["Placement"]["Constraints"] == ["node.role==manager", f"node.id=={node.id}"]


@pytest.mark.parametrize("restrict", [lambda s: specs.park(s, "1"), lambda s: specs.pin(s, "ab", "abc", 2)])
def test_restrictions_of_a_migration_are_kept(restrict):
    params = {"image": "web:1", "labels": {}}
    stated = service_fields.list_assignments(ServiceSettings(**params))
    spec = restrict(assignments.apply(service_fields.make_base("web", None), stated))
    spec["Labels"][handover.LABEL] = "all"
    wanted, reset = exclusive.complete(stated, spec, {}, keeps_count=False)
    assert (assignments.difference(spec, wanted), reset) == ([], [])


def test_count_is_kept_only_on_request_or_while_autoscaled(swarm):
    declare(swarm, replicas=3)
    assert not declare(swarm, replicas=-1)["changed"]
    labels = {f"swarm-agent.autoscale.{key}": value for key, value in (("max", "4"), ("cpu", "70%"))}
    options = {"labels": labels, "reservations": {"cpus": 0.01}, "wait": False}
    swarm.sim.run(
        swarm.cluster.until("level", lambda: "" if swarm.cluster.store.feature_level >= 10 else "low")
    )
    declare(swarm, replicas=3, **options)
    result = declare(swarm, **options)
    assert (result["changed"], result["reset"]) == (False, [])


def test_omitted_image_or_mode_is_rejected(swarm):
    swarm.declare("web:1", mode="global")
    assert swarm.declare(None, exclusive=True)["path"] == "image"
    assert swarm.declare("web:1", exclusive=True)["path"] == "mode"
    assert declare(swarm, recreate=True)["changed"]


def test_adoption_replaces_no_task(swarm):
    store_key(swarm, "first")
    swarm.declare("web:1", secrets=KEY, labels={"a": "b"})
    tasks = list_tasks(swarm)
    result = declare(swarm, secrets=KEY, labels={"a": "b"})
    assert (result["changes"], result["reset"], list_tasks(swarm)) == ([], [], tasks)


def test_new_secret_and_image_arrive_in_one_update(swarm):
    store_key(swarm, "first")
    declare(swarm, secrets=KEY)
    declare(swarm, name="pinned", secrets=KEY, labels={"swarm-agent.secrets": "pin"})
    stored = store_key(swarm, "second")
    assert stored["outdated_services"] == ["pinned", "web"]
    assert ["service pinned " in text for text in stored["warnings"]] == [True]
    declare(swarm, "web:2", secrets=KEY)
    assert not declare(swarm, name="pinned", secrets=KEY, labels={"swarm-agent.secrets": "pin"})["changed"]
    assert list_users(swarm) == {"web": 2, "pinned": 1}
    assert len(call(swarm, "GET", "/swarm-agent/services/web/revisions")) == 2
    assert not declare(swarm, "web:2", secrets=KEY)["changed"]
    assert declare(swarm, "web:2")["reset"] == ["TaskTemplate.ContainerSpec.Secrets"]


def test_version_returns_after_a_rollback_to_a_revision(swarm):
    for data in ("first", "second"):
        store_key(swarm, data)
        declare(swarm, secrets=KEY)
    call(swarm, "POST", "/swarm-agent/services/web/rollback", query="to=1")
    swarm.sleep(20)
    assert "from the next swarm_service task" in store_key(swarm, "second")["warnings"][0]
    assert (declare(swarm, secrets=KEY)["changed"], list_users(swarm)) == (True, {"web": 2})


def test_tracked_version_returns_after_a_rollback(swarm):
    options = {"secrets": KEY, "labels": {"swarm-agent.secrets": "track"}}
    store_key(swarm, "first")
    swarm.declare("web:1", **options)
    spec = read_spec(swarm)
    store_key(swarm, "second")
    assert not swarm.declare("web:1", **options)["changed"]
    call(swarm, "POST", "/swarm-agent/services/web/rollback", query="to=1")
    swarm.sleep(20)
    assert not swarm.declare(None, replicas=1)["changed"]
    for check in (True, False):
        assert swarm.declare("web:1", check=check, **options)["changes"] == ["Labels.swarm-agent.secret.key"]
    assert (list_users(swarm), swarm.declare("web:1", **options)["changed"]) == ({"web": 2}, False)
    assert read_spec(swarm) == spec
    swarm.run("swarm_service", name="web", state="rolled_back")
    assert list_users(swarm) == {"web": 1}
    assert (swarm.declare("web:1", **options)["changed"], list_users(swarm)) == (True, {"web": 2})
    assert read_spec(swarm) == spec


def test_stack_follows_external_secrets_unless_it_declines(swarm):
    store_key(swarm, "first")
    deploy(swarm, follow_external=False)
    assert not deploy(swarm)["changed"]
    assert "the next swarm_stack task" in store_key(swarm, "second")["warnings"][0]
    assert not deploy(swarm, follow_external=False)["changed"]
    assert deploy(swarm)["changes"] == ["update service shop_web"]
    assert (list_users(swarm), deploy(swarm)["changed"]) == ({"shop_web": 2}, False)


@pytest.mark.parametrize("kind", ["secret", "config"])
def test_task_that_names_a_content_gives_its_service_the_current_one(swarm, kind):
    def store(data):
        return swarm.run(f"swarm_{kind}", name="key", data=data)

    store("first")
    mounted = {f"{kind}s": [{f"{kind}_name": "key"}]}
    swarm.declare("web:1", **mounted)
    swarm.declare("web:1", name="tracks", labels={f"swarm-agent.{kind}s": "track"}, **mounted)
    for data in ("second", "third"):
        result = store(data)
        assert (result["outdated_services"], result["warnings"]) == (["web"], [])
        assert result["diff"]["after"]["updated services"] == ["tracks"]
        assert swarm.declare(None, labels={"release": data})["changed"]
        assert "service web stays on version" in store(data)["warnings"][0]
        assert [swarm.declare(None, **mounted)["changed"] for _ in range(2)] == [True, False]
        assert store(data)["outdated_services"] == []


def test_omitted_option_needs_a_choice_before_any_change(swarm):
    swarm.declare("web:1", env={"DEBUG": "1"}, limits={"memory": "64M", "pids": 9})
    before = read_spec(swarm)
    message = swarm.declare("web:2", limits={"pids": 9})["msg"]
    assert all(
        text in message for text in ("omits env, limits.memory,", "exclusive: true", "exclusive: false")
    )
    assert read_spec(swarm) == before
    assert swarm.declare("web:2", exclusive=False)["changes"] == ["TaskTemplate.ContainerSpec.Image"]
    assert swarm.declare(None, user="7")["changes"] == ["TaskTemplate.ContainerSpec.User"]
    assert "omits env, user," in swarm.declare("web:2", limits={"memory": "64M", "pids": 9})["msg"]
    declare(swarm, "web:2")
    assert not swarm.declare("web:2").get("failed")


def test_what_was_set_by_hand_counts_once_a_task_states_it(swarm):
    swarm.declare("web:1")
    update(
        swarm, lambda spec: assignments.apply(spec, [assignments.FieldAssignment(("Labels", "team"), "a")])
    )
    tasks = list_tasks(swarm)
    assert swarm.declare("web:1").get("msg") is None
    assert [swarm.declare("web:1", labels={"team": "a"})["changed"] for _ in range(2)] == [True, False]
    assert ("omits labels," in swarm.declare("web:1")["msg"], list_tasks(swarm)) == (True, tasks)


def test_job_without_a_record_stays_done_and_keeps_no_option_silently(swarm):
    container = {"Image": "brief:1", "Env": ["A=1"]}
    mode = {"ReplicatedJob": {"TotalCompletions": 2}}
    call(
        swarm,
        "POST",
        "/services/create",
        {"Name": "web", "TaskTemplate": {"ContainerSpec": container}, "Mode": mode},
    )
    swarm.sleep(20)
    assert swarm.declare("brief:1", mode="replicated-job", env={"A": "1"})["changed"] is False
    assert "omits env, mode, which the service has" in swarm.declare("brief:1")["msg"]
    result = swarm.declare("brief:1", env={"A": "2"}, exclusive=False)
    assert result["diff"]["prepared"] == "job web runs again"
    assert declared_options.read(read_spec(swarm)) is None


def test_service_of_a_stack_gets_no_record(swarm):
    swarm.deploy({"web": "web:1"})
    declare(swarm, "web:2", name="shop_web")
    assert declared_options.read(read_spec(swarm, "shop_web")) is None


def test_every_option_has_its_field():
    individual = {name.partition(".")[0] for name in declared_options.OPTIONS.values() if "." in name}
    names = {
        f"{name}.{part}" if part else name
        for name, option in _service_options.SPEC.items()
        for part in (option["options"] if name in individual else [""])
    }
    assert names ^ set(declared_options.OPTIONS.values()) == {"image", "mode", "env_files"}
    for path, name in declared_options.OPTIONS.items():
        parent, _, part = name.rpartition(".")
        if value := SAMPLES.get(part):
            params = {parent: {part: value}} if parent else {name: value}
            params["mode"] = "replicated-job" if "ReplicatedJob" in path else "replicated"
            assert [
                one.path for one in service_fields.list_assignments(msgspec.convert(params, ServiceSettings))
            ] == [path]


def test_config_has_a_diff_by_lines(swarm):
    def store(data, **options):
        return swarm.run("swarm_config", name="key", data=data, _ansible_diff=True, **options)["diff"]

    assert store("a\nb\n") == {"before": "", "after": "a\nb\n"}
    assert store("a\nc\n", labels={"team": "web"}) == [
        {"before": "a\nb\n", "after": "a\nc\n"},
        {"before": {"labels": {}}, "after": {"labels": {"team": "web"}}},
    ]


def test_base64_may_have_line_breaks(swarm):
    store_key(swarm, "first!")
    assert not store_key(swarm, "Zmly\nc3Qh\n", data_is_b64=True)["changed"]
    assert store_key(swarm, "Zmly*", data_is_b64=True)["path"] == "data"


@pytest.mark.parametrize(
    "options",
    [
        {"mode": "global"},
        {"mode": "replicated-job", "replicas": 2, "max_concurrent": 2},
        {"publish": [{"published_port": 81, "target_port": 80, "host_ip": "127.0.0.1"}], "labels": {"a": ""}},
    ],
)
def test_second_run_changes_nothing(swarm, options):
    cluster = swarm.cluster
    swarm.sim.run(cluster.until("level 11", lambda: "" if cluster.store.feature_level >= 11 else "lower"))
    image = "brief:1" if "max_concurrent" in options else "web:1"
    assert "secret key" in declare(swarm, image, secrets=KEY, check=True, **options)["warnings"][0]
    store_key(swarm, "first")
    for stated in (options, {"mode": options.get("mode", "replicated")}, options):
        results = [declare(swarm, image, secrets=KEY, **stated) for _ in range(2)]
        assert (results[1]["changed"], results[1]["reset"]) == (False, [])


def test_first_example_keeps_no_port_that_the_user_deletes_in_silence(swarm):
    plays = yaml.safe_load(re.search(r"(?s)```yaml\n(- name:.*?)```", (ROOT / "README.md").read_text())[1])
    options = plays[-1]["tasks"][0]["swarm.cluster.swarm_service"]
    options |= {"image": "web:1", "resolve_image": "never"}
    swarm.run("swarm_service", **options)
    assert read_spec(swarm)["EndpointSpec"]["Ports"]
    del options["publish"]
    assert "exclusive: true" in swarm.run("swarm_service", **options)["msg"]
    assert swarm.run("swarm_service", **options, exclusive=True)["changed"]
    assert not read_spec(swarm)["EndpointSpec"].get("Ports")
