"""Untidy files of the docker command."""

import json

import pytest

from swarm_agent.shared.client.docker_logins import find_logins


@pytest.fixture
def find(tmp_path, monkeypatch):
    def find(config):
        (tmp_path / "config.json").write_text(json.dumps(config))
        return find_logins(["registry.test/web"], [], RuntimeError)

    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    monkeypatch.delenv("DOCKER_AUTH_CONFIG", raising=False)
    return find


def test_login_may_be_given_as_username_and_password(find):
    login = {"username": "ci", "password": "a:b"}
    assert find({"auths": {"registry.test": login}}) == {
        "registry.test": {**login, "serveraddress": "registry.test"}
    }


@pytest.mark.parametrize(
    ("config", "cause"),
    [
        ([], "not a JSON object"),
        (None, "not a JSON object"),
        ({"auths": {"other.test": None}}, "entry for other.test"),
        ({"auths": {"other.test": {"auth": "a"}}}, "entry for other.test"),
    ],
)
def test_invalid_file_is_rejected_with_its_cause(find, config, cause):
    with pytest.raises(RuntimeError, match=cause):
        find(config)
