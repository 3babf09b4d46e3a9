"""The benchmarks run rarely, so their records can become invalid unnoticed."""

from tests.bench import dispatcher, usage


def test_each_service_of_the_largest_dispatcher_case_has_its_own_subnet():
    world, case = dispatcher.World(dispatcher.Case(1, 1)), max(dispatcher.CASES)
    networks = [world.service(case, number)[0] for number in range(case.services)]
    assert len({network.subnets for network in networks}) == case.services


def test_leader_stores_the_reports_of_the_usage_benchmark():
    (_, one), (_, ten) = usage.measure_leader(1), usage.measure_leader(10)
    assert ten > 5 * one > 0
