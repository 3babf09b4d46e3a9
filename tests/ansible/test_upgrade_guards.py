"""What stops a version from replacing another, and a manager from restarting."""

import copy
import json
from collections import defaultdict
from types import SimpleNamespace

import pytest
from ansible_collections.swarm.cluster.plugins.module_utils import _client, _last_good, _process, _upgrade
from ansible_collections.swarm.cluster.plugins.modules import swarm_migration, swarm_unit
from ansible_collections.swarm.cluster.plugins.plugin_utils._wheel import (
    build_wheel,
    digest_sources,
    read_sources,
    read_wheel,
)

from swarm_agent.core.system.durable_files import read_written, write_atomically
from swarm_agent.diagnostics.findings import heartbeat_period
from swarm_agent.version import compute_version
from tests.ansible.test_last_good import Api, Host
from tests.lib.distribution import ROOT

RESTART = [(swarm_unit.AGENT, "restart")]


@pytest.fixture(autouse=True)
def state(tmp_path, monkeypatch):
    directory = tmp_path / "state"
    directory.mkdir()
    (directory / "membership.json").write_text('{"join_port": 2377}')
    monkeypatch.setattr(_upgrade, "STATE", directory)
    return directory


def write_version(directory, level, required):
    """A version that knows ``level``. Its state check reports ``required``, or fails if that is None."""
    check = f"echo '{json.dumps({'RequiredLevel': required})}'" if required else "echo unreadable >&2; exit 1"
    python = directory / "bin" / "python3"
    python.parent.mkdir(parents=True, exist_ok=True)
    python.write_text(f'#!/bin/sh\nif [ "$2" = -m ]; then {check}; else echo {level}; fi\n')
    python.chmod(0o755)
    return directory


@pytest.mark.parametrize(
    ("wanted", "current", "working", "reason"),
    [
        ((4, 1), (1, None), True, ""),
        ((4, None), (1, None), True, "unreadable"),
        ((4, None), (4, 4), False, "unreadable"),
        ((4, None), (4, None), True, ""),  # the role may be about to correct agent.toml
        ((4, None), (1, None), False, ""),
        ((1, None), (4, 1), True, ""),
        ((1, None), (4, 4), False, "it knows feature level 1, and the state needs level 4"),
        ((0, None), (4, 1), True, "it uses another state format"),
    ],
)
def test_incompatible_version_is_named(tmp_path, wanted, current, working, reason):
    versions = write_version(tmp_path / "wanted", *wanted), write_version(tmp_path / "current", *current)
    assert _upgrade.find_incompatibility(*versions, "", working=working) == reason


@pytest.fixture
def host(tmp_path):
    installed = Host(tmp_path)
    installed.install("1", "old")
    return installed


@pytest.fixture
def unit(host, monkeypatch):
    monkeypatch.setattr(_last_good, "QUORUM_WAIT_S", 0)
    monkeypatch.setattr(_process, "units", lambda names: {names[0]: {"process": {"version": "1"}}})
    params = {"program": str(host.program), "files": [str(host.file)], "failed_host": None}
    module = swarm_unit.UnitModule(SimpleNamespace(params=params))
    module.agent, module.commands = Api(), []
    module.systemctl = lambda verb, *_: module.commands.append(verb)
    return module


def test_enabled_units_share_one_reload(unit):
    plan = [(name, step) for name in (swarm_unit.NETWORK, swarm_unit.AGENT) for step in ("enable", "start")]
    assert unit.take(plan) == ""
    assert unit.commands == ["enable", "enable", "daemon-reload", *["reset-failed", "start"] * 2]


def test_quorum_guard_needs_no_record(unit):
    unit.agent = Api(managers=["reachable", "reachable", "unreachable"])
    refusal = unit.take_with_a_way_back([swarm_unit.AGENT], RESTART)
    assert "lose its quorum: h2" in refusal
    assert f"docker -H unix://{Api.path} node demote h2" in refusal
    assert unit.commands == []


def test_host_after_a_failed_one_keeps_its_version(unit, host):
    host.last_good.record()
    host.install("2", "new")
    unit.params["failed_host"] = "h1"
    assert "failed on h1" in unit.take_with_a_way_back([swarm_unit.AGENT], RESTART)
    assert "restart" not in unit.commands
    assert host.present[:2] == ("1", "old")


def test_no_rollback_once_the_level_has_risen(unit, host):
    host.last_good.record()
    host.install("2", "new")
    write_version(host.program / "1", 1, None)
    write_version(host.program / "2", 4, 4)
    assert "Not rolled back" in unit.go_back([swarm_unit.AGENT], ["member"])
    assert host.present[:2] == ("2", "new")


def test_repeated_migration_reverts_to_the_latest_state(state, host, monkeypatch):
    monkeypatch.setattr(swarm_migration, "systemctl", lambda *_: None)
    monkeypatch.setattr(swarm_migration, "LATER_TABLES", ())
    migration = swarm_migration.Migration({"program": str(host.program), "files": [str(host.file)]})
    (state / "membership.json").write_text('{"front_door_port": 2377}')
    (state / "raft").mkdir()
    for log in ("first attempt", "second attempt"):
        (state / "raft" / "1.wal").write_text(log)
        migration.prepare()
        host.install("2", "new")
        migration.stop()
    write_atomically(state / "membership.json", b'{"join_port": 2377}')
    (state / "raft" / "2.wal").write_text("migrated")
    assert migration.inspect()["host"]["needed"]
    migration.revert()
    assert [path.read_text() for path in state.glob("raft/*")] == ["second attempt"]
    assert b"front_door_port" in read_written(state / "membership.json")
    assert host.present[:2] == ("1", "old")


def test_undeletable_stale_copy_stops_the_migration(state, host, monkeypatch):
    def refuse(*_, **__):
        raise PermissionError

    migration = swarm_migration.Migration({"program": str(host.program), "files": []})
    (state / "membership.json").write_text('{"front_door_port": 2377}')
    migration.copy.mkdir(parents=True)
    with monkeypatch.context() as patch:
        patch.setattr("os.rmdir", refuse)
        with pytest.raises(PermissionError):
            migration.prepare()


def fake_manager(stored, level):
    swarm = {"Version": {"Index": 1}, "Swarm": {"FeatureLevel": level}}
    return SimpleNamespace(
        get=lambda _: {"Spec": copy.deepcopy(stored), **swarm},
        call=lambda *request: stored.update(request[-1]),
        exchange=lambda *_: (SimpleNamespace(status=200), b'{"UnlockKey": ""}'),
    )


@pytest.mark.parametrize(("level", "seconds"), [(13, 300), (14, 7)])
def test_heartbeat_is_lengthened_only_below_level_14(host, level, seconds):
    stored = {"Labels": {}, "Dispatcher": {"HeartbeatPeriod": 7 * 10**9}}
    migration = swarm_migration.Migration({"program": str(host.program), "files": []})
    migration.agent = fake_manager(stored, level)
    assert migration.hold()["held"] == (level == 13)
    assert stored["Dispatcher"]["HeartbeatPeriod"] == seconds * 10**9


def test_leftover_period_is_restored_after_the_level_has_risen(host):
    stored = {"Labels": {}, "Dispatcher": {"HeartbeatPeriod": 7 * 10**9}}
    migration = swarm_migration.Migration({"program": str(host.program), "files": []})
    migration.agent = fake_manager(stored, 13)
    migration.hold()
    assert stored["Dispatcher"]["HeartbeatPeriod"] == heartbeat_period.LENGTHENED
    assert list(stored["Labels"]) == [heartbeat_period.SAVED_LABEL]
    migration.agent = fake_manager(stored, 14)
    assert migration.hold()["held"]
    migration.release()
    assert stored == {"Labels": {}, "Dispatcher": {"HeartbeatPeriod": 7 * 10**9}}


@pytest.mark.parametrize(("status", "warns"), [(200, False), (404, False), (501, False), (503, True)])
def test_restart_is_announced_and_a_leaderless_manager_is_unlocked(monkeypatch, status, warns):
    def exchange(_client, _method, url, data, _headers):
        events.append((url, data and json.loads(data)))
        stale = {"Swarm-Stale": "7 30"} if url == "/swarm/unlockkey" else {}
        code = status if "announce-restart" in url else 200
        return SimpleNamespace(status=code, getheader=stale.get), b'{"UnlockKey": "SWMKEY-1-x"}'

    events, warnings = [], []
    running = {"there": True, "state": "active", "enabled": True}
    monkeypatch.setattr(_client.Client, "exchange", exchange)
    monkeypatch.setattr(_process, "units", lambda names: dict.fromkeys(names, running))
    params = defaultdict(lambda: None, units=[swarm_unit.AGENT], state="restarted")
    module = swarm_unit.UnitModule(SimpleNamespace(params=params, check_mode=False, warn=warnings.append))
    module.systemctl = lambda verb, *_: events.append(verb) if verb == "restart" else ""
    module.run()
    assert events == [
        ("/swarm/unlockkey", None),
        ("/swarm-agent/announce-restart?seconds=240", None),
        "restart",
        ("/swarm/unlock", {"UnlockKey": "SWMKEY-1-x"}),
    ]
    assert bool(warnings) == warns


@pytest.mark.parametrize(("port_key", "seconds"), [("join_port", 7), ("front_door_port", 300)])
def test_heartbeat_is_restored_except_on_format_1(state, host, port_key, seconds):
    (state / "membership.json").write_text(json.dumps({port_key: 2377}))
    stored = {"Labels": {}, "Dispatcher": {"HeartbeatPeriod": 7 * 10**9}}
    migration = swarm_migration.Migration({"program": str(host.program), "files": []})
    migration.agent = fake_manager(stored, 1)
    migration.hold()
    migration.hold()
    migration.release()
    assert stored["Dispatcher"]["HeartbeatPeriod"] == seconds * 10**9


def test_checkout_wheel_and_agent_agree_on_the_version(tmp_path):
    build_wheel(ROOT, tmp_path)
    assert (
        digest_sources(read_sources(ROOT))
        == digest_sources(read_wheel(next(tmp_path.glob("*.whl"))))
        == compute_version().partition("+")[2]
    )
