"""The sentences of rows from below feature level 11 get their codes.

The texts are copied from the releases' sources. Never change one.
"""

import pytest

from swarm_agent.core.migrations import causes
from swarm_agent.core.objects.causes import sentences
from swarm_agent.core.objects.causes.codes import UpdateCause
from swarm_agent.core.objects.enums import NodeState
from swarm_agent.core.objects.spec.specs import ServiceSpec
from swarm_agent.core.objects.stored.records import (
    Attachment,
    NodeStatus,
    Reason,
    Service,
    TaskStatus,
    UpdateStatus,
)
from tests.lib.direct_log import make_node, make_task


def convert_task(**fields):
    return causes.convert_task(None, make_task(**fields), 0)


def convert_update(message):
    service = Service(id="s", spec=ServiceSpec(), update_status=UpdateStatus(state="paused", message=message))
    return causes.convert_update(None, service, 0).update_status.cause


@pytest.mark.parametrize(
    ("message", "cause"),
    [
        ("task rejected by constraint enforcer", "constraint"),
        ("the node cannot run tasks", "node_fault"),
        ("the node lacks what the task needs", "node_unfit"),
        ("waiting for port 8000: nothing listens on it", "not_listening"),
        ("preparing; pulling web:1: the pull makes no progress", "pull_stalled"),
        ("preparing; pulling web:1", ""),
        ("started", ""),
    ],
)
def test_task_message_is_decoded(message, cause):
    assert convert_task(status=TaskStatus(message=message)).status.cause == cause


@pytest.mark.parametrize(
    ("error", "cause"),
    [
        ("the health check fails (exit code 1): bind source path does not exist", "check_failed"),
        ("task: non-zero exit (137): out of memory", "out_of_memory"),
        ("task: non-zero exit (137): out of memory, its limit is 64 MiB", "out_of_memory"),
        ('invalid mount config for type "bind": bind source path does not exist: /srv', "path_missing"),
        ("host path /srv is empty, and its disk is not mounted", "path_missing"),
        ("task: non-zero exit (137)", ""),
    ],
)
def test_task_error_is_decoded(error, cause):
    assert convert_task(status=TaskStatus(err=error)).status.err_cause == cause


@pytest.mark.parametrize("action", ["update paused", "rollback paused", "update rolled back"])
@pytest.mark.parametrize("note", ["", ", and cannot be rolled back: port '80' is already in use"])
@pytest.mark.parametrize(
    ("words", "code", "task_id"),
    [
        ("due to failure or early termination of task t1", "task_ended", "t1"),
        ("because task t1 made no progress within 10m", "no_progress", "t1"),
        ("because no node takes task t1 beside the one it replaces: no suitable node", "no_node", "t1"),
        ("because no node takes task t1: no suitable node (insufficient resources)", "no_node", "t1"),
        ("because task t1 is still waiting for port 8000: nothing listens on it", "not_listening", "t1"),
        ("because it still waits for job migrate after 10m", "dependency", ""),
        ("because job migrate failed: first line\nsecond line", "dependency", ""),
    ],
)
def test_stopped_update_is_written_and_decoded(action, words, note, code, task_id):
    cause = UpdateCause(code=code, task_id=task_id, detail=words.partition("because ")[2])
    message = f"{action} {words}{note}"
    assert sentences.format_update_stop(action, cause, note) == message
    assert convert_update(message) == cause


@pytest.mark.parametrize(
    ("message", "code"),
    [
        ("paused on request", "requested"),
        ("rollback completed; update rolled back because task t1 made no progress within 1m", "no_progress"),
        ("rollback completed", ""),
        ("update in progress", ""),
        ("manually requested rollback to revision 2", ""),
        ("stack shop: rollback of deployment 3", ""),
    ],
)
def test_other_update_message_is_decoded(message, code):
    assert convert_update(message).code == code


def test_reasons_get_their_codes_and_volumes():
    warning = 'volume "a" is on node n3, so the task starts without it on n1; copy of volume "b" in use on n1'
    texts = (
        ("volume", 'volume "data" is held for an operation (move)'),
        ("volume", 'volume "data" has not been created yet'),
        ("volume-moved", warning),
    )
    task = convert_task(reasons=tuple(Reason(code=code, nodes=1, text=text) for code, text in texts))
    found = [(one.cause_code, one.volumes) for one in task.reasons]
    assert found == [("volume_held", ()), ("", ()), ("", ("a", "b"))]


def test_stored_code_stays():
    status = TaskStatus(
        message="waiting for port 80", message_code="a", err="the health check fails", err_code="b"
    )
    assert convert_task(status=status).status == status


@pytest.mark.parametrize(
    ("message", "is_silent"), [("heartbeat failure", True), ("the node left the swarm", False)]
)
def test_only_missed_heartbeats_make_a_node_silent(message, is_silent):
    node = make_node(status=NodeStatus(state=NodeState.DOWN, message=message))
    assert causes.convert_node(None, node, 0).status.is_silent == is_silent


@pytest.mark.parametrize(
    ("text", "code"),
    [
        ("no free address in 10.0.1.0/24", "no_free_address"),
        ("address 10.0.1.5 is already in use", "address_in_use"),
        ("", ""),
    ],
)
def test_refusal_gets_its_code(text, code):
    row = Attachment(id="a", node_id="n1", name="c", networks=(), refused=text)
    assert causes.convert_attachment(None, row, 0).refused_code == code
