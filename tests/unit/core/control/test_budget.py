"""Where a pass stops a controller that yields, and that a stopped key loses nothing."""

from collections import Counter

import pytest
from msgspec.structs import replace

from swarm_agent.core.control.budget import MAX_COST, PassBudget
from swarm_agent.core.control.controller import Scanned
from swarm_agent.core.control.tasks import make
from swarm_agent.core.control.transaction import Transaction
from swarm_agent.core.objects.spec.specs import Empty, Placement, ReplicatedJob, ServiceMode, UpdateConfig
from tests.lib.model_cluster import ModelCluster
from tests.lib.specs import a_spec


@pytest.fixture
def cluster():
    cluster = ModelCluster.of("n1", "n2", "n3")
    cluster.settle()
    return cluster


@pytest.fixture
def tx(cluster):
    cluster.create(a_spec(0))
    return Transaction(cluster.store, cluster.controllers.memory, cluster.now, cluster.id)


def create_tasks(tx, count):
    (service,) = tx.view.services.all()
    for slot in range(count):
        make(tx, service, slot, cause="create")
        yield


def test_key_that_changes_nothing_is_never_stopped(tx):
    def rewrite_unchanged():
        for _ in range(1000):
            tx.put(tx.view.nodes.get("n1"))
            yield

    budget = PassBudget(tx)
    assert budget.run(rewrite_unchanged())
    assert budget.is_spent


def test_remembered_scan_stops_when_the_budget_is_spent(tx):
    steps = iter([Scanned(MAX_COST // 4)] * 6)
    assert not PassBudget(tx).run(step for step in steps)
    assert len(list(steps)) == 2


@pytest.mark.parametrize(("spent", "least", "most"), [(0, 70, 100), (MAX_COST - 1, 50, 60), (MAX_COST, 1, 3)])
def test_key_gets_a_share_for_its_writes_if_the_pass_had_anything_left(tx, spent, least, most):
    budget = PassBudget(tx)
    budget.charge(spent)
    assert not budget.run(create_tasks(tx, 1000))
    assert least <= len(tx.written) <= most


def test_key_writes_no_more_than_an_entry_may_hold(tx):
    assert not PassBudget(tx, max_writes=3).run(create_tasks(tx, 1000))
    assert len(tx.written) == 3


def test_rows_that_queries_return_count(tx):
    budget = PassBudget(tx)
    list(tx.view.nodes.all())
    list(tx.view.services.by("name", "web"))
    assert budget.cost == 4


def test_more_pending_services_than_a_pass_can_try_are_all_placed(cluster):
    ssd = Placement(constraints=("node.labels.disk==ssd",))
    services = [cluster.create(a_spec(name=f"s{number}", placement=ssd)) for number in range(300)]
    cluster.settle()
    cluster.add_node("n4", labels={"disk": "ssd"})
    cluster.settle()
    assert all(cluster.running(service) for service in services)


def play_story(max_writes):
    """Return the tasks of each image and node after every step."""
    cluster = ModelCluster.of("n1", "n2", "n3")
    cluster.controllers.most = max_writes
    at_once = UpdateConfig(parallelism=0)
    web = cluster.create(a_spec(7, update=at_once))
    agent = cluster.create(a_spec(name="agent", image="agent:1", mode=ServiceMode(global_=Empty())))
    batch = ServiceMode(replicated_job=ReplicatedJob(max_concurrent=6, total_completions=6))
    steps = (
        lambda: None,
        lambda: cluster.update(web, a_spec(12, "web:2", update=at_once)),
        lambda: cluster.update(web, a_spec(6, "web:2", update=at_once)),
        lambda: cluster.set_node("n1", availability="drain"),
        lambda: cluster.write(replace(cluster.service(web), stopped_at=cluster.now)),
        lambda: cluster.create(a_spec(name="batch", image="batch:1", mode=batch)),
        lambda: cluster.remove(agent),
    )
    states = []
    for step in steps:
        step()
        cluster.advance(60)
        tasks = [task for task in cluster.store.tasks.all() if task.ready]
        states.append(Counter((cluster.image_of(task), task.node_id) for task in tasks))
    return states


def test_passes_of_one_write_reach_the_same_states():
    assert play_story(1) == play_story(200)
