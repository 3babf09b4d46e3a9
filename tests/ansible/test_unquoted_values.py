"""YAML reads 1.10 as 1.1, so the modules warn about such a value where it becomes text."""

import pytest
import yaml
from ansible_collections.swarm.cluster.plugins.module_utils import _typed_values
from ansible_collections.swarm.cluster.plugins.module_utils._workload_entries import EntryRun, parse_lists
from ansible_collections.swarm.cluster.plugins.plugin_utils import asking
from ansible_collections.swarm.cluster.plugins.plugin_utils.workload_variables import convert_to_plain

from tests.ansible.in_process import Modules
from tests.lib.ansible_modules import run_module
from tests.unit.core.api.backend_double import play
from tests.unit.core.api.test_swarmctl_calls import with_nodes

SERVICE = {"name": "web", "image": "registry.test/web", "resolve_image": False}
WEB = {
    "image": "registry.test/web",
    "environment": {"V": 1.10, "WORKERS": 18, "A": yaml.safe_load("yes")},
    "labels": {"traefik.enable": False},
    "deploy": {"resources": {"limits": {"cpus": 0.5}}},
}


@pytest.mark.parametrize(
    ("module", "options", "paths"),
    [
        ("swarm_service", {**SERVICE, "labels": {"v": 1.10, "count": 7, "quoted": "1.10"}}, ["labels.v"]),
        ("swarm_service", {**SERVICE, "env": {"V": 1.10}, "limits": {"cpus": 0.5}}, ["env.V"]),
        ("swarm_service", {**SERVICE, "args": ["--version", 1.10, True]}, ["args[1]", "args[2]"]),
        ("swarm_secret", {"name": "pin", "data": 10}, ["data"]),
        ("swarm_network", {"name": "net", "labels": {"v": 1.10}}, ["labels.v"]),
        ("swarm_config", {"name": "one", "data": 1.10, "labels": {"v": 1.10}}, ["data", "labels.v"]),
        ("swarm_settings", {"labels": {"v": 1.10}}, ["labels.v"]),
        (
            "swarm_stack",
            {"name": "shop", "compose": [{"services": {"web": WEB}}], "resolve_image": "never"},
            [f"compose[0].services.web.environment.{name}" for name in ("A", "V")],
        ),
    ],
)
def test_unquoted_value_is_accepted_with_a_warning(tmp_path, capsys, monkeypatch, module, options, paths):
    warnings = []
    monkeypatch.setattr(_typed_values, "warn", warnings.append)
    result = {}

    async def scenario(home):
        with_nodes(home)
        result.update(await Modules(home, capsys).run(module, check=True, **options))

    play(tmp_path, scenario)
    assert not result.get("failed"), result
    assert sorted({text.partition(": put the value in quotes")[0] for text in warnings}) == paths


@pytest.mark.parametrize(
    ("typed", "expected"),
    [
        ("hostname: no", "hostname: put the value in quotes"),
        ("args: --queues=mail,pdf", "args: write a list"),
        ("secrets: [{secret_name: a, mode: 440}]", "secrets[0].mode: put the value in quotes"),
        ("mounts: [{type: tmpfs, target: /t, tmpfs_mode: 1777}]", "mounts[0].tmpfs_mode: put the value"),
        ("registry_auth: {username: jo, password: 0123}", "registry_auth.password: put the value"),
        ("args: ['--queues=mail,pdf', 80]", ""),
        ("stop_grace_period: 0.5", ""),
        *((f"configs: [{{config_name: a, mode: 0{mode}}}]", "") for mode in (400, 440, 644, 770, 777, 1777)),
    ],
)
def test_entry_whose_value_may_have_changed_causes_a_warning(monkeypatch, typed, expected):
    warnings = []
    monkeypatch.setattr(_typed_values, "warn", warnings.append)
    entries, problems = parse_lists({"services": [SERVICE | yaml.safe_load(typed)]})
    assert (len(entries), problems, len(warnings)) == (1, [], bool(expected))
    assert all(text.startswith(f"services[0] (web).{expected}") for text in warnings)


@pytest.mark.parametrize(
    ("typed", "form"),
    [
        ("publish: ['8080:80']", "published_port: 8080"),
        ("publish: [22:22]", "published_port: 8080"),
        ("secrets: [name]", "secret_name: NAME"),
        ("configs: name", "config_name: NAME"),
        ("mounts: ['d:/d']", "source: data"),
    ],
)
def test_short_form_is_rejected_with_the_right_form(capsys, tmp_path, typed, form):
    options = SERVICE | yaml.safe_load(typed)
    expected = f"{typed.partition(':')[0]}: must be a list of mappings; write it like [{{{form}"
    assert parse_lists({"services": [options]})[1][0].startswith(f"services[0] (web): {expected}")
    assert run_module(capsys, str(tmp_path / "unused"), "swarm_service", **options)["msg"].startswith(
        expected
    )


@pytest.mark.parametrize(
    ("typed", "option"),
    [
        ("healthcheck: false", "healthcheck"),
        ("limits: 512", "limits"),
        ("limits: [a]", "limits"),
        ("limits: {cpus: .inf}", "limits.cpus"),
        ("limits: {cpus: 1e999}", "limits.cpus"),
        ("replicas: .nan", "replicas"),
        ("replicas: true", "replicas"),
        ("args: [{--queue: mail}]", "args[0]"),
        ('env_files: ["a\\0"]', "env_files[0]"),
        ("mounts: [{target: /a, driver_config: 3}]", "mounts[0].driver_config"),
    ],
)
def test_value_of_a_wrong_shape_is_rejected_by_name(capsys, tmp_path, typed, option):
    options = SERVICE | yaml.safe_load(typed)
    assert parse_lists({"services": [options]})[1][0].startswith(f"services[0] (web): {option}: must ")
    assert run_module(capsys, str(tmp_path / "unused"), "swarm_service", **options)["path"] == option


def test_mapping_in_ansibles_own_notation_is_accepted():
    assert parse_lists({"services": [SERVICE | {"publish": ["target_port=80"]}]})[1] == []


def test_binary_config_is_rejected_with_the_remedy(tmp_path):
    (entry,), _ = parse_lists(convert_to_plain({"configs": [{"name": "logo", "data": b"\x89PNG"}]}))
    run = EntryRun(entry, {"socket": str(tmp_path / "unused"), "context": None, "timeout": 1}, True).run()
    assert run.error.startswith("data: is not UTF-8 text: pass it through the filter b64encode")


@pytest.mark.parametrize("data", [{"user": "hunter2"}, {"hunter2": True}, ["hunter2"]])
def test_mapping_as_data_gets_a_warning_that_names_to_json(tmp_path, capsys, monkeypatch, data):
    warnings = []
    monkeypatch.setattr(_typed_values, "warn", warnings.append)
    run_module(capsys, str(tmp_path / "none.sock"), "swarm_secret", name="login", data=data)
    (warning,) = warnings
    assert warning.startswith("data: convert the value with to_json")
    assert "hunter2" not in warning


def test_task_gets_timestamps_and_sets_as_a_module_does():
    given = yaml.safe_load("{env: {FROM: 2027-01-02T03:04:05Z, DAY: 2027-01-02}, groups: !!set {audio}}")
    params = asking.build_request("service", SERVICE | given, check_mode=False, diff=False)["params"]
    assert params["env"] == {"FROM": "2027-01-02T03:04:05+00:00", "DAY": "2027-01-02"}
    assert params["groups"] == ["audio"]


@pytest.mark.parametrize(("option", "path"), [("replica", "replica"), ("xyzzy", "xyzzy"), ("state", None)])
def test_path_of_an_invalid_option_is_only_its_name(capsys, option, path):
    result = run_module(capsys, None, "swarm_service", **SERVICE, **{option: "2"})
    assert (result["failed"], result.get("path")) == (True, path)
