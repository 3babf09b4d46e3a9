"""``/metrics``: what is served is Prometheus' text format 0.0.4."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import msgspec
import pytest

from swarm_agent.core.agent.conditions import LocalConditions
from swarm_agent.core.agent.usage.cgroups import UsageCounters
from swarm_agent.core.agent.usage.usage_sampler import UsageReading
from swarm_agent.core.control.loop import ControlLoop
from swarm_agent.core.objects.enums import NodeState, TaskState
from swarm_agent.core.objects.samples import NodeSample, UsageSample
from swarm_agent.core.objects.spec.specs import (
    ContainerSpec,
    Limits,
    Mount,
    Reservations,
    Resources,
    TaskTemplate,
)
from swarm_agent.core.objects.stored.records import UpdateStatus
from swarm_agent.core.objects.stored.volume_records import ManagedVolume, VolumeBackup
from swarm_agent.core.raft import Member, RaftStatus
from swarm_agent.core.raft.latency import LatencyHistogram
from swarm_agent.core.store import ApplyResult, Group
from swarm_agent.core.system.stalls import LagWatcher
from swarm_agent.diagnostics.findings.task_counts import TaskCount
from swarm_agent.diagnostics.leader.doctor import Doctor
from swarm_agent.diagnostics.metrics.losses import LossCount
from swarm_agent.diagnostics.metrics.manager_metrics import ManagerMetrics
from swarm_agent.diagnostics.metrics.metrics import METRICS, Metric, render
from swarm_agent.diagnostics.metrics.server import ObserveServer
from swarm_agent.https.node.part import NodeRoutes
from swarm_agent.status.findings import finding
from swarm_agent.wiring.control import CONTROL
from tests.lib.prometheus import Family, parse
from tests.lib.scheduler_fixture import SchedulerFixture


async def _refused(groups: tuple[Group, ...]) -> ApplyResult:
    raise AssertionError(groups)


def _manager(*, leads: bool) -> Any:
    cluster = SchedulerFixture()
    for name, state, expiry in (("one", NodeState.READY, 9), ("two", NodeState.DOWN, 5)):
        node = cluster.node(name, state=state)
        cluster.write(msgspec.structs.replace(node, cert_not_after=expiry * 10**9))
    web = cluster.service("web", labels={"http.hosts": "shop.example.com", "http.port": "80"})
    cluster.write(msgspec.structs.replace(web, update_status=UpdateStatus(state="updating", message="")))
    backup = {"repository": "/backups", "secret": "password", "consistency": "stop"}
    labels = {f"volume.backup.{key}": text for key, text in backup.items()}
    mounts = (Mount(type="volume", source="data", target="/data"),)
    cluster.service("db", labels=labels, container_spec=ContainerSpec(image="db:1", mounts=mounts))
    last = VolumeBackup(id="5cbcea09", at=8 * 10**9, size=300)
    cluster.write(ManagedVolume(id="data", owner=node.id, epoch=3, replicated=True, last_backup=last))
    first, *others = cluster.place("web", 3)
    cluster.end(first, TaskState.FAILED)
    usage = NodeSample(UsageSample(), {task.id: UsageSample(memory=100) for task in (first, *others)})
    status = RaftStatus(
        raft_id=1,
        role="leader" if leads else "follower",
        term=7,
        leader=Member(raft_id=1, node_id="one", addr="192.0.2.1:7946"),
        commit=40,
        applied=39,
        last_index=41,
        snapshot_index=0,
        members=(Member(raft_id=1, node_id="one", addr="192.0.2.1:7946"),),
        peers=(),
        removed=False,
        missed_ticks=3,
        failure="",
    )
    duties = SimpleNamespace(
        control=ControlLoop(cluster.store, _refused, lambda: "id", CONTROL),
        dispatcher=SimpleNamespace(sessions={"one": object(), "two": object()}),
        get_samples=lambda: {"one": usage},
        parts={
            Doctor: SimpleNamespace(
                counts=lambda: {"NODE_DOWN": 1, "PORT_HELD": 0},
                examined_at=12.5,
                count_tasks=lambda: {"web": TaskCount(3, 2, 7)},
                list_unmuted=lambda: [
                    finding("NODE_DOWN", "two", "", ""),
                    finding("PORT_HELD", "one", "80", "", service="web"),
                    finding("PORT_HELD", "two", "80", "", service="web", severity="critical"),
                ],
            )
        },
    )
    latency = LatencyHistogram()
    for seconds in (0.004, 0.005, 0.006, 11.0):
        latency.add(seconds)
    return SimpleNamespace(
        replica=SimpleNamespace(
            raft=SimpleNamespace(latency=latency), status=status, leadership=duties if leads else None
        ),
        store=cluster.store,
        backed_up_at=7 * 10**9,
    )


def _member(manager: Any = None, *, node_id: str = "n1", swarm_id: str = "s1") -> Any:
    size = {"nano_cpus": 10**9, "memory_bytes": 512}
    template = TaskTemplate(resources=Resources(limits=Limits(**size), reservations=Reservations(**size)))
    runners = {
        str(number): SimpleNamespace(
            status=SimpleNamespace(state=state),
            task=SimpleNamespace(service_name="web", slot=number + 1),
            controller=SimpleNamespace(revision=SimpleNamespace(template=template)),
        )
        for number, state in enumerate((TaskState.RUNNING, TaskState.RUNNING, TaskState.PREPARING))
    }
    return SimpleNamespace(
        parts={
            NodeRoutes: SimpleNamespace(
                proxy=SimpleNamespace(
                    view=SimpleNamespace(routes=[SimpleNamespace(service_id="s", service_name="web")]),
                    meter=SimpleNamespace(totals={("s", ""): (2, 1, 0.5), ("s", "0"): (2, 1, 0.5)}),
                ),
            )
        },
        workload=SimpleNamespace(
            worker=SimpleNamespace(runners=runners),
            usage=SimpleNamespace(
                latest=UsageReading(UsageCounters(), {"0": UsageCounters(25 * 10**8, 1)}, 1, 2)
            ),
        ),
        membership=SimpleNamespace(node_id=node_id, cluster_id=swarm_id),
        session=SimpleNamespace(connected=SimpleNamespace(is_set=lambda: True)),
        manager=manager,
        conditions=LocalConditions(),
    )


def page(member: Any) -> str:
    """What a scrape gets from a node with this membership; ``None``: outside any swarm."""
    manager = getattr(member, "manager", None)
    observed: Any = SimpleNamespace(
        member=member,
        lag=LagWatcher(lambda: False),
        is_manager=manager is not None,
        is_leader=manager is not None and manager.replica.leadership is not None,
    )
    server = ObserveServer(observed, "")
    counted: Any = SimpleNamespace(count=lambda _: LossCount(1, 2))
    server.of_manager = ManagerMetrics()
    server.of_manager.losses = counted
    status, kind, text = server._answer("/metrics")
    assert (status, kind) == (200, "text/plain; version=0.0.4; charset=utf-8")
    return text


def value(found: dict[str, Family], name: str, **labels: str) -> float:
    return found[name].samples[tuple(sorted(labels.items()))]


def test_a_leader_serves_every_declared_metric() -> None:
    found = parse(page(_member(_manager(leads=True))))
    assert {
        name: (family.kind, family.help) for name, family in found.items() if name.startswith("swarm_")
    } == {name: (metric.kind, metric.help) for name, metric in METRICS.items()}
    assert value(found, "swarm_manager_leader") == 1
    assert value(found, "swarm_raft_term") == 7
    assert value(found, "swarm_volume_epoch", volume="data") == 3
    assert value(found, "swarm_volume_last_backup_timestamp_seconds", volume="data") == 8
    assert value(found, "swarm_task_cpu_usage_seconds_total", service="web", slot="1", task_id="0") == 2.5
    assert value(found, "swarm_service_memory_usage_bytes", service="web") == 200
    assert value(found, "swarm_raft_missed_ticks_total") == 3
    assert found["swarm_manager_nodes"].samples == {(("state", "ready"),): 1, (("state", "down"),): 1}
    assert found["swarm_manager_tasks_total"].samples == {
        (("state", "assigned"),): 2,
        (("state", "failed"),): 1,
    }
    assert found["swarm_agent_tasks"].samples == {(("state", "running"),): 2, (("state", "preparing"),): 1}
    assert found["swarm_manager_service_updates"].samples == {(("state", "updating"),): 1}
    assert value(found, "swarm_manager_first_certificate_expiry_timestamp_seconds") == 9, (
        "of nodes that are up"
    )
    assert (value(found, "swarm_hosts_that_may_be_lost"), value(found, "swarm_hosts_up")) == (1, 2)
    latency = "swarm_raft_transaction_latency_seconds"
    assert [value(found, latency, _of="bucket", le=le) for le in ("0.005", "0.01", "10", "+Inf")] == [
        2,
        3,
        3,
        4,
    ]
    assert value(found, latency, _of="count") == 4
    assert value(found, latency, _of="sum") == pytest.approx(11.015)
    assert value(found, "swarm_manager_sessions") == 2
    assert value(found, "swarm_doctor_findings", code="NODE_DOWN") == 1
    names = ("desired_tasks", "running_tasks", "restarts_total")
    assert [value(found, f"swarm_service_{name}", service="web") for name in names] == [3, 2, 7]
    assert found["swarm_service_findings"].samples == {
        (("code", "PORT_HELD"), ("service", "web"), ("severity", "critical")): 2
    }


def test_every_role_serves_its_share() -> None:
    outside = set(parse(page(None)))
    worker = set(parse(page(_member())))
    follower = set(parse(page(_member(_manager(leads=False)))))
    leader = set(parse(page(_member(_manager(leads=True)))))
    assert outside < worker < follower < leader
    assert "swarm_agent_info" in outside
    assert "swarm_node_info" in worker - outside
    assert "swarm_raft_term" in follower - worker
    assert "swarm_control_passes_total" in leader - follower


def test_a_metric_without_samples_is_left_out() -> None:
    member = _member()
    member.workload.worker.runners = {}
    assert "swarm_agent_tasks" not in parse(page(member))


@pytest.mark.parametrize("odd", ['a"b', "a\\b", "a\nb", 'a\\"\n', "\\n", 'x",state="y', "ü"])
def test_values_of_labels_come_back_as_they_were(odd: str) -> None:
    found = parse(page(_member(node_id=odd, swarm_id="s")))
    assert list(found["swarm_node_info"].samples) == [(("node_id", odd), ("swarm_id", "s"))]


def test_values_of_a_label_that_is_counted_by_are_escaped_and_sorted(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("swarm_agent.diagnostics.metrics.metrics.METRICS", {})
    metric = Metric("things", "gauge", 'a \\ in a\nhelp with "quotes"')
    text = render([metric.sample_by("kind", {'b"': 2, "a\\": 0.5})])
    assert text.splitlines()[2:4] == ['things{kind="a\\\\"} 0.5', 'things{kind="b\\""} 2.0']
    assert parse(text)["things"].help == 'a \\ in a\nhelp with "quotes"'


@pytest.mark.parametrize(
    ("name", "kind"),
    [("things", "counter"), ("Things", "gauge"), ("", "gauge"), ("swarm_agent_info", "gauge")],
)
def test_a_bad_declaration_is_refused(name: str, kind: str) -> None:
    with pytest.raises(ValueError, match=r"_total|already"):
        Metric(name, kind, "text")


def test_process_metrics_are_served() -> None:
    assert value(parse(page(None)), "process_resident_memory_bytes") > 0
