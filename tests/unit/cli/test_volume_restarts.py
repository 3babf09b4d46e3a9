from unittest import mock

import pytest

from swarm_agent.cli.client import AgentUnavailable
from swarm_agent.cli.volumes import restarts

STARTING = {"Name": "db", "State": "starting", "Reason": "starting", "Running": 0, "Wanted": 1}
STARTING |= {"Job": None, "Message": ""}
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
    monkeypatch.setattr(restarts, "SCHEDULE_TIMEOUT_S", 0)
    restarts.wait_for_services("", {"Claims": [{"Service": "db"}]})
    assert progress.call_count == 3
    assert capsys.readouterr().err.endswith(ending)
