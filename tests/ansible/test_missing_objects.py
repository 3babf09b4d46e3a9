"""Check mode predicts changes that need what an earlier task would create, in a simulated swarm."""

import pytest
from ansible_collections.swarm.cluster.plugins.module_utils._drafts import KEY

from tests.ansible import test_outcomes

swarm = test_outcomes.swarm

BACKUP = {"swarm-agent.volume.backup.target": "far", "swarm-agent.volume.backup.consistency": "stop"}
AUTH = {**test_outcomes.ROUTE, "swarm-agent.http.auth": "secret:users"}
CERTIFICATE = {**test_outcomes.ROUTE, "swarm-agent.http.certificate": "secret:pem"}
PAGE = {**test_outcomes.ROUTE, "swarm-agent.http.maintenance-page": "config:page"}
PASSWORD = {
    "swarm-agent.volume.backup.repository": "s3:https://storage.invalid/all",
    "swarm-agent.volume.backup.consistency": "stop",
    "swarm-agent.volume.backup.secret": "restic",
}


@pytest.fixture(autouse=True)
def newest_level(swarm):
    cluster = swarm.cluster
    swarm.sim.run(cluster.until("level 10", lambda: "" if cluster.store.feature_level >= 10 else "lower"))


@pytest.mark.parametrize("module", ["service", "stack"])
@pytest.mark.parametrize(
    ("labels", "missing"),
    [
        (AUTH, "secret users"),
        (BACKUP, "backup target far"),
        (PASSWORD, "secret restic"),
        (PAGE, "config page"),
    ],
)
def test_object_that_a_label_names_may_be_missing_only_in_check_mode(swarm, module, labels, missing):
    def apply(labels, **options):
        if module == "service":
            mounts = [{"source": "data", "target": "/data"}]
            return swarm.declare("web:1", labels=labels, mounts=mounts, **options)
        web = {"image": "web:1", "volumes": ["data:/data"], "deploy": {"labels": labels}}
        return swarm.deploy({}, compose=[{"services": {"web": web}, "volumes": {"data": {}}}], **options)

    for _state in ("new", "existing"):
        result = apply(labels, check=True)
        assert (result.get("msg"), result["changed"]) == (None, True)
        assert any(missing.split()[-1] in warning for warning in result["warnings"])
        assert missing.split()[-1] in apply(labels)["msg"]
        assert apply({}).get("msg") is None
    assert apply({**labels, "swarm-agent.unknown": "1"}, check=True)["failed"]


def test_certificate_may_be_missing(swarm):
    assert swarm.declare("web:1", labels=CERTIFICATE, check=True).get("msg") is None


def test_plan_of_a_stack_with_the_external_objects_of_earlier_tasks_equals_its_deployment(swarm):
    swarm.deploy({"api": "web:1"})
    web = {"image": "web:1", "networks": ["front"], "secrets": ["a", "b"], "configs": ["c"]}
    external = {key: {name: {"external": True} for name in web[key]} for key in web if key != "image"}
    compose = [{"services": {"web": web, "api": {"image": "web:2"}}, **external}]
    assert "network front" in swarm.deploy({}, compose=compose, check=True)["warnings"][0]

    def run_play(**options):
        swarm.run("swarm_network", name="front", **options)
        for kind, name in (("secret", "a"), ("secret", "b"), ("config", "c")):
            swarm.run(f"swarm_{kind}", name=name, data="content", **options)
        return swarm.deploy({}, compose=compose, **options)["changes"]

    assert run_play(check=True, **{KEY: {"draft": "run"}}) == run_play() != []


@pytest.mark.parametrize(
    ("module", "build"),
    [
        ("swarm_stack", lambda path: {"compose": [path]}),
        ("swarm_stack", lambda path: {"compose": [{"services": {"web": {"image": "a", "env_file": path}}}]}),
        ("swarm_stack", lambda path: {"compose": [{"services": {}}], "env_files": [path]}),
        (
            "swarm_stack",
            lambda path: {
                "compose": [
                    {"services": {"a": {"image": "a", "configs": ["c"]}}, "configs": {"c": {"file": path}}}
                ]
            },
        ),
        ("swarm_service", lambda path: {"image": "web:1", "env_files": [path]}),
        ("swarm_secret", lambda path: {"data_src": path}),
        ("swarm_config", lambda path: {"data_src": path}),
    ],
)
def test_file_may_be_missing_only_in_check_mode(swarm, tmp_path, module, build):
    options = {"name": "shop", **build(str(tmp_path / "later"))}
    options |= {"resolve_image": "never"} if module in ("swarm_stack", "swarm_service") else {}
    result = swarm.run(module, check=True, **options)
    assert (result.get("msg"), result["changed"], "later" in result["warnings"][0]) == (None, True, True)
    assert "later" in swarm.run(module, **options)["msg"]
