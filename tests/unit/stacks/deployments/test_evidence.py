"""A release is good only if a task has shown that it works."""

import msgspec
import pytest

from swarm_agent.core.objects.enums import NodeState
from swarm_agent.core.objects.spec.specs import NodeSpec
from swarm_agent.core.objects.stored.records import NodeStatus
from swarm_agent.core.store import Delete, Group
from swarm_agent.diagnostics.findings import doctor
from tests.unit.stacks.deployments.shop import GLOBAL, JOB, NODE_ID, NOWHERE, SECOND, spec

CONTINUES = {"UpdateConfig": {"FailureAction": "continue"}, "labels": {"update.progress-deadline": "20s"}}
ZONE = {"zone": "b"}


def worker(image, **more):
    return spec(image, restart="on-failure", **more)


def test_release_that_was_scaled_to_0_before_it_ran_is_skipped(shop):
    shop.release(web="web:1")
    shop.deploy(web="slow:999")
    shop.sleep(10)
    shop.scale(web=0)
    shop.sleep(10)
    shop.release(web="web:2")
    assert shop.list_history() == ["succeeded", "unproven", "succeeded"]
    assert shop.preview()["Warnings"] == [
        (
            "deployment 2 is skipped, because it has an unproven shop_web "
            "(no task has worked, and it was scaled to 0)"
        )
    ]


@pytest.mark.parametrize(("image", "state"), [("web:1", "succeeded"), ("crashes:1", "failed")])
def test_unproven_release_is_decided_once_it_has_tasks(shop, image, state):
    assert shop.release(web=spec(image, Mode=GLOBAL, where=NOWHERE)) == "succeeded"
    assert shop.list_warnings() == [
        (
            "the release of service shop_web is unproven, because no task has worked, and no available node "
            "matches it: see swarmctl why shop_web"
        )
    ]
    shop.set_node(spec=NodeSpec(labels=ZONE))
    shop.sleep(1)
    assert (shop.get_result().state, shop.list_warnings()) == ("unproven", [])
    shop.sleep(70)
    assert shop.get_result().state == state


def test_unproven_release_is_skipped_although_another_service_never_worked(shop):
    for image in ("web:1", "web:2", "exits:1", "web:3"):
        shop.release(web=worker(image), api=spec("crashes:1", restart="none"))
    assert shop.preview()["To"] == 2


def test_evidence_outlives_the_tasks(shop):
    shop.release(web="web:1")
    shop.scale(web=0)
    shop.sleep(70)
    assert (shop.list_history(), shop.list_warnings()) == (["succeeded"], [])


def test_automatic_rollback_skips_a_worker_that_exited(shop):
    shop.release(web=worker("web:1"))
    assert shop.release(web=worker("exits:1"), guarded=True) == "succeeded"
    shop.sleep(30)
    assert "is unproven, because it has exited with 0" in shop.list_warnings()[0]
    assert shop.release(web=worker("crashes:1"), guarded=True) == "rolled back"
    assert shop.list_running() == ["web:1"]
    assert shop.list_history() == ["succeeded", "unproven", "rolled back", "succeeded"]


def test_worker_is_remembered_after_its_tasks_are_gone(shop):
    shop.release(web=worker("web:1"))
    for task in list(shop.store.tasks.all()):
        shop.put(msgspec.structs.replace(task, status=msgspec.structs.replace(task.status, started_at=0)))
    for number in range(8):
        shop.release(web=worker(f"exits:{number % 2}"))
    assert shop.list_history() == ["succeeded", *["unproven"] * 8]


def test_rollback_restarts_a_worker_and_a_second_one_undoes_that(shop):
    for image in ("web:1", "exits:1", "exits:2"):
        shop.release(web=worker(image))
    assert (shop.roll_back(), shop.list_running()) == ("succeeded", ["web:1"])
    plan = shop.preview()
    assert (plan["To"], plan["Warnings"][0].endswith("a second rollback undoes the first")) == (3, True)


@pytest.mark.parametrize(
    ("first", "second"),
    [
        (worker("exits:1"), worker("exits:2")),
        (worker("exits:20"), worker("exits:1")),
        (worker("crashes:1"), worker("exits:1")),
        (worker("web:1"), spec("exits:1", restart="none")),
        (worker("web:1"), spec("exits:6", policy={"Delay": 3600 * SECOND})),
        (worker("exits:8", Mode=JOB), worker("exits:1", Mode=JOB)),
        (spec("web:1"), spec("crashes:1", replicas=0)),
        (worker("exits:1", Mode=JOB), worker("crashes:1", Mode=JOB, labels={"schedule": "@manual"})),
    ],
    ids=["seed", "slow seed", "repaired seed", "declared", "timer", "job", "no replicas", "scheduled"],
)
def test_release_is_good_without_a_steady_task(shop, first, second):
    shop.release(web=first)
    shop.sleep(20)
    assert shop.release(web=second) == "succeeded"
    shop.sleep(10)
    assert (shop.get_result().state, shop.list_warnings()) == ("succeeded", [])


def test_task_of_the_previous_deployment_is_evidence_only_after_five_seconds(shop):
    shop.deploy(web="web:1")
    outcome = shop.wait(shop.deploy(web=spec("web:1", labels={"update.progress-deadline": "1m"})))
    assert (outcome["State"], outcome["Seconds"] >= 4) == ("succeeded", True)
    assert shop.list_history() == ["unproven", "succeeded"]


def test_one_steady_replica_is_evidence(shop):
    shop.release(web=worker("web:1", replicas=2))
    shop.behaves_as["web:2", 1] = "exits:1"
    shop.release(web=worker("web:2", replicas=2))
    assert shop.get_result().has_run_steadily


def test_service_without_a_stack_follows_the_same_rules(shop):
    shop.call("POST", "/services/create", worker("web:1") | {"Name": "shop_web"})
    shop.sleep(10)
    shop.update("web", worker("exits:1"))
    shop.sleep(10)
    (found,) = shop.call("GET", "/swarm-agent/progress?services=shop_web&revision=2")
    assert (found["Outcome"]["State"], "is unproven" in found["Warnings"][0]) == ("succeeded", True)


@pytest.mark.parametrize("image", ["web:1", "web:2"])
@pytest.mark.parametrize("more", [{"Mode": GLOBAL}, {}, CONTINUES])
def test_guarded_constraint_that_matches_no_node_is_rolled_back(shop, image, more):
    shop.release(web=spec("web:1", **more))
    outcome = shop.wait(shop.deploy(web=spec(image, where=NOWHERE, **more), guarded=True))
    assert (outcome["State"], outcome["Cause"], shop.list_running()) == ("rolled back", "no_node", ["web:1"])


@pytest.mark.parametrize("case", ["unguarded", "drained", "down", "stopped", "new", "unchanged"])
def test_global_release_without_a_node_is_otherwise_only_unproven(shop, case):
    shop.set_node(spec=NodeSpec(labels=ZONE if case == "unchanged" else {}))
    if case != "new":
        shop.release(web=spec("web:1", Mode=GLOBAL, where=NOWHERE * (case == "unchanged")))
    if case == "drained":
        shop.set_node("other", spec=NodeSpec(labels=ZONE, availability="drain"))
    elif case == "down":
        shop.set_node("other", spec=NodeSpec(labels=ZONE), status=NodeStatus(state=NodeState.DOWN))
    elif case == "stopped":
        shop.control("stop")
    shop.set_node(spec=NodeSpec())
    state = shop.release(web=spec("web:2", Mode=GLOBAL, where=NOWHERE), guarded=case != "unguarded")
    assert (state, shop.list_history()[-1]) == ("succeeded", "unproven")


@pytest.mark.parametrize(("count", "target"), [(6, 1), (7, 7)])
def test_service_that_no_longer_runs_takes_the_others_back_by_at_most_five(shop, count, target):
    shop.release(web="web:0", gpu=spec("web:0", Mode=GLOBAL))
    for number in range(1, count + 1):
        shop.release(web=f"web:{number}", gpu=spec(f"web:{number}", Mode=GLOBAL, where=NOWHERE))
    assert shop.preview()["To"] == target


@pytest.mark.parametrize("first", ["absent", "removed", "unproven"])
def test_service_that_never_ran_takes_no_other_one_back(shop, first):
    def gpu(image):
        return spec(image, Mode=GLOBAL, where=NOWHERE)

    if first == "removed":
        shop.release(web="web:0", gpu=spec("gpu:0", Mode=GLOBAL))
    shop.release(web="web:1", **({"gpu": gpu("gpu:0")} if first == "unproven" else {}))
    shop.release(web="web:2", gpu=gpu("gpu:1"))
    shop.release(web="web:3", gpu=gpu("gpu:1"))
    assert shop.release(web="crashes:1", gpu=gpu("gpu:2"), guarded=True) == "rolled back"
    assert (shop.list_running(), shop.get_result("gpu").state) == (["web:3"], "unproven")
    shop.release(web="web:4", gpu=gpu("gpu:3"))
    plan, previous = shop.preview(), shop.list_history("Number")[-2]
    assert plan["To"] == previous
    warning = f"deployment {previous} has an unproven shop_gpu, but no earlier release of it has worked"
    assert warning in plan["Warnings"]


@pytest.mark.parametrize(("image", "later"), [("web:1", "succeeded"), ("crashes:1", "failed")])
def test_stopped_release_is_unproven_until_it_is_started(shop, image, later):
    shop.release(web="web:1")
    change = shop.deploy(web="slow:999", guarded=True)
    shop.sleep(2)
    shop.control("stop")
    outcome = shop.wait(change)
    assert (outcome["State"], outcome["Results"][0]["State"]) == ("succeeded", "unproven")
    assert shop.list_warnings() == [
        (
            "the release of service shop_web is unproven, because it was stopped before its result was "
            "known: to find out whether it works, run swarmctl start shop_web"
        )
    ]
    shop.behaves_as["slow:999"] = image
    shop.control("start")
    shop.sleep(70)
    assert (shop.get_result().state, shop.list_warnings()) == (later, [])


def test_start_after_a_stop_is_a_change_of_its_own(shop):
    change = shop.deploy(web="slow:30")
    shop.sleep(2)
    shop.control("stop")
    shop.sleep(5)
    assert shop.get_result().state == "unproven"
    shop.control("start")
    assert shop.read(change)["State"] == "superseded"


def test_stop_casts_no_doubt_on_a_proven_release_or_a_service_without_a_stack(shop):
    shop.release(web="web:1")
    shop.call("POST", "/services/create", spec("web:1") | {"Name": "shop_api"})
    shop.sleep(10)
    shop.control("stop")
    shop.sleep(70)
    assert (shop.get_result().state, shop.list_warnings()) == ("succeeded", [])


def list_findings(shop):
    return [one.code for one in doctor.find_in_service(shop.store, shop.get_service("web"), shop.now())]


@pytest.mark.parametrize("has_history", [True, False])
@pytest.mark.parametrize(
    "away", [{"spec": NodeSpec(availability="drain")}, {"status": NodeStatus(state=NodeState.DOWN)}]
)
def test_global_service_that_loses_its_last_node_has_a_finding(shop, away, has_history):
    shop.release(web=spec("web:1", Mode=GLOBAL))
    node = shop.store.nodes.get(NODE_ID)
    shop.set_node(**away)
    shop.sleep(5)
    if not has_history:
        writes = tuple(Delete("task", task.id, task.version) for task in shop.store.tasks.all())
        shop.loop.run_until_complete(shop.propose((Group("tasks", writes),)))
    assert list_findings(shop) == ["SERVICE_NO_NODE"]
    shop.set_node(spec=node.spec, status=node.status)
    shop.sleep(5)
    assert (list_findings(shop), shop.list_running()) == ([], ["web:1"])


@pytest.mark.parametrize("case", ["moved", "switched off", "stopped", "new", "completed"])
def test_global_service_without_a_task_has_a_finding_only_if_it_lacks_its_nodes(shop, case):
    if case != "new":
        shop.release(web=worker("exits:1" if case == "completed" else "web:1", Mode=GLOBAL))
    if case != "switched off":
        shop.set_node("other", spec=NodeSpec(labels=ZONE, availability="drain"))
    if case == "completed":
        shop.set_node(spec=NodeSpec(availability="drain"))
        shop.sleep(5)
    else:
        assert shop.release(web=worker("web:2", Mode=GLOBAL, where=NOWHERE)) == "succeeded"
    if case == "stopped":
        shop.control("stop")
    assert list_findings(shop) == ["SERVICE_NO_NODE"] * (case == "moved")


@pytest.mark.parametrize(("image", "state"), [("web:1", "succeeded"), ("crashes:1", "failed")])
def test_client_gets_no_result_before_it_is_stored(shop, image, state):
    shop.watcher.cancel()
    change = shop.deploy(web=spec(image, restart="none"))
    shop.sleep(20)
    assert shop.read(change)["State"] == "pending"
    shop.store_results()
    assert shop.read(change)["State"] == state


def test_later_outage_fails_a_repetition_but_not_the_deployment(shop):
    change = shop.deploy(web="web:1")
    shop.sleep(70)
    shop.behaves_as["web:1"] = "crashes:1"
    shop.sleep(30)
    assert (shop.read(change)["State"], shop.release(web="web:1")) == ("succeeded", "failed")
    assert shop.list_history() == ["succeeded"]


def test_success_does_not_wait_for_another_deployment_or_a_stopped_service(shop):
    first = shop.deploy(web="web:1")
    shop.deploy(web="web:1", api="slow:999")
    assert shop.wait(first)["Seconds"] < 10
    assert shop.wait(shop.deploy(web="web:2", api="slow:999"))["Seconds"] < 10
    shop.release(web="web:2", api="web:1")
    shop.release(web="web:3", api="web:3")
    shop.control("stop", Services=["shop_api"])
    assert (shop.roll_back(), shop.list_running()) == ("succeeded", ["web:2"])
    assert shop.list_history()[-1] == "unproven"


@pytest.mark.parametrize("order", ["earlier", "later"])
def test_slow_start_in_another_deployment_does_not_delay_a_failure(shop, order):
    first = shop.deploy(api="slow:999") if order == "earlier" else shop.deploy(web="crashes:1")
    second = shop.deploy(api="slow:999", web="crashes:1")
    assert shop.wait(second if order == "earlier" else first)["State"] == "failed"


def test_service_that_waited_for_a_deployment_excuses_its_crashes(shop):
    api = spec("slow:40", labels={"depends-on": "db"})
    shop.deploy(db=spec("web:1", where=NOWHERE), api=api)
    change = shop.deploy(db="web:1", api=api, web="crashes:1")
    shop.sleep(30)
    assert shop.read(change)["State"] == "pending"
    shop.behaves_as["crashes:1"] = "web:1"
    assert shop.wait(change)["State"] == "succeeded"
