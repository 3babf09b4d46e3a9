"""Encrypted networks, by wireguard-go: what is on the wire, what a stranger gets in, and what happens while the program is away or a key changes."""

from __future__ import annotations

import hashlib
import os
import select
import socket
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from swarm_agent.core.network.kernel import namespaces
from swarm_agent.core.network.kernel.wireguard import Device
from swarm_agent.core.objects.underlay import WIREGUARD_PORT
from tests.cluster.network.lab import (
    CLIENT,
    ROOT,
    Cluster,
    Host,
    Listener,
    lab,
    probe,
    probe_command,
    renewed,
    run,
    until,
)

pytestmark = pytest.mark.engine

SAFE_VNI, CLEAR_VNI = 4096, 4097
HASTY = ["env", "PROBE_TIMEOUT=0.7"]


@pytest.fixture(scope="module")
def hosts(engine_needed, tmp_path_factory):
    with lab(tmp_path_factory.mktemp("sealed"), (1, 2), prepare=Host.start_wireguard) as two:
        yield two


@pytest.fixture
def cluster(hosts: Cluster) -> Iterator[Cluster]:
    """On each of two hosts a task ``hidden`` on an encrypted network, and a task ``plain`` on one that is not."""
    with renewed(hosts) as two:
        two.overlay("safe", SAFE_VNI, "10.0.9.0/24", encrypted=True)
        two.overlay("clear", CLEAR_VNI, "10.0.10.0/24")
        two.ports.append(("hidden", "tcp", 8080, 7000, "ingress"))
        for n in two.hosts:
            two.task(f"h{n}", n, "hidden", 10 + n, safe=f"10.0.9.1{n}")
            two.task(f"p{n}", n, "plain", 20 + n, clear=f"10.0.10.1{n}")
        two.apply()
        for task in two.tasks.values():
            two.start(task)
        until(lambda: answers(two, "h1", "10.0.9.12"), "the WireGuard handshake")
        yield two


def answers(cluster: Cluster, client: str, address: str) -> bool:
    return "name" in probe([*HASTY, *cluster.inside(client)], "tcp", address, 7000, 1)[0]


def test_tasks_reach_each_other_and_nobody_reads_along(cluster: Cluster) -> None:
    """The answer of a task begins with its name."""
    wire = Listener(cluster.router.enter, "wire", "h1", "hidden.h2", "plain.p2")
    try:
        until(lambda: answers(cluster, "h1", "10.0.9.12"), "an answer by the encrypted network")
        assert answers(cluster, "p1", "10.0.10.12")
        assert wire.next() == "plain.p2", "the search finds what is not encrypted, and that alone"
    finally:
        wire.close()


def measure_largest_packet(cluster, mtu):
    """Send a datagram of the network's MTU. Return the largest IP packet, or 0 if one was fragmented."""
    until(lambda: f"mtu {mtu}" in run(*cluster.inside("h1"), "ip", "-o", "link"), "the task's MTU")
    until(lambda: answers(cluster, "h1", "10.0.9.12"), "the tunnel")
    with namespaces.entered_at(Path(f"/proc/{cluster.router.holder.pid}/ns/net")):
        wire = socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM)
    with wire:
        wire.bind(("h1", 3))  # ETH_P_ALL
        (answer,) = probe(cluster.inside("h1"), "big", "10.0.9.12", 7000, mtu - 28)
        assert "error" not in answer, answer
        packets = []
        while select.select([wire], [], [], 0)[0]:
            packets.append(wire.recv(9000))
    has_fragments = any(one[0] >> 4 == 4 and one[6] & 0x20 for one in packets)
    return 0 if has_fragments else max(map(len, packets))


def test_the_largest_packets_fill_the_link_also_after_each_change(cluster: Cluster) -> None:
    """wireguard-go pads packets up to the MTU that it has last noticed."""
    one = cluster.hosts[1]
    assert measure_largest_packet(cluster, 1390) == 1500
    for link_mtu in (1400, 1490):
        for number, host in cluster.hosts.items():
            host.call("apply", replace(cluster.view(number), mtu=link_mtu - 50))
        assert measure_largest_packet(cluster, link_mtu - 110) == link_mtu
    one.kill_wireguard()
    one.start_wireguard()
    assert measure_largest_packet(cluster, 1380) == 1490


def test_restart_of_the_agent_moves_only_a_device_with_an_unannounced_mtu(cluster: Cluster) -> None:
    """A move interrupts the tunnels. It also resets the device's settings, which shows it."""
    one, inside = cluster.hosts[1], ("ip", "netns", "exec", "ov-wg")
    setting = "/proc/sys/net/ipv4/conf/swarm-wg/tag"
    one.space.run(*inside, "sh", "-c", f"echo 7 >{setting}")
    for is_of_earlier_release, expected in ((False, "7"), (True, "0")):
        one.kill_daemon()
        if is_of_earlier_release:
            one.space.run(*inside, "ip", "link", "set", "swarm-wg", "group", "0")
        one.start_daemon()
        cluster.apply(1)
        assert one.space.run(*inside, "cat", setting).strip() == expected
        until(lambda: answers(cluster, "h1", "10.0.9.12"), "the tunnel")


def test_a_stranger_with_a_members_address_gets_nothing_in(cluster: Cluster) -> None:
    """He is on the same link, and forges whole packets. What a member's task sends afterwards arrives."""
    for task, vni, target, true in (
        ("p1", CLEAR_VNI, "10.0.10.11", "p2"),
        ("h1", SAFE_VNI, "10.0.9.11", "h2"),
    ):
        listener = Listener(cluster.inside(task), "listen", "0.0.0.0", 7777)
        try:
            for _ in range(3):
                forged = probe_command("vxlan", "10.92.0.1", vni, "10.0.77.1", target, target, "10.92.0.2")
                run(*cluster.router.enter, *forged)
            probe([*HASTY, *cluster.inside(true)], "udp", target, 7777, 1)
            first = listener.next()
        finally:
            listener.close()
        assert first == ("10.0.77.1" if task == "p1" else "10.0.9.12"), (
            "the forged ones work without encryption"
        )


def test_nothing_is_sent_in_clear_while_wireguard_is_away(cluster: Cluster) -> None:
    one = cluster.hosts[1]
    one.call("watch", False)  # or its repair would be told what is wrong
    wire = Listener(cluster.router.enter, "wire", "h1", "hidden.h1", "plain.p1")
    try:
        one.kill_wireguard()
        assert not answers(cluster, "h2", "10.0.9.11")
        assert not answers(cluster, "h1", "10.0.9.12")
        assert answers(cluster, "p2", "10.0.10.11"), "the other network is as before"
        assert wire.next() == "plain.p1"
    finally:
        wire.close()
    one.call("watch", True)
    until(lambda: "wireguard-go does not run" in one.call("trouble"), "word of what is wrong")
    one.start_wireguard()
    until(lambda: answers(cluster, "h2", "10.0.9.11"), "the encrypted network, repaired")
    until(lambda: not one.call("trouble"), "the end of the trouble")


def test_keys_change_while_connections_are_open(cluster: Cluster) -> None:
    """A host goes on with its old key until the others were told the new one."""
    one = cluster.hosts[1]
    before = one.tunnel_key
    new = hashlib.sha256(b"another").digest()
    one.call("use_key", new.hex())
    cluster.apply(1)
    assert answers(cluster, "h2", "10.0.9.11"), "nobody knows the new key yet"
    one.tunnel_key = new
    cluster.apply()
    until(lambda: answers(cluster, "h2", "10.0.9.11"), "an answer with the new key")
    one.tunnel_key = before  # a thief of the old key is no peer any more
    one.call("use_key", before.hex())
    cluster.apply(1)
    assert not answers(cluster, "h2", "10.0.9.11")
    cluster.apply()
    until(lambda: answers(cluster, "h2", "10.0.9.11"), "an answer with the first key")


def test_published_ports_are_encrypted_with_the_node_network(cluster: Cluster) -> None:
    """A client asks one host, and a task on the other one answers: only the client's own way is in clear."""
    cluster.encrypted = True
    cluster.apply()
    wire = Listener(cluster.router.enter, "wire", "h2", "hidden.h2", "plain.p2")
    try:
        until(
            lambda: (
                {a.get("name") for a in probe(cluster.client.enter, "tcp", "10.92.0.1", 8080, 4)}
                == {"hidden.h1", "hidden.h2"}
            ),
            f"answers of both tasks to {CLIENT}",
        )
        assert answers(cluster, "p1", "10.0.10.12")
        assert wire.next() == "plain.p2"
    finally:
        wire.close()
        cluster.encrypted = False
        cluster.apply()


def test_a_host_that_leaves_keeps_no_keys(cluster: Cluster) -> None:
    two = cluster.hosts[2]
    for task in [task for task in cluster.tasks.values() if task.host == 2]:
        cluster.remove(task)
    two.call("leave")
    assert two.netns() == []
    assert "swarm-wg" in two.space.run("ip", "-o", "link"), "wireguard-go has its device back"
    asked = (
        "from swarm_agent.core.network.kernel.wireguard import *; print(UserspaceControl('swarm-wg').read())"
    )
    told = two.space.run(sys.executable, "-c", asked, env={**os.environ, "PYTHONPATH": str(ROOT)})
    assert told == f"{Device(bytes(32), WIREGUARD_PORT, {}, {})}\n"
