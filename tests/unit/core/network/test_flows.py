"""Which tracked connections a change of the plan deletes."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from swarm_agent.core.network.model import flows
from swarm_agent.core.network.model.changes import Cut, SetPorts, SetVips, cuts
from swarm_agent.core.network.model.flows import TrackedFlow
from swarm_agent.core.network.model.plan import NodePlan, OverlayPlan, Plan, PortPlan

NODE = NodePlan(1, "192.0.2.1", 1450, {})
READY, DRAINING, GONE = (str(NODE.subnet[number]) for number in (3, 4, 5))
VIP, CLIENT, HOST = "10.0.1.2", "10.0.1.9", "192.0.2.1"
PORT = PortPlan(8080, (READY,), (DRAINING,))
PORTS = {("tcp", 80): PORT, ("udp", 80): PORT, ("udp", 81): PortPlan(8080, ())}
OVERLAY = OverlayPlan("net", 1, (), 1450, HOST, {DRAINING: "peer"}, (READY,), {VIP: (READY,), "10.0.1.3": ()})


def make_flow(protocol="tcp", destination=VIP, backend=GONE, port=80, client=CLIENT):
    return TrackedFlow(protocol, destination, port, backend, 8080, client)


@pytest.mark.parametrize(
    ("cut", "flow", "is_matched"),
    [
        (Cut("tcp", VIP, backend=GONE), make_flow(), True),
        (Cut("tcp", VIP, backend=GONE), make_flow("sctp"), True),
        (Cut("tcp", VIP, backend=GONE), make_flow("udp"), False),
        (Cut("tcp", VIP, backend=GONE), make_flow(backend=READY), False),
        (Cut("tcp", VIP, backend=GONE), make_flow(destination=HOST), False),
        (Cut("udp", VIP), make_flow("udp"), True),
        (Cut("udp", VIP), make_flow("sctp"), False),
        (Cut("sctp", port=80), make_flow("sctp", port=81), False),
        (Cut("tcp", port=80, backend=GONE), make_flow(), True),
        (Cut("tcp", port=80, backend=GONE), make_flow(port=81), False),
        (Cut("tcp", port=80, backend=GONE), make_flow("sctp"), False),
        (Cut("tcp", backend=GONE), make_flow("sctp"), True),
        (Cut("tcp", backend=GONE), make_flow(destination=GONE, backend=""), True),
        (Cut("tcp", backend=GONE), make_flow(backend=READY, client=GONE), True),
        (Cut("tcp", backend=GONE), make_flow("udp", client=GONE), False),
        (Cut("tcp", backend=GONE), make_flow("sctp", backend=READY, client=GONE), False),
        (Cut("tcp", backend=GONE), make_flow(backend=READY), False),
    ],
)
def test_cut_matches_only_its_flows(cut, flow, is_matched):
    assert flows.match_cuts([cut])(flow) is is_matched


def test_peers_of_a_vanished_task_are_stranded_unless_they_used_a_virtual_ip():
    found = [
        make_flow(client=GONE, backend=READY),
        make_flow(client=GONE, destination=DRAINING, backend=""),
        make_flow(destination=GONE, backend=""),
        make_flow(client="10.0.1.8"),
        make_flow(client="10.0.1.7", destination=READY, backend=""),
    ]
    expected = {READY: {GONE}, DRAINING: {GONE}, CLIENT: {GONE}}
    assert flows.find_stranded([Cut("tcp", backend=GONE)], found) == expected


@pytest.mark.parametrize(
    ("flow", "is_stale", "is_draining"),
    [
        (make_flow(backend=READY), False, False),
        (make_flow(backend=DRAINING), False, True),
        (make_flow("udp", backend=DRAINING), True, True),
        (make_flow(backend=GONE), True, False),
        (make_flow(backend=READY, port=81), True, False),
        (make_flow(backend=READY)._replace(backend_port=1), True, False),
        (make_flow(backend=READY)._replace(backend_port=9999), True, False),
        (make_flow(backend="172.17.0.2"), False, False),
        (make_flow(backend=""), False, False),
        (make_flow("udp", backend=""), True, False),
        (make_flow("udp", backend="", port=81), False, False),
        (make_flow("udp", backend="", port=82), False, False),
    ],
)
def test_flows_of_published_ports(flow, is_stale, is_draining):
    assert flows.match_stale_ports(NODE, PORTS)(flow) is is_stale
    assert flows.match_draining_ports(PORTS)(flow) is is_draining


@pytest.mark.parametrize(
    ("flow", "is_stale", "is_draining"),
    [
        (make_flow(backend=READY), False, False),
        (make_flow("udp", backend=READY), False, False),
        (make_flow(backend=DRAINING), False, True),
        (make_flow("udp", backend=DRAINING), True, True),
        (make_flow(backend=GONE), True, True),
        (make_flow(destination="10.0.1.4", backend=READY), True, True),
        (make_flow(backend=""), False, False),
        (make_flow("udp", backend=""), True, False),
        (make_flow("udp", "10.0.1.3", backend=""), False, False),
    ],
)
def test_flows_of_virtual_ips(flow, is_stale, is_draining):
    assert flows.match_stale_vips(OVERLAY)(flow) is is_stale
    assert flows.match_draining_vips(OVERLAY)(flow) is is_draining


def test_full_repair_still_cuts_the_flows_of_what_has_gone():
    old = Plan(NODE, {"net": OVERLAY}, {("tcp", 80): PORT})
    overlays = {"net": replace(OVERLAY, remotes={}, vips={}), "new": OVERLAY}
    of_vips = (Cut("udp", VIP, 0, READY), Cut("tcp", VIP, 0, READY), Cut("tcp", backend=DRAINING))
    assert cuts(old, old) == []
    assert cuts(old, Plan(NODE, overlays, {("tcp", 80): replace(PORT, draining=())})) == [
        SetPorts({}, (), (Cut("tcp", port=80, backend=DRAINING),)),
        SetVips("net", {}, (), of_vips),
    ]


@pytest.mark.parametrize(
    ("before", "after", "is_cut"),
    [
        ((), ("a",), True),
        (("a",), (), False),
        (("a",), ("a", "b"), False),
        (("a", "b"), ("a",), True),
        (("a", "b"), ("b", "a"), False),
    ],
)
def test_port_that_loses_an_address_loses_its_flows(before, after, is_cut):
    old, new = (Plan(ports={("tcp", 80): replace(PORT, addresses=some)}) for some in (before, after))
    assert bool(cuts(old, new)) is is_cut
