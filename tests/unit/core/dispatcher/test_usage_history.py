"""The leader's record of resource usage."""

import pytest
from msgspec.structs import replace

from swarm_agent.core.dispatcher import usage_history
from swarm_agent.core.dispatcher.usage_history import UsageHistory
from swarm_agent.core.objects.samples import (
    ALL_TASKS,
    NodeSample,
    RequestStreak,
    TrafficSample,
    UsagePoint,
    UsageSample,
)
from swarm_agent.core.objects.spec.specs import NodeSpec
from tests.lib.direct_log import DirectLog, make_node
from tests.lib.model_cluster import ModelCluster
from tests.lib.specs import a_spec


@pytest.fixture
def swarm():
    cluster = ModelCluster.of("n1", "n2")
    cluster.create(a_spec(2))
    cluster.settle()
    return UsageHistory(cluster.store, 0), *cluster.store.tasks.all()


def report(history, task, now, memory=100, node_id=""):
    sample = NodeSample(
        UsageSample(memory=1000), {task.id: UsageSample(cpu_minute=10**9 // 2, memory=memory)}
    )
    history.record(node_id or task.node_id, sample, now)


def test_history_sums_nodes_and_keeps_one_hour(swarm):
    history, one, two = swarm
    for now in range(0, 7200, 10):
        report(history, one, now)
        report(history, two, now + 7)
    for id_, expected in ((one.id, (0.5, 100)), (one.service_id, (1, 200)), (ALL_TASKS, (1, 200))):
        assert [(p.cpu, p.memory) for p in history.get_history(id_, 7199)] == [expected] * 60
    report(history, one, 7200)
    assert history.get_history(one.service_id, 7201)[-1].memory == 200, "an incomplete minute is hidden"


def test_silence_leaves_a_gap(swarm):
    history, one, _ = swarm
    for now in (0, 60, 120, 3600, 3780):
        report(history, one, now)
    assert [point.age for point in history.get_history(one.id, 3800)] == [200, 20]
    assert history.get_latest(3800)
    assert not history.get_latest(3830)
    assert not history.get_history(one.id, 7400)


def test_foreign_tasks_and_negative_values_are_ignored(swarm):
    history, one, two = swarm
    report(history, one, 0, node_id=two.node_id)
    report(history, one, 0, memory=-5)
    assert [sample.tasks for sample in history.get_latest(1).values()] == [{}, {}]


def test_traffic_is_taken_only_from_proxy_hosts_and_only_if_valid():
    cluster = ModelCluster.of("n1", "n2")
    cluster.create(a_spec(2))
    cluster.settle()
    (one, two), (proxy, other) = cluster.store.tasks.all(), cluster.store.nodes.all()
    cluster.store.nodes.put(replace(proxy, spec=replace(proxy.spec, labels={"swarm-agent.proxy": "true"})))
    history, valid = UsageHistory(cluster.store, 0), TrafficSample(2, 1, 0.1)
    routes = {one.service_id: valid, "removed": valid}
    targets = {one.id: valid, two.id: TrafficSample(float("nan"))}
    for node in (proxy, other):
        history.record(node.id, NodeSample(UsageSample(), routes=routes, targets=targets), 0)
    latest = [(sample.routes, sample.targets) for sample in history.get_latest(1).values()]
    assert latest == [({one.service_id: valid}, {one.id: valid}), ({}, {})]


def test_task_histories_are_bounded(swarm, monkeypatch):
    monkeypatch.setattr(usage_history, "USAGE_TASK_SERIES", 1)
    history, one, two = swarm
    report(history, one, 0)
    report(history, two, 0)
    assert [len(history.get_history(task.id, 30)) for task in (one, two)] == [1, 0]
    report(history, two, 120)
    assert [len(history.get_history(task.id, 150)) for task in (one, two)] == [0, 1]


@pytest.mark.parametrize(
    ("fields", "is_valid"),
    [
        ({}, True),
        *(({name: 3}, True) for name in ("errors", "successes", "refusals")),
        *(({name: 4}, False) for name in ("errors", "successes", "refusals")),
        *(({name: -1}, False) for name in ("errors", "successes", "refusals", "duration_s", "refusing_s")),
        ({"requests": (1 << 48) - 1}, True),
        ({"requests": 1 << 48}, False),
        ({"duration_s": 1e9}, False),
    ],
)
def test_valid_streaks_of_a_proxy_are_kept_and_aged(fields, is_valid):
    proxy = make_node("proxy", spec=NodeSpec(labels={"swarm-agent.proxy": "true"}))
    history = UsageHistory(DirectLog(proxy, make_node("other")).store, 0)
    streak = replace(RequestStreak("s", "t1", requests=3, errors=0, idle_s=2), **fields)
    for node_id in ("proxy", "other"):
        history.record(node_id, NodeSample(UsageSample(), streaks=(streak,)), 10)
    found = {id_: sample.streaks for id_, sample in history.get_latest(15).items()}
    assert found == {"proxy": (replace(streak, idle_s=7),) if is_valid else (), "other": ()}


def test_history_counts_from_the_start_of_the_leadership():
    history = UsageHistory(DirectLog(make_node()).store, 1030)
    for now, memory in ((1030, 1), (1089, 2), (1090, 3)):
        history.record("n1", NodeSample(UsageSample(cpu_minute=123_456_789, memory=memory)), now)
    for invalid in (NodeSample(UsageSample(memory=-1)), NodeSample(UsageSample(), disk_free=-1)):
        history.record("n1", invalid, 1150)
    history.record("removed", NodeSample(UsageSample()), 1150)
    assert history.get_history("n1", 1104) == (UsagePoint(74, 0.1235, 1),)
    assert history.get_history("n1", 1105) == (UsagePoint(75, 0.1235, 1), UsagePoint(15, 0.1235, 3))
    assert [list(history.get_latest(now)) for now in (1124.9, 1125)] == [["n1"], []]
    history.forget("n1")
    assert (history.get_history("n1", 1105), history.get_latest(1105)) == ((), {})
