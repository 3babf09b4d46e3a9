"""Remedies are worded for the client whose request is served."""

import asyncio
import shlex

import pytest
import yaml

from swarm_agent.core.objects.remedies import (
    FORCE,
    ClientSyntax,
    DropService,
    MountVolume,
    SetLabel,
    SetOption,
    get_syntax,
    use_syntax,
)

ODD = 'it\'s "$HOME": {{.Task.Slot}} # ü'


def word(remedy, syntax):
    with use_syntax(syntax):
        return f"{remedy}"


@pytest.mark.parametrize(
    ("remedy", "for_swarmctl", "for_task"),
    [
        (FORCE, "pass --force", "set force: true"),
        (SetOption("accept_loss", "8s"), "pass --accept-loss 8s", "set accept_loss: 8s"),
        (SetOption("allow_empty", ("./a b",)), "pass --allow-empty './a b'", 'set allow_empty: ["./a b"]'),
        (SetOption("replace_files", flag="--yes"), "pass --yes", "set replace_files: true"),
        (
            DropService("wiki"),
            "first run `docker service rm wiki`",
            'first run swarm_service with `{name: "wiki", state: absent}`',
        ),
    ],
)
def test_remedy_has_the_clients_syntax(remedy, for_swarmctl, for_task):
    assert (word(remedy, "swarmctl"), word(remedy, "task")) == (for_swarmctl, for_task)


@pytest.mark.parametrize("syntax", ["", "a-later-client"])
def test_other_clients_get_dockers_command_even_for_a_stack(syntax):
    command = shlex.split(word(SetLabel("shop_db", "key", ODD, "shop"), syntax).split("`")[1])
    assert command == ["docker", "service", "update", "--label-add", f"key={ODD}", "shop_db"]


def test_yaml_keeps_the_value_from_ansible_and_from_compose():
    entry = word(SetLabel("db", "key", ODD), "list").split("`")[1]
    ((_key, value),) = yaml.compose(entry, yaml.SafeLoader).value
    assert (value.tag, value.value) == ("!unsafe", ODD)
    entry = word(SetLabel("shop_db", "key", ODD, "shop"), "task").split("`")[1]
    assert yaml.safe_load(entry) == {"key": ODD.replace("$", "$$")}


def test_loop_that_a_request_starts_words_its_messages_for_any_reader():
    async def loop():
        return get_syntax(), f"{MountVolume('db', 'rows', '/data')}"

    async def serve():
        with use_syntax("task"):
            started = asyncio.create_task(loop())
        return await started

    assert asyncio.run(serve()) == (ClientSyntax.UNKNOWN, 'mount the volume "rows" at /data')
