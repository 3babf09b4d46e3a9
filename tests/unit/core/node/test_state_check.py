"""The state check, and the configuration files, against what released commits wrote."""

import json
from pathlib import Path

import msgspec
import pytest

from devtools.released import FORMAT_1, LATEST, RECORDED
from swarm_agent import daemon
from swarm_agent.core.config import AgentConfig
from swarm_agent.core.node.state_check import StateReport
from swarm_agent.core.objects.errors import InvalidSpec
from swarm_agent.core.raft.errors import LogCorrupt
from tests.lib.released_state import RELEASES, check_state, install, load_fixture
from tests.lib.stored_forms import load_membership, parse_config


def read_files(directory):
    return {path: path.read_bytes() for path in directory.rglob("*") if path.is_file()}


@pytest.mark.parametrize("release", RELEASES)
def test_check_reads_every_record_and_changes_nothing(tmp_path, release):
    fixture = load_fixture(release)
    config = install(tmp_path, fixture["hosts"]["m2"])
    before = read_files(tmp_path)
    report = check_state(config)
    assert report.records == sum(map(len, fixture["records"].values()))
    assert report.required_level == (RECORDED[release.partition("-")[0]] or 1)
    assert read_files(tmp_path) == before


@pytest.mark.parametrize("release", RELEASES)
def test_files_of_a_worker_are_read(tmp_path, release):
    host = load_fixture(release)["hosts"]["w1"]
    assert check_state(install(tmp_path, host)) == StateReport("worker")
    stored = json.loads(host["files"]["membership.json"].replace(b"front_door_port", b"join_port"))
    assert json.loads(msgspec.json.encode(load_membership(tmp_path))).items() >= stored.items()


def test_host_without_a_swarm_passes(tmp_path):
    assert check_state(AgentConfig(state_dir=str(tmp_path))) == StateReport("none")


def test_damaged_log_fails(tmp_path):
    config = install(tmp_path, load_fixture(LATEST)["hosts"]["m1"])
    segment = max(tmp_path.glob("raft/*.wal"))
    segment.write_bytes(segment.read_bytes()[:-50])
    with pytest.raises(LogCorrupt, match="damaged"):
        check_state(config)


@pytest.mark.parametrize("release", RELEASES)
def test_released_configuration_is_read(release):
    config = parse_config(Path("agent.toml"), load_fixture(release)["agent.toml"])
    assert (config.join_port, config.feature_level) == (2400, 3 if release.startswith(FORMAT_1) else 1)


def test_former_key_warns_and_must_agree(caplog):
    with pytest.raises(InvalidSpec, match="remove front_door_port"):
        parse_config(Path("agent.toml"), "front_door_port = 1\njoin_port = 2")
    assert "front_door_port is deprecated, use join_port" in caplog.text


@pytest.mark.parametrize("arguments", [[], ["--check-state"]])
def test_manager_with_a_low_pin_stops_before_any_change(tmp_path, monkeypatch, arguments):
    install(tmp_path / "state", load_fixture(FORMAT_1)["hosts"]["m1"])
    (tmp_path / "agent.toml").write_text(f'state_dir = "{tmp_path}/state"\nfeature_level = 13\n')
    before = read_files(tmp_path)
    monkeypatch.setattr("sys.argv", ["swarm-agent", "--config", str(tmp_path / "agent.toml"), *arguments])
    monkeypatch.setattr(daemon, "notify", lambda _: pytest.fail("the daemon starts"))
    with pytest.raises(SystemExit, match=r"feature_level in agent.toml is 13.*swarm\.cluster\.upgrade"):
        daemon.main()
    assert read_files(tmp_path) == before
