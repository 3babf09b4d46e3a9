"""Tasks that were written for community.docker work, or are refused with the alternative."""

import base64
import json

import pytest
from ansible_collections.swarm.cluster.plugins.module_utils import _community_options, _stack
from ansible_collections.swarm.cluster.plugins.module_utils._client import Client

from tests.ansible import test_outcomes
from tests.ansible.test_recovery import list_running

swarm = test_outcomes.swarm

LOCAL = {"docker_host": "unix://var/run/docker.sock", "tls": False, "api_version": "auto"}
TEXT = 'services:\n  web:\n    image: web:1\n    command: ["a", "b"]\n    environment: {PASSWORD: hunter2}\n'


def list_secrets(swarm):
    return sorted(secret.spec.name for secret in swarm.cluster.store.secrets.all())


@pytest.mark.parametrize(
    ("module", "options"),
    [
        ("swarm_network", {"network_name": "a", "driver": "overlay", "scope": "swarm", "appends": "yes"}),
        ("swarm_network", {"name": "a", "driver_options": {"encrypted": False}, "ipam_config": []}),
        ("swarm_secret", {"name": "a", "data": "text", "force": True}),
        ("swarm_config", {"name": "a", "data": "text", "rolling_versions": "yes", "labels": {"n": 1}}),
        ("swarm_stack", {"name": "a", "compose": TEXT, "resolve_image": "never"}),
        (
            "swarm_stack",
            {"name": "a", "compose": [TEXT, "services: {web: {user: a}}"], "resolve_image": "never"},
        ),
        (
            "swarm_service",
            {
                "name": "a",
                "image": "web:1",
                "resolve_image": "no",
                "replicas": "2",
                "publish": [{"published_port": "80", "target_port": "80"}],
                "placement": {"constraints": "node.role==manager"},
                "restart_config": {"condition": "any"},
                "logging": {},
                "limits": {"cpus": "0.5", "memory": "50M"},
            },
        ),
    ],
)
def test_task_works_and_is_idempotent(swarm, module, options):
    for changed in (True, False):
        result = swarm.run(module, **LOCAL, **options)
        assert (result.get("msg"), result["changed"]) == (None, changed)


@pytest.mark.parametrize(
    ("module", "option", "value", "alternative"),
    [
        ("swarm_service", "docker_host", "tcp://manager.invalid:2376", "context"),
        ("swarm_service", "limit_memory", "1G", "limits.memory"),
        ("swarm_service", "restart_policy", "any", "restart_config.condition"),
        ("swarm_service", "constraints", ["node.role==manager"], "placement.constraints"),
        ("swarm_secret", "tls", True, "context"),
        ("swarm_network", "connected", ["db"], "attachable"),
        ("swarm_network", "scope", "local", "docker_network"),
    ],
)
def test_unsupported_option_is_rejected_with_its_alternative(swarm, module, option, value, alternative):
    result = swarm.run(module, name="a", **{option: value})
    assert (result["path"], alternative in result["msg"]) == (option, True)


def test_connection_options_are_translated():
    given = {"docker_url": "unix:///srv/agent.sock", "cli_context": "live"}
    assert _community_options.translate(given, {}) == ({"socket": "/srv/agent.sock", "context": "live"}, [])


@pytest.mark.parametrize(
    "text",
    [
        TEXT + "  - [",
        TEXT.replace("hunter2}", "hunter2, : ]"),
        TEXT + "    user: '${hunter2'\n",
        "a: hunter2",
    ],
)
def test_error_does_not_print_compose_text(swarm, text):
    result = swarm.deploy({}, compose=[text])
    assert (result["failed"], "hunter2" in json.dumps(result)) == (True, False), result


def test_string_of_paths_is_still_split(swarm, tmp_path):
    paths = [tmp_path / "a.yaml", tmp_path / "b.yaml"]
    for path in paths:
        path.write_text(TEXT)
    assert swarm.deploy({}, compose=",".join(map(str, paths)), check=True)["files"] == list(map(str, paths))


def test_rolling_versions_get_new_names_and_old_ones_go_when_unused(swarm):
    def store(data, **options):
        return swarm.run(
            "swarm_secret", name="key", data=data, rolling_versions=True, versions_to_keep=1, **options
        )

    def use(result):
        return swarm.declare("web:1", secrets=[{key: result[key] for key in ("secret_id", "secret_name")}])

    swarm.run(
        "swarm_secret", name="key_v9", data="first", labels={"ansible_key": "a", "ansible_version": "9"}
    )
    swarm.run("swarm_secret", name="key_vault", data="other")
    first = store("first")
    assert (first["changed"], first["secret_name"], use(first)["changed"]) == (False, "key_v9", True)
    assert store("second", check=True)["secret_name"] == "key_v10"
    second = store("second")
    assert list_secrets(swarm) == ["key_v10", "key_v9", "key_vault"]
    assert use(second)["changed"]
    assert [store("second")["changes"] for _ in range(2)] == [["remove key_v9"], []]
    swarm.run("swarm_service", name="web", state="absent")
    assert (store(None, state="absent")["changed"], list_secrets(swarm)) == (True, ["key_vault"])


def test_rolling_versions_keep_the_secret_of_the_last_good_deployment(swarm):
    def store(data):
        return swarm.run("swarm_secret", name="key", data=data, rolling_versions=True, versions_to_keep=1)

    def deploy(image, data):
        secrets = {"key": {"external": True, "name": store(data)["secret_name"]}}
        compose = [{"services": {"web": {"image": image, "secrets": ["key"]}}, "secrets": secrets}]
        swarm.run("swarm_stack", name="shop", compose=compose, resolve_image="never")
        store(data)
        return list_secrets(swarm)

    deploy("web:1", "first")
    assert deploy("crashes:1", "second") == ["key_v1", "key_v2"]
    assert deploy("web:2", "second") == ["key_v2"]


def test_force_replaces_a_config_with_another_template_driver(swarm):
    options = {"name": "a", "data": "text", "template_driver": "golang"}
    swarm.run("swarm_config", name="a", data="text")
    assert swarm.run("swarm_config", **options)["path"] == "template_driver"
    assert [swarm.run("swarm_config", force=True, **options)["changed"] for _ in range(2)] == [True, False]


def test_absent_retries_waits_for_the_tasks(swarm):
    swarm.deploy({"web": "web:1"})
    result = swarm.run("swarm_stack", name="shop", state="absent", absent_retries=30)
    states = [task["Status"]["State"] for task in swarm.sim.run(swarm.cluster.api("GET", "/tasks"))]
    assert (result.get("msg"), "running" in states) == (None, False)


def test_resolve_image_changed_keeps_only_the_digest_of_an_unchanged_name():
    def build(name, image, digest):
        template = {"ContainerSpec": {"Image": f"{image}@sha256:{digest}"}}
        return {"Name": name, "Labels": {"com.docker.stack.image": image}, "TaskTemplate": template}

    live = [{"Spec": build(name, "web:1", "old")} for name in "ab"]
    spec = {"Services": [build("a", "web:1", "new"), build("b", "web:2", "new")]}
    assert _stack.keep_digests(spec, live)["Services"] == [live[0]["Spec"], spec["Services"][1]]


def test_service_gets_the_hosts_login_on_request(swarm, monkeypatch, tmp_path):
    auths = {"registry.invalid": {"auth": base64.b64encode(b"robot:hunter2").decode()}}
    (tmp_path / "config.json").write_text(json.dumps({"auths": auths}))
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    sent = []

    def exchange(_client, method, url, data, headers):
        sent.extend(filter(None, [headers.get("X-Registry-Auth")]))
        return swarm.exchange(method, url, data, headers)

    monkeypatch.setattr(Client, "exchange", exchange)
    swarm.declare("registry.invalid/web:1", name="without", wait=False)
    assert not sent
    result = swarm.declare("registry.invalid/web:1", with_registry_auth=True, wait=False)
    assert {json.loads(base64.urlsafe_b64decode(one))["password"] for one in sent} == {"hunter2"}
    assert "hunter2" not in json.dumps(result)


def test_service_can_use_the_hosts_network(swarm):
    for changed in (True, False):
        result = swarm.declare("web:1", networks=["host"])
        assert (result.get("msg"), result["changed"], list_running(swarm)) == (None, changed, ["web:1"])
