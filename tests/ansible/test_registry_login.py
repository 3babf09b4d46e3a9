"""swarm_registry_login against the agent's API."""

import asyncio
import itertools
import json
from types import SimpleNamespace

import pytest
from ansible_collections.swarm.cluster.plugins.module_utils import _registry_login
from ansible_collections.swarm.cluster.plugins.module_utils._shared.option_values import Invalid

from swarm_agent.core.objects.errors import InvalidSpec
from swarm_agent.core.objects.registries import scope_of
from tests.ansible.in_process import Modules
from tests.unit.core.api.backend_double import play
from tests.unit.core.api.test_logins import registry

LOGIN = {"registry": "https://Reg.example:5000/team/", "username": "deploy", "password": "hush-1"}


@pytest.fixture
def with_module(tmp_path, capsys):
    def start(story):
        async def prepare(home):
            modules = Modules(home, capsys)
            home.engine.answers["/auth"] = registry("200 OK", {})

            async def run(**options):
                result = await modules.run("swarm_registry_login", **{**LOGIN, **options})
                assert "hush" not in json.dumps(result)
                return result

            await story(home, run)

        play(tmp_path, prepare)

    return start


def test_each_change_is_predicted_and_made_once(with_module):
    async def story(home, run):
        for options, changes, stored in (
            ({}, ["login"], [("reg.example:5000/team", "deploy", "hush-1")]),
            ({"password": "hush-2"}, ["Password"], [("reg.example:5000/team", "deploy", "hush-2")]),
            ({"username": "ci"}, ["Username"], [("reg.example:5000/team", "ci", "hush-1")]),
            ({"state": "absent"}, ["login"], []),
        ):
            index = home.backend.store.index
            predicted = await run(check=True, **options)
            assert home.backend.store.index == index
            result = await run(**options)
            assert (result, result["changed"], result["changes"]) == (predicted, True, changes)
            assert result["diff"]["before"] != result["diff"]["after"]
            assert [(one.id, one.username, one.password) for one in home.backend.store.logins.all()] == stored
            index = home.backend.store.index
            assert not (await run(**options))["changed"]
            assert home.backend.store.index == index

    with_module(story)


@pytest.mark.parametrize("check", [False, True])
def test_rejected_password_keeps_the_stored_login(with_module, check):
    async def story(home, run):
        await run()
        home.engine.answers["/auth"] = registry("401 Unauthorized", {"message": "unauthorized"})
        result = await run(check=check, password="hush-2")
        assert (result["failed"], "refuses this login" in result["msg"]) == (True, True)
        assert [one.password for one in home.backend.store.logins.all()] == ["hush-1"]

    with_module(story)


def test_unreachable_registry_gives_one_warning(with_module):
    async def story(home, run):
        home.engine.answers["/auth"] = registry("500 Server Error", {"message": "no such host"})
        for password, changed in (("hush-1", True), ("hush-1", False), ("hush-2", True)):
            result = await run(password=password)
            assert (result["changed"], len(result["warnings"])) == (changed, 1)

    with_module(story)


@pytest.mark.parametrize(
    ("options", "path"),
    [
        ({"registry": "team"}, "registry"),
        ({"registry": ""}, "registry"),
        ({"registry": "https://"}, "registry"),
        ({"registry": "https://deploy:hush-3@reg.example"}, "registry"),
        ({"registry": "team", "state": "absent"}, "registry"),
        ({"username": ""}, "username"),
        ({"password": ""}, "password"),
    ],
)
def test_invalid_option_is_rejected_by_name(with_module, options, path):
    async def story(home, run):
        result = await run(**options)
        assert (result["failed"], result["path"], home.engine.calls) == (True, path, [])

    with_module(story)


def test_logic_needs_no_ansible_module(with_module):
    async def story(home, _run):
        params = {**LOGIN, "state": "present", "socket": home.path, "timeout": 60}
        module = SimpleNamespace(params=params, check_mode=False, no_log_values=set())
        login = _registry_login.RegistryLogin(module)
        assert (await asyncio.to_thread(login.run))["changed"]
        (listed,) = await asyncio.to_thread(_registry_login.list_logins, login.client)
        assert (listed["Server"], module.no_log_values) == ("reg.example:5000/team", {"hush-1"})

    with_module(story)


def test_registry_is_normalized_as_by_the_agent():
    def attempt(normalize, text):
        try:
            return normalize(text)
        except (Invalid, InvalidSpec):
            return None

    hosts = (
        "",
        "team",
        "localhost",
        "Reg.Example",
        "r:5000",
        "r:x",
        "Index.Docker.io",
        "-a.b",
        "a..b",
        "a b.c",
    )
    paths = ("", "/", "/v1/", "/v2", "/v3", "/team/app//", "/Team", "/a:1", "//a", "/a__b", "/" + "a" * 256)
    for parts in itertools.product(("", "http://", "https://", "ftp://"), hosts, paths):
        text = "".join(parts)
        assert attempt(_registry_login.normalize_registry, text) == attempt(scope_of, text), text
