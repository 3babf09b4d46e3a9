"""The state check, and the configuration files, against what released commits wrote."""

from pathlib import Path

import pytest

from devtools.released import (
    FORMAT_1,
    FORMAT_2,
    LAST_0_1,
    LAST_0_3,
    LAST_0_3_0,
    LAST_0_4,
    LAST_0_5,
    LAST_0_6,
    LAST_0_7,
    LAST_0_7_0,
    LAST_0_7_1,
    LAST_0_8,
    LAST_0_9,
    LAST_0_10,
    LAST_0_11,
    LAST_0_12,
    LATEST,
    WITH_EVERY_KIND,
)
from swarm_agent import daemon
from swarm_agent.core.config import AgentConfig
from swarm_agent.core.manager.backup import unseal
from swarm_agent.core.node import state_check
from swarm_agent.core.node.state_check import StateReport
from swarm_agent.core.objects.enums import NodeState
from swarm_agent.core.objects.errors import InvalidSpec
from swarm_agent.core.raft.errors import LogCorrupt
from swarm_agent.core.store import Store
from swarm_agent.daemon import build_extensions
from swarm_agent.wiring.environment import FeatureEnvironment
from swarm_agent.wiring.stored_forms import STORED_FORMS
from tests.fixtures.releases.every_kind import list_fields
from tests.lib.released_state import RELEASES, load_fixture, write_files
from tests.lib.stored_forms import parse_config


def check_state(config, read_unlock_key):
    return state_check.check_state(config, build_extensions(FeatureEnvironment()), read_unlock_key)


def install(directory, host):
    write_files(directory, host["files"])
    write_files(directory / "raft", host["raft"])
    return AgentConfig(state_dir=str(directory))


def read_files(directory):
    return {path: path.read_bytes() for path in directory.rglob("*") if path.is_file()}


@pytest.mark.parametrize("name", ["m1", "m2"])
@pytest.mark.parametrize("release", RELEASES)
def test_check_reads_every_record_and_changes_nothing(tmp_path, release, name):
    fixture = load_fixture(release)
    config = install(tmp_path, fixture["hosts"][name])
    assert any(tmp_path.glob("raft/*.snap")) == (name == "m2")
    before = read_files(tmp_path)
    report = check_state(config, str)
    assert report.records == sum(map(len, fixture["rows"].values()))
    levels = {
        FORMAT_2: 1,
        LAST_0_1: 1,
        LAST_0_3_0: 5,
        LAST_0_3: 5,
        LAST_0_4: 6,
        LAST_0_5: 7,
        LAST_0_6: 8,
        LAST_0_7_0: 9,
        LAST_0_7_1: 9,
        LAST_0_7: 9,
        LAST_0_8: 10,
        LAST_0_9: 11,
        LAST_0_10: 12,
        LAST_0_11: 13,
        LAST_0_12: 14,
    }
    assert report.required_level == levels.get(release, 4 if release == "41dcaea" else 1)
    assert read_files(tmp_path) == before


def test_latest_fixture_has_every_kind_of_record():
    """A kind that is newer than the latest release must be named here until the next one is recorded."""
    unreleased = set()
    records = load_fixture(LATEST)["records"]
    assert {kind.__name__ for kind in Store().tables if not records.get(kind.__name__)} == unreleased
    volumes = records["ManagedVolume"]
    assert volumes["replicated"]["standbys"][0]["snapshot"]
    assert volumes["replicated"]["last_backup"]
    assert [one["kind"] for one in volumes["moved"]["operations"]] == ["move"]
    assert NodeState.DOWN in {node["status"]["state"] for node in records["Node"].values()}
    assert "rolled back" in {one["state"] for one in records["Stack"]["blog"]["deployments"]}


def list_changes(old, new, path):
    """Yield each value that is missing or different. Only new keys are allowed."""
    if isinstance(old, dict) and isinstance(new, dict):
        for key, value in old.items():
            yield from list_changes(value, new.get(key, "(missing)"), f"{path}.{key}")
    elif isinstance(old, list) and isinstance(new, list) and len(old) == len(new):
        for pair in zip(old, new, strict=True):
            yield from list_changes(*pair, f"{path}[]")
    elif old != new:
        yield f"{path}: {old!r} became {new!r}"


@pytest.mark.parametrize("source", ["m1", "m2", "backup"], ids=["log", "snapshot", "backup"])
@pytest.mark.parametrize("release", WITH_EVERY_KIND)
def test_every_field_of_every_row_has_its_recorded_value(tmp_path, monkeypatch, release, source):
    fixture, store = load_fixture(release), Store(reader=STORED_FORMS.state)
    if source == "backup":
        _, meta, pieces = unseal(fixture["backup"], fixture["backup_key"])
        store.restore(meta.index, pieces)
    else:
        monkeypatch.setattr(state_check, "Store", lambda **_: store)
        check_state(install(tmp_path, fixture["hosts"][source]), str)
    opened = {kind.__name__: list_fields(table.rows) for kind, table in store.tables.items()}
    assert list(list_changes(fixture["records"], opened, release)) == []


def test_hosts_without_a_log_pass(tmp_path):
    assert check_state(AgentConfig(state_dir=str(tmp_path)), str) == StateReport("none")
    assert check_state(install(tmp_path, load_fixture(FORMAT_1)["hosts"]["w1"]), str) == StateReport("worker")


def test_damaged_log_fails(tmp_path):
    config = install(tmp_path, load_fixture(LATEST)["hosts"]["m1"])
    segment = max(tmp_path.glob("raft/*.wal"))
    segment.write_bytes(segment.read_bytes()[:-50])
    with pytest.raises(LogCorrupt, match="damaged"):
        check_state(config, str)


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
