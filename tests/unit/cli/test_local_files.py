"""Files that swarmctl finds on its own, and that Docker's tools tolerate."""

import argparse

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
