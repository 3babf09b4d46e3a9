"""A resumed run compares its own masking with Ansible's, so the two must agree."""

import itertools

import pytest
from ansible.module_utils.common.parameters import remove_values
from ansible_collections.swarm.cluster.plugins.module_utils import _task
from ansible_collections.swarm.cluster.plugins.module_utils._masking import expand_secrets, mask_secrets

from swarm_agent.core.agent.tasks.container_words import health_of
from swarm_agent.status.log_tail import shorten_line
from tests.lib.ansible_modules import run_module


@pytest.mark.slow
def test_secrets_are_masked_as_ansible_masks_them():
    result = {"hush": ["hush", "a hush-hush b", ("shop_hush", {"n": 312}), 1.5, 7, True, None, "", "é*"]}
    for secrets in itertools.combinations(("hush", "hush-hush", "12", "True", "é", "absent"), 2):
        assert mask_secrets(result, set(secrets)) == remove_values(result, set(secrets))


def test_stripped_secrets_and_their_lines_are_masked():
    secrets = expand_secrets({"pw\n", "{\r\n  first\r\n  second\r\n}", "\n"})
    assert mask_secrets("{pw, first and second}", secrets) == "{********, ******** and ********}"


def test_secret_is_masked_on_either_side_of_a_cut():
    secret = "".join(f"{number}." for number in range(400))
    for blanks in (1, 2, 3, 4, 480):
        assert mask_secrets(shorten_line(" " * blanks + secret), {secret}).strip() == "********"
        state = {"Health": {"Log": [{"ExitCode": 1, "Output": f"{secret} {'x' * (blanks % 200)}"}]}}
        assert mask_secrets(health_of(state), {secret}).rstrip("x ").endswith("(exit code 1): ********")


def test_part_of_a_secret_stays_where_nothing_was_cut():
    assert mask_secrets("postgres is starting...", {"postgres://app:hush@db"}) == "postgres is starting..."


def test_password_is_masked_in_the_warnings_of_a_task(monkeypatch, capsys):
    def declare(task):
        task.warn("the registry refuses hunter2")
        return {"changed": False}

    monkeypatch.setattr(_task.HostTask, "declare", declare)
    login = {"username": "me", "password": "hunter2"}
    result = run_module(capsys, None, "swarm_service", name="web", registry_auth=login)
    assert result["warnings"] == ["the registry refuses ********"]
