"""When a release fails or succeeds, and what a waiting client reads, with and without stored results."""

import msgspec
import pytest
from msgspec.structs import replace

from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.store.snapshots import SnapshotView
from tests.unit.stacks.deployments.shop import GLOBAL, JOB, NOWHERE, SECOND, STACK, spec

DEADLINE = {"update.progress-deadline": "20s"}
AFTER_JOB = {"depends-on": "job:completed"}
CONTINUES, RETURNS = {"FailureAction": "continue"}, {"FailureAction": "rollback"}
EXIT = 'with "task: non-zero exit (3)"'


def job(image, **more):
    return spec(image, restart="none", Mode=JOB, **more)


def pick(outcome, keys):
    return tuple(outcome[key] for key in keys.split())


def follow(shop, query, name="web"):
    return shop.call("GET", f"/swarm-agent/progress?services=shop_{name}&{query}")[0]["Outcome"]


@pytest.mark.parametrize(
    ("web", "seconds"),
    [
        (spec("web:1", UpdateConfig={"Monitor": SECOND}), 6),
        (spec("web:1", UpdateConfig={"Monitor": 12 * SECOND}), 13),
        (spec("slow:10", Mode=GLOBAL), 16),
        (spec("web:1", replicas=2), 6),
        (job("exits:9"), 10),
    ],
)
def test_success_takes_the_monitor_period_or_the_run_of_a_job(shop, web, seconds):
    outcome = shop.wait(shop.deploy(web=web))
    assert pick(outcome, "Message Seconds") == ("deployment 1 of stack shop has succeeded", seconds)


def test_guarded_deployment_is_watched_for_five_seconds(shop):
    assert shop.wait(shop.deploy(web=spec("web:1", replicas=0), guarded=True))["Seconds"] == 5


@pytest.mark.parametrize(
    ("web", "reason", "cause", "text"),
    [
        (
            spec("crashes:1"),
            "crash_loop",
            "task_ended",
            f"service shop_web: a task failed 3 times in a row, last on host1, {EXIT}",
        ),
        (spec("crashes:1", policy={"MaxAttempts": 3}), "given_up", "task_ended", "failed 4 times in a row"),
        (job("crashes:1"), "given_up", "task_ended", f"job shop_web: a task failed on host1 {EXIT}"),
        (
            spec("crashes:1", Mode=JOB, restart="on-failure", policy={"MaxAttempts": 1}),
            "given_up",
            "task_ended",
            "2 times",
        ),
        (
            spec("slow:99", labels=DEADLINE),
            "starting",
            "no_progress",
            "20s, because a task on host1 is still",
        ),
        (
            spec("web:1", labels=DEADLINE, where=NOWHERE),
            "no_node",
            "no_node",
            "within 20s, because there is no suitable node",
        ),
    ],
)
def test_new_service_fails_with_its_cause(shop, web, reason, cause, text):
    outcome = shop.wait(shop.deploy(web=web))
    assert pick(outcome, "State Reason Cause Service") == ("failed", reason, cause, "shop_web")
    assert text in outcome["Message"]
    assert bool(outcome["TaskID"]) == (reason != "starting")


def test_deadline_counts_from_the_latest_change(shop):
    assert shop.wait(shop.deploy(web=spec("slow:99", labels=DEADLINE)))["Seconds"] == 21
    assert (
        shop.wait(shop.deploy(web=spec("slow:99", labels={"update.progress-deadline": "9s"})))["Seconds"]
        == 10
    )


@pytest.mark.parametrize("guarded", [False, True])
@pytest.mark.parametrize("action", ["pause", "rollback"])
@pytest.mark.parametrize(
    ("image", "where", "reason", "cause"),
    [
        ("crashes:1", "", "task_failed", "task_ended"),
        ("slow:99", "", "update_failed", "no_progress"),
        ("web:2", NOWHERE, None, "no_node"),
    ],
)
def test_update_fails_with_its_cause(shop, image, where, reason, cause, action, guarded):
    more = {"labels": DEADLINE, "UpdateConfig": {"FailureAction": action}}
    shop.release(web=spec("web:1", **more))
    outcome = shop.wait(shop.deploy(web=spec(image, where=where, **more), guarded=guarded))
    is_undone = guarded or action == "rollback"
    assert pick(outcome, "State Service") == ("rolled back" if is_undone else "failed", "shop_web")
    assert (EXIT in outcome["Message"]) == (cause == "task_ended")
    assert ("update paused" in outcome["Message"]) == (cause != "task_ended" and not is_undone)
    if reason or not is_undone:
        assert pick(outcome, "Reason Cause") == (reason or "no_node", cause)
    if is_undone:
        assert shop.get_service("web").update_status.state == "rollback_completed"
    assert shop.list_history()[1] == ("rolled back" if guarded else "failed")


@pytest.mark.parametrize("guarded", [False, True])
def test_failed_rollback_is_reported(shop, guarded):
    config = {} if guarded else RETURNS
    shop.release(web=spec("web:1", UpdateConfig=config))
    change = shop.deploy(web=spec("crashes:2", UpdateConfig=config), guarded=guarded)
    shop.sleep(1)
    shop.behaves_as["web:1"] = "crashes:1"
    outcome = shop.wait(change)
    assert (outcome["State"], outcome["Message"][-35:]) == ("failed", "and so did the rollback of shop_web")


def test_rollback_is_not_awaited_after_a_later_deployment(shop):
    shop.release(web="web:1")
    change = shop.deploy(web="crashes:1", guarded=True)
    shop.sleep(3)
    assert pick(shop.read(change), "State Reason") == ("pending", "rolling_back")
    shop.deploy(web="slow:99")
    assert shop.read(change)["State"] == "rolled back"


def test_first_guarded_deployment_stays(shop):
    outcome = shop.wait(shop.deploy(web="crashes:1", guarded=True))
    assert (outcome["State"], outcome["Message"].endswith("it stays in place for inspection")) == (
        "failed",
        True,
    )
    shop.behaves_as["crashes:1"] = "web:1"
    shop.sleep(30)
    assert shop.release(web="crashes:1") == "succeeded"


@pytest.mark.parametrize(
    ("ratio", "broken", "state"),
    [(0.5, 2, "succeeded"), (0.5, 3, "failed"), (0, 1, "failed"), (1, 4, "failed")],
)
def test_share_of_the_replicas_may_fail_but_never_all(shop, ratio, broken, state):
    shop.behaves_as = {("web:1", slot + 1): "crashes:1" for slot in range(broken)}
    web = spec("web:1", replicas=4, restart="none", UpdateConfig={"MaxFailureRatio": ratio})
    assert shop.release(web=web) == state


def test_rejected_old_task_neither_fails_nor_repeats_a_seed(shop):
    shop.deploy(web=spec("crashes:1", restart="on-failure", policy={"Delay": 20 * SECOND}))
    shop.sleep(3)
    (waiting,) = (task for task in shop.store.tasks.all() if task.desired_state == TaskState.READY)
    shop.put(replace(waiting, status=replace(waiting.status, state=TaskState.REJECTED, err="no such image")))
    assert shop.release(web=spec("exits:1", restart="on-failure")) == "succeeded"
    shop.sleep(30)
    assert list(map(shop.get_image, shop.store.tasks.all())).count("exits:1") == 1


def test_old_task_hides_no_failure(shop):
    config = {**CONTINUES, "Order": "start-first"}
    shop.release(web=spec("web:1", UpdateConfig=config))
    outcome = shop.wait(shop.deploy(web=spec("slow:999", labels=DEADLINE, UpdateConfig=config)))
    assert (outcome["State"], shop.list_running()) == ("failed", ["web:1"])


def test_crash_delays_the_success_until_the_slot_has_recovered(shop):
    change = shop.deploy(web="crashes:2", api="slow:8")
    shop.sleep(4)
    shop.behaves_as["crashes:2"] = "web:1"
    shop.sleep(1)
    assert pick(shop.read(change), "Service Reason") == ("shop_web", "task_failed")
    assert pick(shop.wait(change), "State Seconds") == ("succeeded", 13)


@pytest.mark.parametrize("db", ["slow:20", "slow:40"])
def test_crashes_count_once_the_other_services_have_started(shop, db):
    outcome = shop.wait(shop.deploy(web="crashes:1", db=db))
    crashed_at = shop.store.tasks.get(outcome["TaskID"]).status.finished_at
    assert [task.status.started_at <= crashed_at for task in shop.store.tasks.all() if task.ready] == [True]


def test_failed_job_is_blamed_and_its_repair_awaits_the_dependents(shop):
    services = {
        "api": spec("slow:5", labels=AFTER_JOB),
        "app": spec("slow:5", labels={"depends-on": "api"}),
        "db": "web:1",
    }
    assert shop.wait(shop.deploy(job=job("crashes:1"), **services))["Service"] == "shop_job"
    outcome = shop.wait(shop.deploy(job=job("exits:1"), **services))
    assert (outcome["Services"], len(shop.list_running())) == (["shop_job", "shop_api", "shop_app"], 3)
    assert shop.wait(shop.deploy(job=job("exits:2"), **services))["Services"] == ["shop_job"]


def test_delay_names_the_job_instead_of_its_dependent(shop):
    change = shop.deploy(job=job("exits:30"), api=spec("web:1", labels=AFTER_JOB))
    shop.sleep(3)
    assert pick(shop.read(change), "State Service") == ("pending", "shop_job")


def test_pause_on_request_fails_the_deployment_until_it_is_resumed(shop):
    shop.release(web="web:1")
    change = shop.deploy(web="slow:30", api="slow:30")
    shop.sleep(2)
    shop.call("POST", "/swarm-agent/services/shop_web/pause")
    shop.sleep(2)
    assert pick(shop.read(change), "State Cause Service") == ("failed", "requested", "shop_web")
    assert shop.list_history()[-1] == "failed"
    shop.update("web", spec("slow:30"))
    shop.sleep(1)
    assert shop.list_history()[-1] == "pending"


def test_stop_ends_the_wait_but_causes_no_rollback(shop):
    shop.release(web="web:1")
    change = shop.deploy(web="slow:30")
    shop.sleep(2)
    shop.put(replace(shop.get_service("web"), stopped_at=shop.now()))
    assert pick(shop.wait(change), "State Reason") == ("failed", "stopped")
    shop.deploy(web="slow:40", guarded=True)
    shop.sleep(2)
    shop.put(replace(shop.get_service("web"), stopped_at=shop.now()))
    shop.sleep(5)
    assert shop.list_history("State")[-1] == "succeeded"
    assert shop.list_history() == ["succeeded", "unproven", "unproven"]


@pytest.mark.parametrize("guarded", [False, True])
@pytest.mark.parametrize(
    ("act", "by"),
    [
        (lambda shop: shop.deploy(web="web:3"), "deployment 3"),
        (
            lambda shop: shop.update("web", spec("slow:999")),
            "another update of service shop_web, which is at revision 3",
        ),
        (lambda shop: shop.call("DELETE", "/services/shop_web"), "the removal of service shop_web"),
    ],
)
def test_other_change_supersedes(shop, act, by, guarded):
    shop.release(web="web:1")
    change = shop.deploy(web="slow:30", guarded=guarded)
    act(shop)
    assert shop.wait(change)["Message"].startswith(f"deployment 2 of stack shop was superseded by {by}")


def test_update_supersedes_a_repetition(shop):
    shop.deploy(web="slow:30")
    change = shop.deploy(web="slow:30")
    shop.sleep(1)
    assert shop.read(change)["State"] == "pending"
    shop.update("web", spec("web:2"))
    shop.sleep(2)
    assert shop.read(change)["State"] == "superseded"


def test_unknown_deployment_is_pending_only_if_it_is_newer(shop):
    old = shop.deploy(web="web:1")
    shop.call("DELETE", STACK)
    shop.deploy(web="web:1")
    shop.deploy(web="web:2")
    assert shop.read(old)["Message"].endswith("superseded by deployment 2")
    changes = (f"3-{shop.now() + 1}", f"3-{shop.now() - 1}", f"0-{shop.now() + 1}")
    assert [shop.read(one)["State"] for one in changes] == ["pending", "superseded", "superseded"]


@pytest.mark.parametrize("guarded", [False, True])
@pytest.mark.parametrize(("image", "state"), [("crashes:1", "failed"), ("web:1", "succeeded")])
def test_prune_awaits_the_next_attempt_of_the_release_before_it(shop, image, state, guarded):
    shop.release(old="web:1")
    shop.release(old="web:1", web="crashes:1")
    shop.sleep(16)
    shop.behaves_as["crashes:1"] = image
    outcome = shop.wait(shop.deploy(web="crashes:1", guarded=guarded, retry=True))
    state = "rolled back" if guarded and state == "failed" else state
    assert pick(outcome, "State Services") == (state, ["shop_old", "shop_web"])


def test_repetition_and_prune_report_only_the_deployed_run_of_a_job(shop):
    services = {"job": job("crashes:1"), "api": "web:1"}
    shop.release(old="web:1", **services)
    assert [shop.release(old="web:1", **services), shop.release(**services)] == ["failed", "failed"]
    shop.release(job=job("exits:9"), api="web:1")
    shop.call("POST", "/swarm-agent/services/shop_job/run")
    assert shop.read(shop.deploy(job=job("exits:9"), api="web:1"))["State"] == "succeeded"
    assert shop.read(shop.deploy(job=job("exits:9")))["State"] == "succeeded"


def test_run_of_a_job_is_followed(shop):
    shop.release(web=job("exits:9"))
    shop.call("POST", "/swarm-agent/services/shop_web/run")
    shop.sleep(8)
    assert [follow(shop, f"run={n}")["Reason"] for n in range(3)] == ["superseded", "running", "not_applied"]
    assert follow(shop, "run=1")["State"] == "pending"
    shop.behaves_as["exits:9"] = "crashes:1"
    shop.sleep(1)
    assert (
        follow(shop, "run=1")["Message"]
        == f"run 1 of job shop_web failed: job shop_web: a task failed on host1 {EXIT}"
    )


def test_revision_is_followed(shop):
    shop.deploy(web="web:1")
    shop.sleep(2)
    assert follow(shop, "revision=1")["State"] == "pending"
    shop.release(web=spec("web:2", UpdateConfig=RETURNS))
    states = [follow(shop, f"revision={n}")["State"] for n in (1, 2, 3)]
    assert states == ["superseded", "succeeded", "superseded"]
    shop.release(web=spec("crashes:1", UpdateConfig=RETURNS))
    assert [follow(shop, f"revision={n}")["State"] for n in (2, 3)] == ["succeeded", "rolled back"]
    assert shop.release(web=spec("web:2", UpdateConfig=RETURNS)) == "succeeded"


@pytest.mark.parametrize("condition", ["started", "healthy", "completed"])
def test_dependency_without_replicas_is_met(shop, condition):
    web = spec("web:1", labels={"depends-on": f"report:{condition}"})
    assert shop.release(report=spec("web:2", replicas=0), web=web) == "succeeded"
    assert shop.list_running() == ["web:1"]


def test_scaling_a_dependency_to_0_ends_the_wait(shop):
    shop.deploy(report=spec("web:2", where=NOWHERE), web=spec("web:1", labels={"depends-on": "report"}))
    shop.sleep(3)
    shop.scale(report=0)
    shop.sleep(3)
    assert shop.list_running() == ["web:1"]


def write(shop, wanted):
    """Update the service as our clients do, and return the query with which they wait."""
    target = f"/services/shop_web/update?version={shop.get_service('web').version}&startable=1"
    return f"change={shop.call('POST', target, wanted | {'Name': 'shop_web'})['Change']}"


def test_change_of_a_service_is_followed_by_its_number(shop):
    created = shop.call("POST", "/services/create?startable=1", spec("web:1") | {"Name": "shop_web"})
    shop.sleep(7)
    assert follow(shop, f"change={created['Change']}")["State"] == "succeeded"
    scaled = write(shop, spec("web:1", replicas=2))
    assert follow(shop, scaled)["State"] == "pending"
    broken = write(shop, spec("crashes:1", UpdateConfig=RETURNS))
    shop.sleep(20)
    states = [follow(shop, query)["State"] for query in (scaled, broken, "change=99")]
    assert states == ["superseded", "rolled back", "pending"]
    assert follow(shop, broken)["Message"].startswith("revision 2 of service shop_web was rolled back")


def test_scaling_supersedes_another_one(shop):
    shop.release(web="web:1")
    first = write(shop, spec("web:1", replicas=3))
    write(shop, spec("web:1", replicas=2))
    assert follow(shop, first)["State"] == "superseded"


@pytest.mark.parametrize(("image", "state"), [("web:2", "succeeded"), ("crashes:1", "failed")])
def test_deployment_ends_although_the_previous_release_has_dropped_its_numbers(shop, image, state):
    shop.release(web="web:1")
    change = shop.deploy(web=image)
    stack = shop.store.stacks.get("shop")
    *earlier, last = stack.deployments
    last = replace(last, services={name: replace(one, change=0) for name, one in last.services.items()})
    shop.put(replace(shop.get_service("web"), change=None), replace(stack, deployments=(*earlier, last)))
    assert (shop.wait(change)["State"], shop.get_result().state) == (state, state)


def test_start_that_follows_a_scaling_is_awaited_with_it(shop):
    shop.release(web="web:1", api="web:1")
    shop.control("stop")
    shop.sleep(2)
    body = {
        "Change": shop.control("scale", Replicas={"shop_web": 2})["Change"],
        "Services": ["shop_web", "shop_api"],
    }
    shop.sleep(1)
    shop.control("start")
    states = []
    for _ in range(2):
        states.append(shop.call("POST", "/swarm-agent/services/control/progress", body)["Outcome"]["State"])
        shop.sleep(8)
    assert states == ["pending", "succeeded"]


def test_numbers_of_changes_are_no_part_of_a_stacks_digest(shop):
    shop.release(web="web:1")
    shop.deploy(web="web:2", guarded=True)
    stack = shop.store.stacks.get("shop")
    encoded = msgspec.msgpack.encode(stack).replace(b"\xa6change", b"\xa6unread")
    dropped = msgspec.msgpack.decode(encoded, type=type(stack))
    assert dropped != stack
    assert len({sum(SnapshotView(1, 1, 9, [[row]]).digests()) for row in (stack, dropped)}) == 1


def test_migration_that_is_scaled_to_0_is_awaited_while_it_runs(shop):
    shop.deploy(job=spec("exits:9", restart="none"), web=spec("web:1", labels=AFTER_JOB))
    shop.sleep(3)
    shop.scale(job=0)
    shop.sleep(3)
    assert shop.list_running() == ["exits:9"]
    shop.sleep(6)
    assert shop.list_running() == ["web:1"]
