import pytest

from swarm_agent.cli.stacks import files


@pytest.mark.parametrize("override", ["compose.override.yaml", "docker-compose.override.yaml"])
def test_override_with_another_spelling_is_named(tmp_path, monkeypatch, capsys, override):
    monkeypatch.chdir(tmp_path)
    for name in ("docker-compose.yml", override):
        (tmp_path / name).touch()
    assert files._default_files() == ["docker-compose.yml"]
    warning = capsys.readouterr().err
    assert f"{override} is not read" in warning
    assert "rename it to docker-compose.override.yml" in warning
