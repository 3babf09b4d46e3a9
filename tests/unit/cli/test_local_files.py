"""Files that swarmctl finds on its own, and that Docker's tools tolerate."""

import argparse
from unittest.mock import Mock

import pytest

from swarm_agent.cli import contexts
from swarm_agent.cli.stacks import files


def test_empty_docker_config_is_accepted(tmp_path, monkeypatch):
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    (tmp_path / "config.json").touch()
    assert contexts._read_current_context() == "default"


def test_directory_named_env_is_ignored(tmp_path, monkeypatch):
    monkeypatch.setenv("TAG", "1")
    (tmp_path / ".env").mkdir()
    assert files._environment(argparse.Namespace(env_file=None), tmp_path, [])["TAG"] == "1"


def test_only_file_positions_become_relative(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "compose.yaml").touch()
    remark = f"compose.yaml:4: write {tmp_path}/postgres in place of ./postgres"
    project = {"Name": "shop", "Spec": {}, "Warnings": [f"{tmp_path}/{remark}"]}
    responses = [project, files.Failed(f"{tmp_path}/{remark}\n" * 2)]
    monkeypatch.setattr(files.CommandClient, "call", Mock(side_effect=responses))
    arguments = Mock(stack=None, compose_file=[], env_file=[], with_registry_auth=False, strict=True)
    with pytest.raises(files.Failed, match="--strict"):
        files.load_project("", arguments)
    assert f"warning: {remark}\n" in capsys.readouterr().err
    with pytest.raises(files.Failed) as error:
        files.load_project("", arguments)
    assert str(error.value).splitlines() == [remark, remark]
