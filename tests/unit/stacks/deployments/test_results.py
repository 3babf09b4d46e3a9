"""What the history keeps about a release, and where a rollback therefore returns."""

import pytest
from msgspec.structs import replace

from swarm_agent.core.objects.stored.deployment_records import RouteErrors
from swarm_agent.core.objects.stored.records import Stack
from swarm_agent.stacks.deployments import targets
from tests.unit.stacks.deployments.shop import JOB, Refused, spec

URL = "https://shop.internal"


@pytest.fixture
def with_secret(shop):
    secret = shop.call("POST", "/secrets/create", {"Name": "key", "Data": "eA=="})
    mounted = {"Secrets": [{"SecretID": secret["ID"], "SecretName": "key", "File": {"Name": "key"}}]}
    return lambda image, **labels: spec(image, labels={"secrets": "track", **labels}, Container=mounted)


def rotate(shop, image, behaviour):
    shop.call("POST", "/swarm-agent/secrets/key/versions", {"Data": "eQ=="})
    shop.sleep(1)
    shop.behaves_as[image] = behaviour


def break_route(shop, errors=5, **more):
    service = shop.get_service("web")
    found = RouteErrors(revision_id=service.revision_id, since=shop.now(), url=URL, requests=5, errors=errors)
    shop.put(replace(service, route_errors=replace(found, **more)))


def list_protected(shop):
    return [one.number for one in targets.list_protected(shop.store.stacks.get("shop"))]


def test_failed_deployment_is_skipped_also_where_it_was_inherited(shop):
    shop.release(web="web:1", api="web:1")
    shop.release(web="crashes:1", api="web:1")
    shop.release(web="crashes:1", api="web:2")
    shop.release(web="web:2", api="web:2")
    assert shop.preview()["Warnings"] == [
        "deployment 2 is skipped, because it has failed",
        "deployment 3 is skipped, because it has the shop_web that failed in deployment 2",
    ]
    assert shop.preview(To=3)["To"] == 3
    shop.release(web="web:3", api="web:2")
    assert (shop.preview()["To"], shop.preview()["Warnings"]) == (4, [])


@pytest.mark.parametrize("restart", ["any", "none"])
def test_later_outage_is_no_failure(shop, restart):
    shop.release(web=spec("web:1", restart=restart))
    shop.sleep(61)
    shop.behaves_as["web:1"] = "crashes:1"
    shop.sleep(12)
    shop.deploy(web="web:2")
    assert shop.list_history("State") == ["", ""]


def test_release_that_is_replaced_before_its_decision_is_unproven(shop):
    shop.deploy(web=spec("crashes:1", policy={"Delay": 10**10}))
    shop.sleep(3)
    shop.deploy(web="web:2")
    assert shop.list_history()[0] == "unproven"


@pytest.mark.parametrize("query", ["", "&rollback=previous"])
def test_rollback_of_a_service_fails_its_release_but_an_update_does_not(shop, query):
    shop.release(web="web:1")
    shop.release(web="web:2")
    shop.update("web", spec("web:1"), query)
    shop.sleep(2)
    assert shop.list_history("Message") == ["", query and "service shop_web: it was rolled back on request"]


def test_only_the_deployed_run_of_a_job_counts(shop):
    shop.release(job=spec("crashes:1", restart="none", Mode=JOB))
    shop.release(job=spec("exits:6", restart="none", Mode=JOB))
    shop.behaves_as["exits:6"] = "crashes:1"
    shop.call("POST", "/swarm-agent/services/shop_job/run")
    shop.sleep(8)
    assert shop.list_history("State") == ["failed", ""]


@pytest.mark.parametrize(("image", "state"), [("web:2", ""), ("crashes:1", "failed")])
def test_failure_after_a_rotation_counts_unless_the_release_had_worked(shop, with_secret, image, state):
    shop.release(web=with_secret("web:1"))
    shop.release(web=with_secret(image))
    shop.sleep(0 if state else 61)
    rotate(shop, image, "crashes:1")
    shop.sleep(4)
    assert shop.list_history("State") == ["", state]


def test_rotation_continues_a_pending_release(shop, with_secret):
    change = shop.deploy(web=with_secret("slow:99"))
    shop.sleep(2)
    rotate(shop, "slow:99", "crashes:1")
    shop.sleep(10)
    assert (shop.read(change)["State"], shop.get_result().state) == ("failed", "failed")


def test_repair_by_a_rotation_counts(shop, with_secret):
    shop.release(web=with_secret("crashes:1"))
    rotate(shop, "crashes:1", "web:1")
    assert shop.list_history() == ["failed"]
    shop.sleep(20)
    assert shop.list_history() == ["succeeded"]


def test_failed_release_recovers_only_with_evidence_and_only_in_the_latest_deployment(shop):
    shop.release(web="crashes:1")
    shop.release(web="crashes:1", api="web:1")
    shop.scale(web=0)
    shop.sleep(5)
    assert shop.list_history() == ["failed", "unproven"]
    shop.behaves_as["crashes:1"] = "web:1"
    shop.scale(web=1)
    shop.sleep(20)
    assert shop.list_history() == ["failed", "succeeded"]


def test_stored_success_stays_after_a_crash_and_a_failed_retry(shop):
    change = shop.deploy(web="crashes:20")
    shop.wait(change)
    shop.behaves_as["crashes:20"] = "crashes:1"
    shop.sleep(15)
    assert shop.release(web="crashes:20", retry=True) == "failed"
    assert (shop.read(change)["State"], shop.list_history()) == ("succeeded", ["succeeded"])


def test_deployment_lists_the_numbers_of_its_changes(shop):
    shop.release(web="web:1", api="web:1")
    shop.deploy(web="web:2", api="web:1")
    listed = {
        name: one.change for name, one in shop.store.stacks.get("shop").deployments[-1].services.items()
    }
    assert listed == {"shop_web": 2, "shop_api": 1}
    assert [shop.get_service(name).change.number for name in ("web", "api")] == [2, 1]


def test_success_outlives_the_next_change_even_if_it_was_not_stored(shop):
    shop.watcher.cancel()
    shop.deploy(web="web:1")
    shop.sleep(10)
    shop.update("web", spec("crashes:1"))
    assert shop.list_history() == ["succeeded"]


def test_successes_are_one_write(shop):
    change, writes = shop.deploy(web="web:1", api="slow:20"), []
    shop.store.watch(lambda index, _changes: writes.append(index), Stack)
    shop.wait(change)
    assert len(writes) == 1


@pytest.mark.parametrize(("label", "state"), [("fail", "failed"), ("warn", "succeeded")])
def test_failing_requests_are_stored_with_their_route(shop, label, state):
    change = shop.deploy(web=spec("web:1", labels={"update.route-errors": label}))
    break_route(shop, errors=0)
    shop.sleep(10)
    assert shop.read(change)["State"] == "pending"
    break_route(shop)
    assert shop.wait(change)["State"] == state
    assert (shop.get_result().cause, shop.get_result().route) == ("route_errors", URL)
    shop.sleep(61)
    shop.put(replace(shop.get_service("web"), route_errors=None))
    assert [(one["State"], one["Route"]) for one in shop.list_history("Results")[0]] == [("succeeded", "")]


def test_rotation_does_not_repair_failing_requests(shop, with_secret):
    web = with_secret("web:1", **{"update.route-errors": "fail"})
    shop.deploy(web=web)
    break_route(shop)
    shop.sleep(61)
    assert shop.list_history() == ["failed"]
    rotate(shop, "web:1", "web:1")
    break_route(shop, broken_by="outage")
    shop.sleep(70)
    shop.deploy(web=web, api="web:1")
    assert shop.list_history()[0] == "failed"
    assert shop.get_result().state == "unproven"


@pytest.mark.parametrize(("replicas", "state"), [(0, "succeeded"), (1, "unproven")])
def test_pending_release_that_is_changed_by_hand(shop, replicas, state):
    shop.deploy(web=spec("web:1", replicas=replicas))
    shop.update("web", spec("web:2"))
    shop.sleep(10)
    assert shop.get_result().state == state


def test_second_rollback_undoes_the_first_although_that_replaced_an_undecided_release(shop):
    shop.release(web="web:1")
    shop.deploy(web="web:2")
    shop.sleep(3)
    assert (shop.roll_back(), shop.list_running()) == ("succeeded", ["web:1"])
    warning = "deployment 2 was replaced before shop_web had worked, but a second rollback undoes the first"
    assert shop.preview()["Warnings"] == [warning]
    assert (shop.roll_back(), shop.list_running()) == ("succeeded", ["web:2"])


def test_rollback_without_a_target_is_refused(shop):
    shop.release(web="crashes:1")
    with pytest.raises(Refused, match="has no earlier deployment"):
        shop.preview()
    shop.deploy(web="slow:99")
    with pytest.raises(Refused, match="the previous deployment, 1, has failed: no good earlier"):
        shop.preview()
    shop.release(web="web:1")
    warning = "deployment 2 was replaced before shop_web had worked, but no recent deployment worked better"
    assert shop.preview()["Warnings"] == [warning]
    shop.release(web="crashes:1")
    shop.roll_back()
    with pytest.raises(Refused, match=r"4, has failed: .* \(restorable: 2, 3\); unproven: 2$"):
        shop.preview()
    with pytest.raises(Refused, match="has no deployment 9"):
        shop.preview(To=9)


def test_last_good_deployment_stays_restorable(shop):
    shop.release(web="web:1")
    shop.release(web="web:2")
    assert list_protected(shop) == [2]
    shop.sleep(61)
    for number in range(7):
        shop.release(web=f"crashes:{1 + number % 2}")
    assert (shop.preview()["To"], shop.list_history("Restorable")[:4]) == (2, [False, True, False, True])
    with pytest.raises(Refused, match="deployment 1 of stack shop is no longer kept"):
        shop.preview(To=1)


def test_last_success_protects_its_secrets(shop, with_secret):
    shop.release(web=with_secret("web:1"))
    shop.deploy(web="slow:99")
    assert list_protected(shop) == [1]
    (secret,) = shop.store.secrets.all()
    needing = [targets.list_needing_stacks(shop.store, one, shop.now()) for one in (secret.id, "0", "z")]
    assert needing == [{1: {"shop"}}, {}, {}]


@pytest.mark.parametrize(("count", "target"), [(6, 1), (7, 8)])
def test_broken_service_takes_the_others_back_by_at_most_five(shop, count, target):
    shop.release(web="web:0", api="web:0")
    for number in range(count + 1):
        shop.release(web=f"web:{number}", api=spec("crashes:1", restart="none"))
    assert shop.preview()["To"] == target


def test_undecided_release_is_skipped_although_another_service_never_worked(shop):
    for image in ("web:1", "web:2", "slow:99", "web:3"):
        shop.deploy(web=image, api=spec("crashes:1", restart="none"))
        shop.sleep(10)
    assert shop.preview()["To"] == 2


def test_pending_release_that_stays_is_no_defect(shop):
    shop.release(web="web:1")
    shop.deploy(web="slow:99")
    shop.release(web="slow:99", api="web:1")
    assert (shop.preview()["To"], shop.preview()["Warnings"]) == (2, [])


def test_failed_job_of_an_earlier_deployment_counts_only_if_it_held_a_service(shop):
    job = spec("crashes:1", restart="none", Mode=JOB)
    shop.release(job=job)
    shop.release(job=job, web="web:1")
    shop.release(job=job, web=spec("web:2", labels={"depends-on": "job:completed"}))
    shop.deploy(job=job, web="web:3")
    assert shop.preview()["Warnings"] == ["deployment 3 is skipped, because it never started shop_web"]


def test_automatic_rollback_goes_further_only_for_a_bad_release_that_it_would_restore(shop):
    def find_target(**services):
        shop.deploy(**services)
        return shop.store.stacks.get("shop").deployments[-1].returns_to

    shop.release(web="web:1", api="web:1")
    shop.release(web="crashes:1", api="web:1")
    assert find_target(web="crashes:1", api="web:2", guarded=True) == 0
    assert find_target(web="slow:99", api="web:2", guarded=True) == 1
    assert find_target(web="slow:99", api="web:3", guarded=True) == 1
    assert find_target(web="web:2", api="web:3") == 0


def find_change_by_hand(shop, changed):
    """Make a deployment 2 that succeeds at once, and leaves a recent change of ``web`` alone."""
    shop.release(web="web:1")
    shop.sleep(61)
    shop.update("web", changed)
    shop.sleep(1)
    shop.deploy(web=changed, api=spec("web:1", replicas=0))


@pytest.mark.parametrize("guarded", [False, True])
@pytest.mark.parametrize("monitor", [1, 30])
@pytest.mark.parametrize(("image", "target"), [("web:2", 2), ("slow:99", 1), ("crashes:2", 1)])
def test_undecided_change_by_hand_spoils_a_deployment_unless_it_runs(shop, guarded, monitor, image, target):
    find_change_by_hand(shop, spec(image, UpdateConfig={"Monitor": monitor * 10**9}))
    shop.sleep(1)
    shop.deploy(web="crashes:1", api=spec("web:1", replicas=0), guarded=guarded)
    assert shop.get_result(index=1).state != "succeeded"
    assert 1 in list_protected(shop)
    returns_to = shop.store.stacks.get("shop").deployments[-1].returns_to
    assert (returns_to or 2 if guarded else shop.preview()["To"]) == target


@pytest.mark.parametrize(("image", "target"), [("web:2", 2), ("crashes:4", 1)])
def test_found_change_that_is_replaced_by_hand_counts_unless_it_has_crashed(shop, image, target):
    update = {"Monitor": 30 * 10**9, "FailureAction": "continue"}
    find_change_by_hand(shop, spec(image, UpdateConfig=update))
    shop.sleep(4)
    shop.update("web", spec("web:3"))
    shop.deploy(web="crashes:1", api=spec("web:1", replicas=0))
    assert shop.preview()["To"] == target


def test_later_failure_of_a_found_change_spoils_the_deployment_that_found_it(shop):
    changed = spec("crashes:10", UpdateConfig={"Monitor": 30 * 10**9})
    find_change_by_hand(shop, changed)
    shop.deploy(web=changed, api="web:1")
    shop.sleep(15)
    assert shop.preview()["To"] == 1


def test_deployment_that_found_a_broken_change_counts_towards_the_five(shop):
    shop.release(web="web:0", api="web:0")
    for number in range(1, 8):
        broken = spec("crashes:1" if number < 6 else "crashes:2", restart="none")
        if number in (1, 6):  # the first of these deployments loses its results, and then counts anyway
            shop.update("api", broken)
        shop.release(web=f"web:{number}", api=broken)
    assert shop.preview()["To"] == 7


def test_late_rollback_of_a_service_is_stored_before_a_rotation_hides_it(shop, with_secret):
    shop.release(web=with_secret("web:1"))
    shop.release(web=with_secret("web:2"))
    shop.sleep(70)
    shop.update("web", with_secret("web:1"), "&rollback=previous")
    shop.sleep(10)
    rotate(shop, "web:1", "web:1")
    assert (shop.get_result().state, shop.get_result().cause) == ("failed", "requested")
