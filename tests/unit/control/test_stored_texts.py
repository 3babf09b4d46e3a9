"""Texts that released managers have stored are still understood, and still written."""

from swarm_agent.control.deployments import texts
from swarm_agent.objects.causes import decoder
from swarm_agent.objects.stored.deployment_records import Deployment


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
    assert decoder.decode_failed_service("job b: cannot reach a: timeout") == "b"
