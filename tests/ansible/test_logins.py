"""swarmctl and the module swarm_stack find the logins that docker/cli's ``GetAuthConfig`` finds."""

import base64
import itertools
import json
from pathlib import Path

import pytest
from ansible_collections.swarm.cluster.plugins.module_utils._shared.client import docker_logins as _logins

from swarm_agent.cli.client import Failed
from swarm_agent.core.objects import registries
from swarm_agent.shared.client import docker_logins
from tests.ansible.in_process import Modules
from tests.ansible.test_credentials import IMAGE, STACK, get_password, get_service
from tests.unit.core.api.backend_double import play

HUB = "https://index.docker.io/v1/"
HELPERS = {
    "echo": """printf '{"Username": "helper", "Secret": "%s"}' "$(cat)" """,
    "token": """echo '{"Username": "<token>", "Secret": "t1"}'""",
    "empty": "echo credentials not found in native keychain; exit 1",
    "broken": "echo hunter2",
}


def build_auths(key, text, **more):
    return {"auths": {key: {"auth": base64.b64encode(text.encode()).decode(), **more}}}


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    for name, script in HELPERS.items():
        (tmp_path / f"docker-credential-{name}").write_text(f"#!/bin/sh\n{script}\n")
        (tmp_path / f"docker-credential-{name}").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    monkeypatch.delenv("DOCKER_AUTH_CONFIG", raising=False)


@pytest.fixture(params=[docker_logins, _logins], ids=["swarmctl", "module"])
def find(request, tmp_path):
    """Returns the logins, without their addresses, and the warnings."""

    def run(config, image="a.example/web"):
        (tmp_path / "config.json").write_text(json.dumps(config) if config else "")
        warnings = []
        logins = request.param.find_logins([image], warnings, Failed)
        assert all(login.pop("serveraddress") == address for address, login in logins.items())
        return logins, warnings

    return run


@pytest.mark.parametrize(
    ("image", "address"),
    [
        ("a.example/web", "a.example"),
        ("localhost:5000/team/web:1", "localhost:5000"),
        ("Builder/app", "Builder"),
        ("team/web", HUB),
        ("redis:7.2", HUB),
        ("docker.io/library/redis", HUB),
    ],
)
def test_store_is_queried_for_an_unlisted_registry(find, image, address):
    assert find({"credsStore": "echo"}, image) == ({address: {"username": "helper", "password": address}}, [])


@pytest.mark.parametrize(
    ("config", "login"),
    [
        ({}, None),
        ({"credsStore": "empty"}, None),
        ({"credHelpers": {"b.example": "absent"}, **build_auths("a.example:5000", "no:no")}, None),
        ({"credsStore": "echo", "credHelpers": {"a.example": "token"}}, {"identitytoken": "t1"}),
        (
            {"credsStore": "empty", **build_auths("https://a.example", "me:pw")},
            {"username": "me", "password": "pw"},
        ),
        (
            build_auths("a.example", "me:", identitytoken="t2"),
            {"username": "me", "password": "", "identitytoken": "t2"},
        ),
    ],
)
def test_sources_are_used_in_order(find, config, login):
    assert find(config) == ({"a.example": login} if login else {}, [])


def test_variable_takes_precedence_for_its_registries(find, monkeypatch):
    monkeypatch.setenv("DOCKER_AUTH_CONFIG", json.dumps(build_auths("a.example", "ci:pw")))
    assert find({"credsStore": "echo"})[0] == {"a.example": {"username": "ci", "password": "pw"}}
    assert find({"credsStore": "token"}, "b.example/web")[0] == {"b.example": {"identitytoken": "t1"}}


@pytest.mark.parametrize("value", ["hunter2", '["hunter2"]', '{"auths": {"a.example": {"auth": "hunter2"}}}'])
def test_invalid_variable_is_ignored_with_a_warning(find, monkeypatch, value):
    monkeypatch.setenv("DOCKER_AUTH_CONFIG", value)
    logins, (warning,) = find({"credsStore": "token"})
    assert logins
    assert "DOCKER_AUTH_CONFIG" in warning
    assert "hunter2" not in warning


@pytest.mark.parametrize("helper", ["absent", "broken"])
def test_failing_store_is_an_error_only_for_a_listed_registry(find, helper):
    logins, (warning,) = find({"credsStore": helper})
    assert not logins
    assert f"docker-credential-{helper}" in warning
    assert "hunter2" not in warning
    with pytest.raises(Failed, match=f"docker-credential-{helper}"):
        find({"credsStore": helper, "auths": {"a.example": {}}})


def test_stack_is_deployed_with_the_stores_login(tmp_path, capsys):
    (tmp_path / "config.json").write_text('{"credsStore": "echo"}')
    options = {**STACK, "compose": [{"services": {"web": {"image": IMAGE}}}], "with_registry_auth": True}

    async def scenario(home):
        await Modules(home, capsys).run("swarm_stack", **options)
        assert get_password(home) == "registry.example.org"

    play(tmp_path, scenario)


@pytest.mark.parametrize(("auths", "password"), [((HUB, "Builder"), "Builder"), ((HUB,), "")])
def test_capitalised_host_gets_only_its_own_login(tmp_path, capsys, auths, password):
    entries = {key: build_auths(key, f"me:{key}")["auths"][key] for key in auths}
    (tmp_path / "config.json").write_text(json.dumps({"auths": entries}))
    compose = [{"services": {"web": {"image": "Builder/app"}}}]
    options = {**STACK, "compose": compose, "with_registry_auth": True}

    async def scenario(home):
        await Modules(home, capsys).run("swarm_stack", **options)
        assert (get_service(home).registry_auth and get_password(home)) == password

    play(tmp_path, scenario)


def test_error_of_the_module_names_its_option(tmp_path, capsys):
    (tmp_path / "config.json").write_text("{")
    options = {**STACK, "compose": [{"services": {"web": {"image": IMAGE}}}], "with_registry_auth": True}

    async def scenario(home):
        result = await Modules(home, capsys).run("swarm_stack", **options)
        assert "with_registry_auth: cannot read" in result["msg"]

    play(tmp_path, scenario)


def test_swarmctl_and_the_module_share_one_file():
    assert Path(docker_logins.__file__).samefile(_logins.__file__)


def test_registries_and_keys_match_those_of_the_agent():
    """The agent picks an image's login from those that the client has sent."""
    hosts = ("team", "localhost", "a.example", "a:5000", "library", *registries._HUB_NAMES)
    hosts = (*hosts, *map(str.title, hosts))
    keys = (HUB, *hosts, *(f"https://{host}/v2/" for host in hosts))
    for prefix, name in itertools.product(("", *(f"{host}/" for host in hosts)), ("web", "a.b:1", "x/web")):
        image = prefix + name
        registry = registries.registry_of(registries.repository(image))
        address = _logins._parse_registry(image)
        assert address == (HUB if registry == registries.HUB else registry), image
        for listed in (keys, keys[::-1], *([key] for key in keys)):
            assert _logins._find_key(address, listed) == registries.find_config_key(image, listed), image
