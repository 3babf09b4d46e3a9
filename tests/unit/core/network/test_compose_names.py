"""Names with the label ``names: compose``, and names with dots: from the store to the plan and DNS."""

import pytest
from msgspec.structs import replace

from swarm_agent.core.network.dns import dnswire
from swarm_agent.core.network.model.plan import plan
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.spec import specs
from swarm_agent.core.objects.stored import records
from tests.lib.told_network import told_view
from tests.unit.core.network.test_stack_names import build_service, build_store, resolve  # noqa: F401

STARTING, RUNNING = TaskState.STARTING, TaskState.RUNNING
VIP, FIRST, SECOND = "10.0.2.3", "10.0.2.103", "10.0.2.104"


def build(*states, names="compose", vip=True, desired=RUNNING, is_client=False, pids=(7, 7), **more):
    """Service shop_db has one task in each of these states. With ``is_client``, the first is the client."""
    revision, service, task = build_service("shop_db", 3, ["own"], vip=vip, hostname="db{{.Task.Slot}}")
    spec = replace(
        service.spec,
        labels={**service.spec.labels, "swarm-agent.names": names},
        mode=specs.ServiceMode(replicated=specs.Replicated(replicas=len(states))),
    )
    tasks = [
        replace(
            task,
            id=f"t{n}",
            slot=n + 1,
            node_address=f"10.240.4.{2 if is_client and not n else 3 + n}",
            networks=(records.NetworkAddress(network_id="own", address=f"10.0.2.{103 + n}/24"),),
            desired_state=desired,
            status=records.TaskStatus(state=state, container=records.ContainerStatus(pid=pids[n])),
        )
        for n, state in enumerate(states)
    ]
    return build_store(
        revision, replace(service, spec=spec), *tasks, client=None if is_client else "shop_web", **more
    )


def plan_overlay(store):
    return plan(told_view(store, "n1")).overlays["own"]


@pytest.mark.parametrize(
    ("states", "more", "expected"),
    [
        ((STARTING, STARTING), {}, [FIRST, SECOND]),
        ((STARTING, STARTING), {"pids": (0, 7)}, [SECOND]),
        ((STARTING, RUNNING), {}, [SECOND]),
        ((STARTING, TaskState.PREPARING), {}, [FIRST]),
        ((STARTING,), {"desired": TaskState.SHUTDOWN}, []),
        ((STARTING, STARTING), {"names": "swarm"}, []),
    ],
)
def test_starting_tasks_are_used_only_while_none_is_ready(resolve, states, more, expected):  # noqa: F811
    store = build(*states, **more)
    assert sorted(plan_overlay(store).vips[VIP]) == resolve(store, "tasks.db") == expected
    assert resolve(store, "db") == [VIP]
    assert resolve(build(*states, vip=False, **more), "db") == expected


def test_single_replica_without_a_virtual_ip_has_its_name_before_its_process(resolve):  # noqa: F811
    assert resolve(build(STARTING, vip=False, pids=(0,)), "db") == [FIRST]
    assert not plan_overlay(build(STARTING, pids=(0,))).vips[VIP]


def test_host_name_of_a_starting_replica_resolves_beside_a_ready_one(resolve):  # noqa: F811
    assert resolve(build(STARTING, RUNNING), "db1") == [FIRST]


@pytest.mark.parametrize(
    ("states", "names", "sources"),
    [((RUNNING,), "compose", {FIRST: VIP}), ((RUNNING, RUNNING), "compose", {}), ((RUNNING,), "swarm", {})],
)
def test_single_replica_has_its_services_address(resolve, states, names, sources):  # noqa: F811
    store = build(*states, names=names, is_client=True)
    assert plan_overlay(store).sources == sources
    assert resolve(store, "db") == resolve(store, "shop_db.own") == [FIRST if sources else VIP]
    assert resolve(store, "db", dnswire.AAAA) == ["fd00:2::a00:267" if sources else "fd00:2::a00:203"]


def test_names_with_dots_resolve(resolve):  # noqa: F811
    store = build_store(*build_service("shop_wazuh.manager", 3, ["own"]))
    for name in ("wazuh.manager", "shop_wazuh.manager", "wazuh.manager.own"):
        assert resolve(store, name) == [VIP]
        assert resolve(store, f"tasks.{name}") == [FIRST]
