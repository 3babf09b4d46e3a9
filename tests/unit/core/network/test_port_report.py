"""What a node says about requests to a published port."""

from __future__ import annotations

import asyncio
import socket

from swarm_agent.core.network.host.port_report import connect, port_report
from swarm_agent.core.network.model.contract import NetworkView, Peer, PublishedPort
from swarm_agent.core.objects.examination import PortReport
from swarm_agent.core.objects.ports import PortKey

HERE, THERE = ("10.240.4.5", "10.240.4.6"), "10.240.8.5"


def report(
    port: PortKey = ("tcp", 8080), holders: dict[PortKey, str] | None = None, tasks: str = "all"
) -> tuple[PortReport, list[tuple[str, int]]]:
    """With the connections that were tried. The second task here accepts none."""
    tried = []

    async def refused_by_one(address: str, number: int) -> str:
        tried.append((address, number))
        return "connection refused" if address == HERE[1] else ""

    published = (
        PublishedPort("web", "tcp", 8080, 80, "ingress", (*HERE, THERE), tasks=tasks),
        PublishedPort("dns", "udp", 53, 53, "ingress", HERE),
    )
    peers = (Peer("n1", 1, "192.0.2.1"), Peer("n2", 2, "192.0.2.2"))
    view = NetworkView("n1", 1, "192.0.2.1", peers, ports=published)
    return asyncio.run(port_report(view, port, holders or {}, refused_by_one)), tried


def test_a_node_tries_its_own_tasks() -> None:
    found, tried = report()
    assert sorted(found.backends) == [*HERE, THERE]
    assert found.answers == {HERE[0]: "", HERE[1]: "connection refused"}
    assert sorted(tried) == [(address, 80) for address in HERE]
    assert sorted(report(tasks="local")[0].backends) == [*HERE]


def test_without_connections_nothing_is_tried() -> None:
    found, tried = report(("udp", 53))
    assert (sorted(found.backends), found.answers, tried) == ([*HERE], {}, [])


def test_a_port_that_a_program_holds_is_not_passed_on() -> None:
    """Other nodes may still send requests to the tasks here."""
    found, tried = report(holders={("tcp", 8080): "nginx (pid 7)"})
    assert (found.holder, found.backends, len(tried)) == ("nginx (pid 7)", (), 2)


def test_a_port_that_nobody_publishes() -> None:
    assert report(("tcp", 81)) == (PortReport(), [])


def test_connections_are_accepted_or_refused() -> None:
    async def main() -> None:
        with socket.create_server(("127.0.0.1", 0)) as server:
            number = server.getsockname()[1]
            assert await connect("127.0.0.1", number) == ""
        assert await connect("127.0.0.1", number) == "connection refused"

    asyncio.run(main())
