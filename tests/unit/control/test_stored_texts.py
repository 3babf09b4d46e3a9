"""Texts that released managers have stored are still understood, and still written."""

import pytest

from swarm_agent.control.deployments import texts
from swarm_agent.control.orchestrator.update_messages import is_paused_without_node
from swarm_agent.objects.stored.deployment_records import Deployment
from swarm_agent.objects.stored.records import UpdateStatus


def test_changes_name_their_services():
    stored = ("network n created", "service a removed", "credentials b updated")
    changes = [("network", "n", "create"), ("service", "a", "remove"), ("credentials", "b", "update")]
    assert tuple(texts.format_change(*change) for change in changes) == stored
    deployment = Deployment(number=1, at=1, changes=stored)
    assert texts.list_changed(deployment) == ["a", "b"]
    assert [texts.has_change(deployment, "a", action) for action in ("remove", "create")] == [True, False]


def test_failure_names_its_service_and_not_one_in_its_cause():
    assert (
        texts.format_failure("b", "cannot reach a: timeout", is_job=True) == "job b: cannot reach a: timeout"
    )
    assert texts.parse_failed_service("job b: cannot reach a: timeout") == "b"


@pytest.mark.parametrize(
    ("message", "expected"),
    [
        ("update paused because no node takes task t1: insufficient resources", True),
        ("rollback paused because no node takes task t1: insufficient resources", False),
        ("update paused due to failure or early termination of task t1", False),
    ],
)
def test_pause_without_a_node_is_recognized(message, expected):
    assert is_paused_without_node(UpdateStatus(state="paused", message=message, started_at=1)) == expected
