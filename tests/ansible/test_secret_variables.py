"""The option ``secret_env`` of swarm_service."""

import functools

from swarm_agent.core.objects.labels.secret_env import LABEL
from tests.ansible import test_check_mode
from tests.ansible.in_process import Modules
from tests.unit.core.api.backend_double import play
from tests.unit.stacks.api.test_secret_env import list_variables

swarm = test_check_mode.swarm  # a fixture

COMMON = {"name": "x", "image": "a", "wait": False, "resolve_image": "never"}


def scenario(story):
    def test(tmp_path, capsys):
        async def with_secret(home):
            modules = Modules(home, capsys)
            await modules.run("swarm_secret", name="key", data="hunter2\n")
            run = functools.partial(modules.run, "swarm_service", secrets=[{"secret_name": "key"}], **COMMON)
            await story(modules, run)

        play(tmp_path, with_secret)

    return test


@scenario
async def test_variables_stay_until_the_option_changes(modules, run):
    for options, expected in (
        ({"secret_env": {"B": "key", "A": "key"}}, ["A=hunter2", "B=hunter2"]),
        ({"labels": {"a": "b"}, "exclusive": False}, ["A=hunter2", "B=hunter2"]),
        ({"secret_env": {"A": "key"}, "exclusive": False}, ["A=hunter2"]),
        ({"secret_env": {}, "labels": {"a": "b"}}, []),
        ({"secret_env": {"C": "key"}, "exclusive": True}, ["C=hunter2"]),
        ({"exclusive": True}, []),
    ):
        index = modules.home.backend.store.index
        assert (await run(check=True, **options))["changed"]
        assert modules.home.backend.store.index == index
        assert [(await run(**options)).get("changed") for _ in range(2)] == [True, False], options
        assert list_variables(modules, "x") == expected


@scenario
async def test_diff_names_the_secret_and_a_rotation_arrives(modules, run):
    await run()
    result = await run(secret_env={"PASSWORD": "key"})
    assert result["diff"]["after"]["Labels"][LABEL] == "PASSWORD=key"
    assert "hunter" not in str(result)
    await modules.run("swarm_secret", name="key", data="hunter3")
    assert (await run(secret_env={"PASSWORD": "key"}))["changed"]
    assert list_variables(modules, "x") == ["PASSWORD=hunter3"]


@scenario
async def test_mistakes_are_refused(modules, run):
    await run(secret_env={"A": "key"})
    for options, error in (
        ({}, "omits secret_env"),
        ({"secret_env": {"A": "key,B=key"}}, "secret_env: must map"),
        ({"secret_env": {"A": "other"}}, "names no secret"),
        ({"secret_env": {"A": "key"}, "env": {"A": "1"}}, "environment"),
        ({"secret_env": {}, "labels": {LABEL: "A=key"}}, "use the option secret_env"),
    ):
        for check in (True, False):
            assert error in (await run(check=check, **options))["msg"]
    assert list_variables(modules, "x") == ["A=hunter2"]


def test_check_mode_accepts_a_secret_that_an_earlier_task_would_create(swarm):
    swarm.run("swarm_secret", name="old", data="a")
    secrets = [{"secret_name": "old"}, {"secret_name": "key"}]
    service = {**COMMON, "image": "web:1", "secrets": secrets, "secret_env": {"A": "key", "B": "old"}}
    web = {"image": "web:1", "secrets": ["key"], "deploy": {"labels": {LABEL: "A=key"}}}
    project = {"services": {"web": web}, "secrets": {"key": {"external": True}}}
    tasks = {
        "key": ("secret", {"name": "key", "data": "a"}),
        "x": ("service", service),
        "shop": ("stack", {"name": "shop", "compose": [project], "resolve_image": "never"}),
    }
    results = test_check_mode.run_play(swarm, tasks, check=True)
    assert [(one["changed"], one["msg"] if one["failed"] else "") for one in results.values()] == [
        (True, "")
    ] * 3
