"""Which published ports share a rule."""

from __future__ import annotations

from msgspec.structs import replace

from swarm_agent.core.network.model.plan import PortPlan
from swarm_agent.core.network.model.port_groups import PortGroup, group_ports, select_alike

PORT = PortPlan(8080, ("10.240.4.2",))


def make_range(count):
    return {("tcp", 100 + number): replace(PORT, target=number) for number in range(count)}


def test_only_a_range_shares_a_rule():
    assert list(group_ports(make_range(15))) == [f"port_tcp_{number}" for number in range(100, 115)]
    targets = {100 + number: number for number in range(16)}
    assert group_ports(make_range(16)) == {
        "port_tcp_100": PortGroup("tcp", PORT.backends, False, (), (), targets)
    }
    assert len(group_ports(make_range(17))) == 1


def test_port_that_differs_has_its_own_rule_and_one_without_backends_has_none():
    others = {("udp", 1): PORT, ("tcp", 2): replace(PORT, by_source=True), ("tcp", 3): PortPlan(1, ())}
    assert list(group_ports(make_range(16) | others)) == ["port_tcp_100", "port_udp_1", "port_tcp_2"]


def test_ports_are_alike_by_their_backends():
    ports = {("tcp", 1): PORT, ("tcp", 2): PortPlan(1, ("10.240.4.3",)), ("tcp", 3): PortPlan(1, ())}
    assert select_alike(ports, [replace(PORT, target=1), PortPlan(1, ())]) == {("tcp", 1): PORT}
    assert select_alike(ports, [PortPlan(1, ())]) == {}
