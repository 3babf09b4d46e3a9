"""What proxies report about a release, and what the leader concludes from several of them."""

from types import SimpleNamespace

import pytest

from swarm_agent.core.network.model.proxy_view import ProxyTarget, ProxyView
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.samples import RequestStreak
from swarm_agent.core.objects.spec.specs import ServiceSpec
from swarm_agent.core.objects.stored.deployment_records import RouteErrors
from swarm_agent.core.objects.stored.records import Service, Task, TaskStatus, UpdateStatus
from swarm_agent.https.proxy.task_outcomes import KEPT_S, TaskCounts, TaskOutcomes
from swarm_agent.stacks.deployments.release_traffic import decide

ROUTE = {"swarm-agent.http.hosts": "shop.example.com", "swarm-agent.http.port": "80"}
SERVED = RequestStreak("web", "old", 100, 0, 60, 30)
FAILS = RequestStreak("web", "new", 40, 40, 25, 0, serves=False)
SUSPICION = RouteErrors(revision_id="2", since=0)


def judge(streaks, state="updating", stored=None):
    running = TaskStatus(state=TaskState.RUNNING)
    new = Task(id="new", service_id="web", service_name="web", revision_id="2", status=running)
    service = Service(
        id="web",
        spec=ServiceSpec(name="web", labels=ROUTE),
        revision_id="2",
        update_status=UpdateStatus(state=state, message=""),
        route_errors=stored,
    )
    services = SimpleNamespace(get={"web": service}.get, all=lambda: [service])
    view = SimpleNamespace(tasks={"new": new}, revisions={}, stacks={}, services=services)
    errors = decide(view, service, {"web": streaks}, 60 * 10**9)
    if errors and errors.broken_by:
        return errors.broken_by
    return errors and ("confirmed" if errors.is_confirmed else "suspected")


@pytest.mark.parametrize(
    ("streaks", "result"),
    [
        ([SERVED, FAILS], "confirmed"),
        ([SERVED, RequestStreak("web", "new", 40, 40, 5)], "suspected"),
        ([SERVED, RequestStreak("web", "new", 2, 2, 25)], "suspected"),
        ([SERVED, RequestStreak("web", "new", 2, 2, 0, 16)], None),
        ([FAILS], None),  # the old release had no requests
        ([SERVED, FAILS, RequestStreak("web", "new", 40, 0, 25)], None),  # another proxy reaches the task
        ([SERVED, FAILS, RequestStreak("web", "other", 9, 9, 5, serves=False)], "outage"),
        ([RequestStreak("web.api.81.http", "old", 9, 0), FAILS], None),  # another route
    ],
)
def test_release_fails_only_where_the_last_one_served(streaks, result):
    assert judge(streaks) == result


def test_rollback_is_not_judged():
    assert judge([SERVED, FAILS], "rollback_started") is None


def test_new_leader_keeps_a_suspicion_until_the_proxies_report():
    assert judge([], stored=SUSPICION) == "suspected"


def build_view(*ready):
    return ProxyView(targets=tuple(ProxyTarget("web", id_, "", "", 80) for id_ in ready))


@pytest.mark.parametrize(("errors", "serves"), [(2, True), (3, False)])
def test_few_last_errors_of_an_old_task_are_no_outage(errors, serves):
    tasks = TaskOutcomes()
    tasks.record(build_view("old"), [TaskCounts(("web", "old"), 10, 0)], 0)
    assert not tasks.is_urgent
    tasks.record(build_view(), [TaskCounts(("web", "old"), 0, errors)], 1)
    tasks.record(build_view(), [TaskCounts(("web", "old"), 0, 50)], 2)  # it drops its requests as it stops
    assert [one.serves for one in tasks.list_streaks(2)] == [serves]
    tasks.record(build_view(), [], 2 + KEPT_S)
    assert tasks.list_streaks(2 + KEPT_S) == ()
