from unittest import mock

import pytest

from swarm_agent.cli.client import AgentUnavailable, CommandClient
from swarm_agent.cli.stacks import backups
from swarm_agent.cli.volumes.operations import ShownOperations
from swarm_agent.shared.client import polling, volumes

STARTING = {"Name": "db", "State": "starting", "Reason": "starting", "Running": 0, "Wanted": 1}
STARTING |= {"Job": None, "Message": "", "Outdated": 0}
CRASHING = STARTING | {"Reason": "crash_loop", "Message": "task: non-zero exit (1)"}


@pytest.mark.parametrize(
    ("last", "ending"),
    [
        ([STARTING | {"State": "converged", "Running": 1}], "waiting for db to run\n"),
        ([STARTING | {"State": "paused", "Outdated": 1}], "waiting for db to run\n"),
        ([CRASHING], "task: non-zero exit (1)); see swarmctl why db\n"),
        (AgentUnavailable("no agent"), "warning: cannot check whether db runs: no agent\n"),
    ],
)
def test_starting_service_is_awaited(monkeypatch, capsys, last, ending):
    progress = mock.Mock(side_effect=[[STARTING], [STARTING], last])
    monkeypatch.setattr(CommandClient, "get", progress)
    monkeypatch.setattr(polling, "time", mock.Mock(monotonic=lambda: 0))
    monkeypatch.setattr(volumes, "SCHEDULE_TIMEOUT_S", 0)
    claims = [{"Service": "db"}, {"Service": "removed", "Former": True}]
    ShownOperations("", is_dry_run=False).wait_for_services([{"Claims": claims}], "restore")
    assert progress.call_count == 3
    assert capsys.readouterr().err.endswith(ending)


@pytest.mark.parametrize(("consistency", "waits"), [("stop", True), ("auto", False)])
def test_backup_waits_only_for_a_service_that_it_has_stopped(consistency, waits):
    finished = volumes.FinishedOperation({"data": {"Backup": {"Consistency": consistency}}}, {"data": {}})
    assert finished.has_stopped_tasks("backup") == waits


def test_other_service_that_is_down_is_named(monkeypatch, capsys):
    services = [STARTING, CRASHING | {"Name": "web"}, STARTING | {"Name": "cache", "Running": 1}]
    monkeypatch.setattr(CommandClient, "get", lambda *_: {"Services": services})
    backups._warn_of_others(ShownOperations("", is_dry_run=False), "shop", {"db"})
    (warning,) = capsys.readouterr().err.splitlines()
    assert warning.endswith("see swarmctl why web")
