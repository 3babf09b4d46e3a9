"""The sentences of released versions are still written, and a code overrides them.

The texts are copied from the releases' sources. Never change one: add the new sentence instead.
"""

import pytest

from swarm_agent.core.agent.tasks.container_words import end_of, health_of
from swarm_agent.core.objects.causes import decoder, sentences
from swarm_agent.core.objects.causes.codes import Cause, UpdateCause
from swarm_agent.core.objects.causes.redaction import redact
from swarm_agent.core.objects.enums import NodeState
from swarm_agent.core.objects.errors import NoLeader
from swarm_agent.core.objects.stored.records import NodeStatus, Reason, TaskStatus, UpdateStatus
from swarm_agent.core.raft.errors import NotLeader
from swarm_agent.core.rpc.grpc import Redirect
from swarm_agent.shared.api_errors import read_api_error


def test_codes_never_change():
    released = {
        "address_in_use", "backup_running", "check_failed", "constraint", "dependency", "heartbeat_failure",
        "no_free_address", "no_leader", "no_node", "no_progress", "node_fault", "node_unfit", "not_listening",
        "out_of_memory", "out_of_sequence", "path_missing", "pull_stalled", "requested", "task_ended",
        "unknown_route", "volume_held",
    }  # fmt: skip
    assert released <= set(Cause)


def test_released_sentences_are_still_written():
    assert {name: text for name, text in vars(sentences).items() if name.isupper() and type(text) is str} == {
        "ENFORCED": "task rejected by constraint enforcer",
        "NODE_FAULT": "the node cannot run tasks",
        "UNFIT": "the node lacks what the task needs",
        "NOT_LISTENING": "waiting for port",
        "PULL_STALLED": "the pull makes no progress",
        "CHECK_FAILS": "the health check fails",
        "VOLUME_HELD": "is held for an operation",
        "HEARTBEAT_FAILURE": "heartbeat failure",
        "PAUSED_ON_REQUEST": "paused on request",
        "NO_NODE": "no node takes task",
    }


def test_errors_of_the_agent_are_redacted_and_shortened():
    check = health_of({"Health": {"Log": [{"ExitCode": 1, "Output": "secret"}]}})
    assert redact(check) == "the health check fails (exit code 1)"
    killed = end_of({"ExitCode": 137, "OOMKilled": True})
    assert decoder.strip_exit_code(killed, 137) == "out of memory"


@pytest.mark.parametrize(
    ("message", "cause"), [("page not found", "unknown_route"), ("service web not found", "")]
)
def test_error_of_the_engine_is_decoded(message, cause):
    assert read_api_error({"message": message}) == cause


@pytest.mark.parametrize("error", [NoLeader(), NotLeader(None), Redirect("")])
def test_error_that_came_by_rpc_is_decoded(error):
    assert read_api_error({"message": str(error)}) == Cause.NO_LEADER


def test_remaining_texts_are_decoded():
    assert decoder.split_task_message("started; warning: a; b") == ("started", "warning: a; b")
    assert decoder.summarize_manager_failure("cannot write: the disk is full") == "cannot write"


def test_code_overrides_the_sentence():
    status = TaskStatus(message="reworded", message_code="node_fault", err="reworded", err_code="newer")
    assert (status.cause, status.err_cause) == (Cause.NODE_FAULT, "newer")
    update = UpdateStatus(state="paused", message="reworded", stored_cause=UpdateCause(code="requested"))
    assert update.cause.code == Cause.REQUESTED
    assert Reason(code="volume", nodes=1, text="reworded", cause_code="volume_held").cause == "volume_held"
    assert NodeStatus(state=NodeState.DOWN, message="reworded", message_code="heartbeat_failure").is_silent
    assert read_api_error({"message": "reworded", "cause": "no_leader"}) == Cause.NO_LEADER
