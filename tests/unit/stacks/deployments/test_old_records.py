"""The results that the conversion infers for records that have only sentences.

The recorded swarms have few such histories, so these tests remove the results from new ones.
"""

import pytest
from msgspec.structs import replace

from swarm_agent.stacks.migrations import convert_deployments
from tests.unit.stacks.deployments.shop import JOB, spec


def convert(shop):
    """The latest deployment also loses its sentence, which only the next one wrote."""
    stack = shop.store.stacks.get("shop")
    old = [
        replace(one, blamed="", services={name: replace(s, result=None) for name, s in one.services.items()})
        for one in stack.deployments
    ]
    old[-1] = replace(old[-1], failure="")
    converted = convert_deployments(shop.store, replace(stack, deployments=tuple(old)), shop.now())
    assert convert_deployments(shop.store, converted, shop.now()) == converted
    shop.put(converted)


def test_rollback_skips_a_failure_also_where_it_was_inherited(shop):
    shop.release(web="web:1", api="web:1")
    shop.release(web="crashes:1", api="web:1")
    shop.release(web="crashes:1", api="web:2")
    shop.release(web="web:2", api="web:2")
    convert(shop)
    assert shop.preview()["Warnings"] == [
        "deployment 2 is skipped, because it has failed",
        "deployment 3 is skipped, because it has the shop_web that failed in deployment 2",
    ]


@pytest.mark.parametrize(("later", "state"), [("crashes:1", "failed"), ("web:1", None)])
def test_failure_that_still_runs_is_inherited_unless_it_works_by_now(shop, later, state):
    shop.release(web="crashes:1")
    shop.release(web="crashes:1", api="web:1")
    shop.behaves_as["crashes:1"] = later
    shop.sleep(100)
    convert(shop)
    assert (shop.get_result() and shop.get_result().state) == state


def test_latest_failure_is_kept_when_the_next_deployment_replaces_it(shop):
    shop.release(web="web:1")
    shop.release(web="crashes:1")
    convert(shop)
    assert "non-zero exit (3)" in shop.list_history("Message")[1]
    shop.release(web="web:2")
    assert shop.preview()["To"] == 1


def test_later_outage_is_no_failure(shop):
    shop.release(web="web:1")
    shop.sleep(61)
    shop.behaves_as["web:1"] = "crashes:1"
    shop.sleep(12)
    convert(shop)
    shop.sleep(10)
    assert shop.list_history() == ["succeeded"]


@pytest.mark.parametrize(("query", "state"), [("", None), ("&rollback=previous", "failed")])
def test_rollback_of_a_service_fails_its_release_but_an_update_leaves_it_unknown(shop, query, state):
    shop.release(web="web:1")
    shop.release(web="web:2")
    shop.update("web", spec("web:1"), query)
    shop.sleep(2)
    convert(shop)
    assert (shop.get_result() and shop.get_result().state) == state


def test_later_run_of_a_job_does_not_count(shop):
    shop.release(job=spec("exits:6", restart="none", Mode=JOB))
    shop.behaves_as["exits:6"] = "crashes:1"
    shop.call("POST", "/swarm-agent/services/shop_job/run")
    shop.sleep(8)
    convert(shop)
    assert shop.get_result("job") is None


def test_running_deployment_still_rolls_back(shop):
    shop.release(web="web:1")
    change = shop.deploy(web="crashes:1", guarded=True)
    convert(shop)
    assert (shop.wait(change)["State"], shop.list_running()) == ("rolled back", ["web:1"])
