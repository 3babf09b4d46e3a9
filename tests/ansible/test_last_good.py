"""What the agent last ran with is put back as it was, and is never removed."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from ansible_collections.swarm.cluster.plugins.module_utils import _last_good
from ansible_collections.swarm.cluster.plugins.module_utils._last_good import LastGood
from ansible_collections.swarm.cluster.plugins.modules import swarm_program, swarm_unit


class Host:
    """Versions of the program, and one file that belongs to them."""

    def __init__(self, directory: Path) -> None:
        self.program, self.file = directory / "program", directory / "agent.toml"
        self.program.mkdir()
        self.last_good = LastGood(str(self.program), [str(self.file)])

    def install(self, version: str, configuration: str) -> None:
        folder = self.program / version
        folder.mkdir(exist_ok=True)
        (folder / ".complete").touch()
        (folder / "bin").mkdir(exist_ok=True)
        (folder / "bin/python3").write_text("#!/bin/sh\n")
        (folder / "bin/python3").chmod(0o755)
        _last_good.switch(str(self.program), version)
        self.file.write_text(configuration)
        self.file.chmod(0o600)

    @property
    def present(self) -> tuple[str, str, int]:
        current = (self.program / "current").readlink().name
        return current, self.file.read_text(), self.file.stat().st_mode & 0o777

    @property
    def versions(self) -> set[str]:
        return {path.name for path in self.program.iterdir() if (path / ".complete").exists()} - {"current"}


@pytest.fixture
def host(tmp_path: Path) -> Host:
    return Host(tmp_path)


def test_version_and_configuration_are_put_back_together(host: Host) -> None:
    host.install("1", "old")
    host.last_good.record()
    host.install("2", "new")
    assert host.last_good.restore() == "1"
    assert host.present == ("1", "old", 0o600)


def test_a_configuration_alone_is_put_back(host: Host) -> None:
    host.install("1", "old")
    host.last_good.record()
    host.file.write_text("new")
    assert host.last_good.restore() == "1"
    assert host.present == ("1", "old", 0o600)


def test_there_may_be_nothing_to_go_back_to(host: Host) -> None:
    assert host.last_good.restore() == "", "nothing is installed"
    host.install("1", "old")
    assert host.last_good.restore() == "", "it never ran"
    host.last_good.record()
    assert host.last_good.restore() == "", "this is what ran"


def test_it_is_kept_however_many_versions_follow(host: Host) -> None:
    """Runs that were cut short may have installed several, none of which ever ran."""
    host.install("1", "old")
    host.last_good.record()
    for number in range(2, 6):
        host.install(str(number), "new")
        swarm_program.prune(str(host.program), str(number), keep=2)
    assert host.versions == {"1", "5"}
    swarm_program.prune(str(host.program), "5", keep=1)
    assert host.versions == {"1", "5"}


def test_the_engine_is_looked_for_where_it_is_now(host: Host) -> None:
    """The role may have moved its socket before the new version failed."""
    host.install("1", 'engine_socket = "/var/run/docker.sock"\nlog_level = "info"\n')
    host.last_good.record()
    host.install("2", 'engine_socket = "/run/docker-engine.sock"\nlog_level = "debug"\n')
    host.last_good.restore()
    assert host.file.read_text() == 'engine_socket = "/run/docker-engine.sock"\nlog_level = "info"\n'


class Api:
    """What a host's API tells of its swarm. ``managers``: the reachability of each, that of the host first."""

    path = "/run/swarm-agent/docker.sock"

    def __init__(self, state: str = "active", managers: Sequence[str] = (), error: str = "") -> None:
        self._managers = [
            {
                "ID": f"n{n}",
                "Description": {"Hostname": f"h{n}"},
                "Status": {"State": "ready"},
                "ManagerStatus": {"Reachability": reached},
            }
            for n, reached in enumerate(managers)
        ]
        self._swarm = {
            "LocalNodeState": state,
            "Error": error,
            "ControlAvailable": bool(managers),
            "NodeID": "n0",
        }

    def get(self, path: str) -> Any:
        return {
            "/info": {"Swarm": self._swarm},
            "/nodes": self._managers,
            "/nodes/n0": next(iter(self._managers), None),
        }[path]


@pytest.mark.parametrize(
    ("api", "standing"),
    [
        (Api(), "member"),
        (Api(managers=["reachable"]), "member"),
        (Api(managers=["unreachable", "reachable"]), "broken"),
        (Api(error="raft: no leader"), "broken"),
        (Api("inactive"), "outside"),
        (Api("locked"), "locked"),
    ],
)
def test_the_standing_of_a_host(api: Api, standing: str) -> None:
    assert _last_good.standing(api)[0] == standing


@pytest.mark.parametrize(
    ("others", "away"),
    [
        (["reachable", "reachable"], []),
        (["reachable", "unreachable"], ["h2"]),
        (["reachable", "reachable", "reachable", "unreachable"], []),
        (["unreachable", "reachable", "reachable", "unreachable"], ["h1", "h4"]),
        (["unreachable"], []),
    ],
)
def test_a_manager_is_not_restarted_with_something_new_while_the_majority_depends_on_it(
    others: list[str], away: list[str]
) -> None:
    assert _last_good.needed(Api(managers=["reachable", *others])) == away


def test_refused_restart_names_the_demotion(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(_last_good, "QUORUM_WAIT_S", 0)
    agent = SimpleNamespace(
        get=Api(managers=["reachable", "reachable", "unreachable"]).get, path="/run/a.sock"
    )
    unit = SimpleNamespace(agent=agent, params={"failed_host": ""})
    reason = swarm_unit.UnitModule.find_reason_to_skip(unit, [(swarm_unit.AGENT, "restart")])
    assert reason.endswith("docker -H unix:///run/a.sock node demote h2")
