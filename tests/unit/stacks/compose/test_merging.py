"""Examples of merges and env files. test_compose_parity.py compares many more with Compose itself."""

import argparse

import pytest

from swarm_agent.cli.stacks.files import _environment
from tests.unit.stacks.compose.test_stack import ctr, read

TOP = """
secrets: &both {dev: {external: true}, prod: {external: true}}
configs: *both
volumes: {data: {}}
"""


def read_web(first, *later):
    overrides = (f"services: {{web: {{{fields}}}}}" for fields in later)
    return read(f"services: {{web: {{image: app, {first}}}}}{TOP}", *overrides)


@pytest.mark.parametrize(
    ("field", "first", "second"),
    [
        ("secrets", "[{source: dev, target: pw, uid: '7'}]", "[{source: prod, target: pw}]"),
        ("secrets", "[dev]", "[{source: prod, target: /run/secrets/dev}]"),
        ("secrets", "[dev]", "[{source: prod, target: dev}]"),
        ("configs", "[dev]", "[{source: prod, target: /dev}]"),
        ("volumes", "['./a:/a/:ro,rshared']", "['data:/a']"),
        ("ports", "[{target: 80, published: 80, mode: host}]", "['0.0.0.0:80:80']"),
        ("tmpfs", "'/a:size=1m'", "'/a:size=2m'"),
        ("logging", "{driver: a, options: {b: c}}", "{driver: d}"),
        ("command", "[a]", "null"),
        ("dns", "!reset [192.0.2.1]", "[192.0.2.2]"),
    ],
)
def test_later_value_replaces_the_earlier(field, first, second):
    assert read_web(f"{field}: {first}", f"{field}: {second}").spec == read_web(f"{field}: {second}").spec


@pytest.mark.parametrize(
    ("first", "second", "result"),
    [
        ("labels: {driver: a, options: b}", "labels: {driver: c}", "labels: {driver: c, options: b}"),
        ("environment: {A: b}", "environment: {A: !override ''}", "environment: [A=]"),
        ("user: a", "user: null", "user: a"),
        ("profiles: [a]", "profiles: !reset null", ""),
        ("environment: [A=1, B=2]", "environment: {A: !reset null}", "environment: [B=2]"),
        ("extra_hosts: {a: 192.0.2.1}", "extra_hosts: {a: !reset null}", ""),
        # Compose rejects the rest, but released versions accept it.
        ("volumes: ['data:/a']", "volumes: [{target: /a, read_only: true}]", "volumes: ['data:/a:ro']"),
        ("network_mode: host", "network_mode: null, networks: [default]", ""),
        ("ulimits: {nofile: 9}", "ulimits: {nofile: {soft: 1}}", "ulimits: {nofile: {soft: 1, hard: 9}}"),
    ],
)
def test_files_are_merged(first, second, result):
    assert read_web(first, second).spec == read_web(result).spec


def test_included_empty_text_overrides_an_earlier_file():
    included = "services: {web: {user: !override ''}}"
    merged = read("services: {web: {image: app, user: a}}", "include: [a.yml]", a_yml=included, _env=None)
    assert not merged.spec.services[0].task_template.container_spec.user


def test_global_mode_can_empty_replicas():
    merged = read_web("deploy: {replicas: 2}", "deploy: {mode: global, replicas: null}")
    assert merged.spec == read_web("deploy: {mode: global}").spec


def test_anonymous_volume_does_not_detach_a_named_one():
    merged = read_web("volumes: ['data:/a']", "volumes: [/a]")
    assert merged.spec == read_web("volumes: ['data:/a']").spec
    assert any("/a keeps its source from /app/0.yml:1" in note.text for note in merged.notes)


@pytest.mark.parametrize(
    ("later", "is_reported"), [("['data:/a']", True), ("!override ['data:/a']", False), ("['/b:/a']", False)]
)
def test_lost_subpath_of_the_same_volume_causes_a_warning(later, is_reported):
    first = "volumes: [{type: volume, source: data, target: /a, volume: {subpath: db}}]"
    warnings = read_web(first, f"volumes: {later}").warnings
    assert any("/a mounts the whole volume" in one.text for one in warnings) == is_reported


@pytest.mark.parametrize("section", ["services", "jobs"])
def test_included_service_is_overridden_and_extended(section):
    own = f"include: [a.yml]\n{section}: {{a: {{user: x}}, b: {{extends: a, command: [two]}}}}"
    merged = read(own, a_yml=f"{section}: {{a: {{image: app, command: [one]}}}}", _env=None)
    containers = [spec.task_template.container_spec for spec in merged.spec.services]
    assert [(one.user, one.args) for one in containers] == [("x", ("one",)), ("x", ("two",))]


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        (r"A='it\'s'", ["A=it's"]),
        ("A= # such as ${...}", ["A="]),
        (r"A='a\'#b'", ["A=a'#b"]),
        (r'A="\b\0101\d"', ["A=\bA\\d"]),
        ("A='say \\'a\\'\nand b' # c", ["A=say 'a'\nand b"]),
        (r'A="C:\\a\\"', ["A=C:\\a\\"]),
    ],
)
def test_escapes_in_env_file(text, expected):
    assert ctr("env_file: a.env", a_env=text)["Env"] == expected


@pytest.mark.parametrize(
    ("value", "advice"),
    [(" # hunter2", '""'), (r'"hunter2\b"', "single quotes"), (r'"hunter2\07"', "single quotes")],
)
def test_surprising_value_in_env_file_causes_a_warning(value, advice):
    (warning,) = read("services: {a: {image: a, env_file: a.env}}", a_env=f"TOKEN={value}").warnings
    assert warning.text.startswith("TOKEN: ")
    assert advice in warning.text
    assert "hunter2" not in str(warning)


@pytest.mark.parametrize("value", ["#a", '"" # a', "a # b", r'"a\n\\b"', r"'\b'", r"\b", " # ${...}"])
def test_ordinary_value_in_env_file_causes_no_warning(value):
    assert not read("services: {a: {image: a, env_file: a.env}}", a_env=f"TOKEN={value}").warnings


def test_shared_env_file_uses_each_services_variables():
    services = "a: {image: a, env_file: [a.env, b.env]}, b: {image: a, env_file: b.env, environment: [PW=2]}"
    project = read(f"services: {{{services}}}", a_env="PW=1", b_env="URL=db:$PW")
    found = [spec.task_template.container_spec.env for spec in project.spec.services]
    assert found == [("PW=1", "URL=db:1"), ("PW=2", "URL=db:2")]


def test_second_env_file_option_uses_its_own_lines(tmp_path):
    files = [tmp_path / "a", tmp_path / "b"]
    files[0].write_text("SHOP_PW=dev\nSHOP_USER=ann\n")
    files[1].write_text("SHOP_PW=prod\nSHOP_URL=$SHOP_USER:$SHOP_PW\n")
    assert _environment(argparse.Namespace(env_file=files), tmp_path, [])["SHOP_URL"] == "ann:prod"
