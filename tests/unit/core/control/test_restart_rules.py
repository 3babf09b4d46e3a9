"""When an ended task is restarted, when a crash loop is over, and how long an upgrade may take."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from swarm_agent.core.control.orchestrator import recovery, restart, upgrades
from swarm_agent.core.control.orchestrator.deadlines import find_deadline
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.spec.specs import STACK_LABEL, ContainerSpec, Healthcheck, RestartPolicy
from swarm_agent.core.objects.stored.records import Service, TaskStatus
from tests.lib.direct_log import DirectLog, make_task
from tests.lib.specs import a_spec

SECOND = 10**9
NOW = 1000 * SECOND
NODE_FAULT = {"message_code": Cause.NODE_FAULT}


def make_service(labels=None, **policy):
    spec = a_spec(labels=labels, restart_policy=RestartPolicy(**policy))
    return Service(id="s", spec=spec, revision_id="s.1")


def make_ended(id_="t1", state=TaskState.FAILED, ran_s=5, ended_s=990, status=None, **fields):
    started_at = (ended_s - ran_s) * SECOND if ran_s else 0
    found = TaskStatus(state=state, started_at=started_at, finished_at=ended_s * SECOND, **status or {})
    return make_task(id_, status=found, **fields)


@pytest.mark.parametrize(
    ("ended", "at_s", "attempt", "failures"),
    [
        (make_ended(), 995, 1, 1),
        (make_ended(ran_s=60, attempt=6, failures=4), 995, 7, 1),
        (make_ended(ran_s=61, attempt=6, failures=4), 995, 7, 1),
        (make_ended(attempt=6, failures=4, revision_id="s.0"), 995, 0, 0),
        (make_ended(attempt=6, failures=4, revision_id="s.2"), 995, 0, 0),
        (make_ended(start_after=993 * SECOND), 998, 1, 1),
        (make_ended(ended_s=2000), 1005, 1, 1),  # the node's clock is ahead
        (make_ended(status=NODE_FAULT, attempt=6, failures=4), 995, 6, 4),
        (make_ended(status=NODE_FAULT, ran_s=60, attempt=6, failures=4), 995, 6, 0),
        (make_ended(status=NODE_FAULT, ran_s=0, attempt=6, failures=4), 991, 6, 4),
        (make_ended(state=TaskState.SHUTDOWN, status=NODE_FAULT), 991, 0, 0),
        (make_ended(status=NODE_FAULT | {"err_code": Cause.LEASE_EXPIRED}), 991, 0, 0),
    ],
)
def test_time_and_counts_of_a_restart(ended, at_s, attempt, failures):
    assert restart.restart(make_service(), ended, [ended], NOW) == (at_s * SECOND, attempt, failures)


@pytest.mark.parametrize("ran_s", [0, 59])
def test_early_failure_is_counted(ran_s):
    ended = make_ended(ran_s=ran_s, failures=2)
    assert restart.restart(make_service(), ended, [ended], NOW).failures == 3


@pytest.mark.parametrize(
    ("policy", "ended", "is_restarted"),
    [
        ({"condition": "none"}, make_ended(), False),
        ({"condition": "none"}, make_ended(status=NODE_FAULT), False),
        ({"condition": "none"}, make_ended(status=NODE_FAULT, ran_s=0), True),
        ({"condition": "none"}, make_ended(status={"err_code": Cause.LEASE_EXPIRED}), True),
        ({"condition": "on-failure"}, make_ended(), True),
        ({"condition": "on-failure"}, make_ended(state=TaskState.COMPLETE), False),
        ({"condition": "any"}, make_ended(state=TaskState.COMPLETE), True),
        ({"max_attempts": 2}, make_ended(attempt=1), True),
        ({"max_attempts": 2}, make_ended(attempt=2), False),
        ({"max_attempts": 2}, make_ended(attempt=3), False),
        ({"max_attempts": 2}, make_ended(attempt=2, status=NODE_FAULT), True),
        (
            {"max_attempts": 2},
            make_ended(attempt=2, revision_id="s.0", desired_state=TaskState.SHUTDOWN),
            True,
        ),
    ],
)
def test_restart_policy(policy, ended, is_restarted):
    assert bool(restart.restart(make_service(**policy), ended, [ended], NOW)) is is_restarted


@pytest.mark.parametrize("attempt", [1, 2, 3])
@pytest.mark.parametrize("desired", [TaskState.RUNNING, TaskState.SHUTDOWN, TaskState.REMOVE])
def test_update_gives_no_new_attempts_to_a_scheduled_run_that_has_ended(attempt, desired):
    service = make_service({"swarm-agent.schedule": "0 * * * *"}, max_attempts=2)
    ended = make_ended(attempt=attempt, revision_id="s.0", desired_state=desired)
    assert (restart.restart(service, ended, [ended], NOW) is None) is (
        attempt > 1 and desired is TaskState.SHUTDOWN
    )


@pytest.mark.parametrize(
    ("other", "is_counted"),
    [
        ({}, True),
        ({"created_at": 890 * SECOND}, False),
        ({"created_at": 800 * SECOND}, False),
        ({"created_at": 990 * SECOND}, True),
        ({"created_at": 991 * SECOND}, False),
        ({"attempt": 0}, False),
        ({"attempt": 5}, False),
        ({"revision_id": "s.0"}, False),
        ({"revision_id": "s.2"}, False),
    ],
)
def test_window_counts_the_distinct_attempts_of_this_revision(other, is_counted):
    ended = make_ended(attempt=5, created_at=980 * SECOND)
    earlier = make_task("t0", **{"attempt": 4, "created_at": 891 * SECOND} | other)
    service = make_service(max_attempts=2, window=100 * SECOND)
    assert (restart.restart(service, ended, [earlier, ended], NOW) is None) is is_counted


@pytest.mark.parametrize(
    ("service", "failures", "seconds"),
    [
        (make_service(), 2, 10),
        (make_service(), 3, 20),
        (make_service(delay=0), 2, 1),
        (make_service(max_attempts=3), 3, 20),
        (make_service(window=SECOND), 3, 20),
        (make_service({"swarm-agent.restart.max-delay": "12s"}, max_attempts=3, window=SECOND), 3, 12),
        (make_service({"swarm-agent.restart.max-delay": "1s"}), 3, 5),
    ],
)
def test_delay_doubles_with_up_to_a_tenth_less(service, failures, seconds):
    shares = [restart.delay(service, slot, failures) / (seconds * SECOND) for slot in range(200)]
    assert 0.9 <= min(shares) < 0.91
    assert 0.99 < max(shares) <= 1


def test_delay_stays_if_attempts_are_limited_within_a_window():
    assert restart.delay(make_service(max_attempts=3, window=SECOND), 1, 9) == 5 * SECOND


@pytest.mark.parametrize(
    ("task", "has_worked"),
    [
        (make_ended(attempt=2, failures=2), False),
        (make_ended(attempt=1, failures=2), False),
        (make_ended(attempt=3, failures=2), True),
        (make_ended(ran_s=55), False),
        (make_ended(ran_s=55, state=TaskState.RUNNING), True),
    ],
)
def test_revision_has_worked_once_a_task_ran_long(task, has_worked):
    assert restart.has_worked(task, NOW) is has_worked


CRASH = make_ended("crash", ran_s=7, ended_s=900)
RUNNING = make_task(status=TaskStatus(state=TaskState.RUNNING, started_at=976 * SECOND), failures=1)


@pytest.mark.parametrize(
    ("task", "others", "recovered_s"),
    [
        (RUNNING, [CRASH], 1000),  # after twice 7 s, and 10 s
        (RUNNING, [make_ended("crash", ran_s=8)], 0),
        (RUNNING, [make_ended("crash", ran_s=1)], 988),
        (RUNNING, [make_ended("crash", ran_s=0)], 976),
        (RUNNING, [CRASH, make_ended("older", ran_s=1, ended_s=800)], 1000),
        (RUNNING, [CRASH, make_ended("fault", ran_s=1, status=NODE_FAULT)], 1000),
        (RUNNING, [CRASH, make_ended("replacement", ran_s=1, replaces="t1")], 1000),
        (RUNNING, [], 0),
        (replace(RUNNING, recovered_at=5 * SECOND), [CRASH], 5),
        (replace(RUNNING, status=replace(RUNNING.status, state=TaskState.STARTING)), [CRASH], 0),
        (make_ended(ran_s=30), [CRASH], 0),
        (make_ended(ran_s=30, status=NODE_FAULT), [CRASH], 984),
        (make_ended(ran_s=20, status=NODE_FAULT), [CRASH], 0),
    ],
)
def test_slot_recovers_once_a_task_outlives_the_last_crash(task, others, recovered_s):
    assert recovery.find_recovery(DirectLog().store, task, [*others, task], NOW) == recovered_s * SECOND


@pytest.mark.parametrize(("test", "expected"), [(None, False), (("NONE",), False), (("CMD", "NONE"), True)])
def test_health_check_of_a_spec(test, expected):
    spec = a_spec(container_spec=ContainerSpec(healthcheck=Healthcheck(test=test)))
    assert (upgrades.has_health_check(spec), upgrades.has_health_check(a_spec())) == (expected, False)


@pytest.mark.parametrize(
    ("state", "now_s", "until_s"),
    [
        (TaskState.STARTING, 1000, 1000),
        (TaskState.STARTING, 5000, 1900),
        (TaskState.RUNNING, 1000, 300),
        (TaskState.READY, 1000, 300),
    ],
)
def test_other_services_of_a_stack_wait_for_an_upgrade(state, now_s, until_s):
    web, other, outside = (
        Service(id=name, spec=a_spec(name=name, labels=labels))
        for name, labels in (("s", {STACK_LABEL: "shop"}), ("other", {STACK_LABEL: "shop"}), ("outside", {}))
    )
    status, labels = TaskStatus(state=state, started_at=300 * SECOND), {upgrades.TASK_LABEL: ""}
    upgrade = make_task(status=status, service_labels=labels, start_after=100 * SECOND)
    store = DirectLog(web, other, outside, upgrade, make_ended("plain", service_id="other")).store
    found = [upgrades.find_stack_upgrade(store, service, now_s * SECOND) for service in (other, web, outside)]
    assert found == [until_s * SECOND, 0, 0]


@pytest.mark.parametrize(("label", "deadline"), [("20s", 120 * SECOND), ("0s", 0)])
def test_start_deadline_counts_from_the_end_of_the_restart_delay(label, deadline):
    service = make_service({upgrades.DEADLINE_LABEL: label})
    task = make_task(state=TaskState.STARTING, created_at=90 * SECOND, start_after=100 * SECOND)
    assert find_deadline(DirectLog().store, service, task, 0, 100 * SECOND).at == deadline
