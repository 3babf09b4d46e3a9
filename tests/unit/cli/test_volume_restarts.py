from argparse import Namespace
from unittest import mock

import pytest

from swarm_agent.cli.client import AgentUnavailable
from swarm_agent.cli.volumes import operations, restarts
from swarm_agent.shared.client import restart_wait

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
    monkeypatch.setattr(restarts, "progress", progress)
    monkeypatch.setattr(restarts, "EVERY_S", 0)
    monkeypatch.setattr(restart_wait, "SCHEDULE_TIMEOUT_S", 0)
    restarts.wait_for_services("", {"Claims": [{"Service": "db"}]})
    assert progress.call_count == 3
    assert capsys.readouterr().err.endswith(ending)


@pytest.mark.parametrize(("consistency", "waits"), [("stop", True), ("auto", False)])
def test_backup_waits_only_for_a_service_that_it_has_stopped(monkeypatch, consistency, waits):
    finished = operations.FinishedOperation({"data": {"Backup": {"Consistency": consistency}}}, {"data": {}})
    waited = []
    monkeypatch.setattr(operations, "call", lambda *_: {"Changed": True})
    monkeypatch.setattr(operations, "finish_operation", lambda *_: finished)
    monkeypatch.setattr(restarts, "wait_for_services", lambda *_: waited.append(1))
    operations.run_operation("", Namespace(volume="data", dry_run=False, detach=False), "backup", {})
    assert bool(waited) == waits


def test_other_service_that_is_down_is_named(capsys):
    services = [STARTING, CRASHING | {"Name": "web"}, STARTING | {"Name": "cache", "Running": 1}]
    restarts.warn_of_others(lambda: {"Services": services}, {"Claims": [{"Service": "db"}]})
    (warning,) = capsys.readouterr().err.splitlines()
    assert warning.endswith("see swarmctl why web")
