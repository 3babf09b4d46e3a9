"""Where a request from outside ends: nowhere in a healthy swarm, and in each other one where the fault is."""

from __future__ import annotations

import ipaddress
from typing import Any, NamedTuple

import pytest

from swarm_agent.core.objects.enums import NodeState
from swarm_agent.core.objects.examination import PathReport, PortReport, Trouble
from swarm_agent.core.objects.ports import PortKey
from swarm_agent.core.objects.spec.specs import EndpointSpec, PortConfig
from swarm_agent.core.objects.stored.records import AnyRecord, NodeStatus, ServiceEndpoint
from swarm_agent.core.store import Group, Put, Store, StoreEntry, encode_entry
from swarm_agent.diagnostics.findings.trace import Hop, trace
from tests.unit.diagnostics.findings.test_doctor import (
    APP,
    CHANGING_ROOT,
    NODES,
    TASK,
    WEB,
    examination,
    replace,
)

FIRST, SECOND = "10.240.4.5", "10.240.8.5"
TASKS = (
    replace(TASK, node_address=FIRST),
    replace(TASK, id="t2", slot=2, node_id="n2", node_address=SECOND),
)
PASSED_ON = PortReport(backends=(FIRST, SECOND), ipv6=True, answers={FIRST: "", SECOND: ""})
CLIENT = "203.0.113.7"


def steps(*rows: AnyRecord, client: str = CLIENT, port: PortKey = ("tcp", 8080), **found: Any) -> list[Hop]:
    """``rows`` replace those of the healthy swarm, ``found`` what its nodes say; None: nothing."""
    changed = {row.id for row in rows}
    stored: list[Any] = [row for row in (*NODES, APP, WEB, CHANGING_ROOT, *TASKS) if row.id not in changed]
    store = Store()
    groups = tuple(Group(row.id, (Put(row, 0),)) for row in (*stored, *rows))
    assert all(store.apply(1, 1, encode_entry(StoreEntry(1, groups))).accepted)
    examined = {f"n{n}": examination(n, port=PASSED_ON) for n in (1, 2, 3)} | found
    answered = {node_id: one for node_id, one in examined.items() if one is not None}
    return list(trace(store, answered, ipaddress.ip_address(client), port))


def ends(*rows: AnyRecord, **more: Any) -> list[tuple[str, str]]:
    return [(step.node, step.says) for step in steps(*rows, **more) if step.ends]


def test_a_request_that_gets_through() -> None:
    passed = "forwards the request to web.1 on h1, web.2 on h2, round-robin"
    assert steps() == [
        Hop("", "service web publishes port 8080/tcp on every node"),
        *(Hop(host, passed) for host in ("h1", "h2", "h3")),
        Hop("", "2 of 2 tasks accept connections on port 80"),
    ]


class Fault(NamedTuple):
    """``says``: the beginning of what is said at ``node``."""

    node: str
    says: str
    more: dict[str, Any] = {}
    rows: tuple[AnyRecord, ...] = ()


def said(number: int, **changes: Any) -> dict[str, Any]:
    return {f"n{number}": examination(number, **{"port": PASSED_ON, **changes})}


DEAF = PortReport(backends=(FIRST, SECOND), ipv6=True, answers={FIRST: "", SECOND: "connection refused"})
LOST = (PathReport(node_id="n1"), PathReport(node_id="n2", latency=0.001, large=True))
NARROW = (PathReport(node_id="n1", latency=0.001), PathReport(node_id="n2", latency=0.001, large=True))
FAULTS = {
    "the node is down": Fault(
        "h3", "is down", {"n3": None}, (replace(NODES[2], status=NodeStatus(state=NodeState.DOWN)),)
    ),
    "its agent hangs": Fault("h3", "did not report", {"n3": None}),
    "a program has the port": Fault(
        "h3", "nginx is bound to the port", said(3, port=PortReport(holder="nginx"))
    ),
    "a firewall drops it": Fault(
        "h3",
        "ufw drops what",
        said(3, troubles=(Trouble(code="FIREWALL_CLOSED", entry="ufw", what="ufw drops what swarm0 sends"),)),
    ),
    "no task is ready": Fault("h3", "refuses the request: it has no ready backend", said(3, port=PortReport())),
    "a path is blocked": Fault("h3", "packets to tasks on h1 are lost", said(3, paths=LOST)),
    "a path is narrow": Fault("h3", "large packets to tasks on h1 are lost", said(3, paths=NARROW)),
    "a program listens elsewhere": Fault(
        "h2", "web.2 on h2 is unreachable on port 80: connection refused", said(2, port=DEAF)
    ),
    "the client has an address of the tasks' network": Fault(
        "", "responses to 10.0.1.6 are misrouted", {"client": "10.0.1.6"}
    ),
    "the client is a task": Fault("", "10.240.4.9 is an address of the swarm's node network", {"client": "10.240.4.9"}),
    "nobody publishes the port": Fault("", "no service publishes port 81/tcp", {"port": ("tcp", 81)}),
    "nor the port of this protocol": Fault("", "no service publishes port 8080/udp", {"port": ("udp", 8080)}),
}  # fmt: skip


@pytest.mark.parametrize("fault", FAULTS)
def test_a_request_ends_at_the_fault(fault: str) -> None:
    node, says, more, rows = FAULTS[fault]
    ((where, what),) = ends(*rows, **more)
    assert (where, what[: len(says)]) == (node, says)


def test_ipv6_that_no_node_serves() -> None:
    assert ends(client="2001:db8::7") == []
    without: dict[str, Any] = {
        f"n{n}": examination(n, port=replace(PASSED_ON, ipv6=False)) for n in (1, 2, 3)
    }
    ((_, what),) = ends(client="2001:db8::7", **without)
    assert "IPv4-only" in what


def test_in_host_mode_other_nodes_rightly_refuse() -> None:
    port = PortConfig(target_port=80, published_port=8080, publish_mode="host", protocol="tcp")
    found: dict[str, Any] = {
        "n1": examination(1, port=PortReport(backends=(FIRST,))),
        "n2": examination(2, port=PortReport(backends=(SECOND,))),
        "n3": examination(3, port=PortReport()),
    }
    told = steps(replace(WEB, endpoint=ServiceEndpoint(ports=(port,))), **found)
    assert [step for step in told if step.ends] == []
    assert [step.says for step in told if step.node] == [
        "forwards the request to web.1 on h1",
        "forwards the request to web.2 on h2",
        "refuses the request: it runs no ready task",
    ]


def test_the_services_options_are_told() -> None:
    labels = {"swarm-agent.balance": "source", "swarm-agent.publish.addresses": "192.0.2.0/24"}
    told = steps(replace(WEB, spec=replace(WEB.spec, labels=labels)))
    how = "by client IP; only at its addresses in 192.0.2.0/24"
    assert [how in step.says for step in told] == [False, True, True, True, False]


def test_who_gets_what_no_service_publishes() -> None:
    told = steps(
        port=("tcp", 81),
        n1=examination(1, port=PortReport(holder="nginx")),
        n2=examination(2, port=PortReport(backends=("10.240.8.9",))),
        n3=examination(3, port=PortReport()),
    )
    assert told[1:] == [
        Hop("h1", "nginx gets the request"),
        Hop("h2", "a standalone container gets the request"),
    ]


def test_a_port_that_the_node_chose() -> None:
    port = PortConfig(target_port=80, publish_mode="host", protocol="tcp")
    chosen = replace(port, published_port=49153)
    task = replace(TASKS[0], status=replace(TASK.status, ports=(chosen,)))
    web = replace(
        WEB, spec=replace(WEB.spec, endpoint_spec=EndpointSpec(ports=(port,))), endpoint=ServiceEndpoint()
    )
    told = steps(web, task, port=("tcp", 49153))
    assert told[0] == Hop("", "service web publishes port 49153/tcp on each node that runs one of its tasks")
