"""The host gets its rules beside a newer nft's set, and no failure of nftables ends the agent."""

import contextlib
import importlib
import os
import socket
import struct
import subprocess
import sys
from pathlib import Path

import pytest

from swarm_agent.core.network.kernel import namespaces, nft, nft_batch, source_rules
from swarm_agent.core.network.kernel.netlink_format import NETLINK_NETFILTER, attribute
from swarm_agent.core.network.model.contract import NODE_NETNS, NetworkView, Peer
from tests.cluster.network.lab import ROOT, Host, Refused, until

# What `nft --debug=mnl` of release 1.1.3 shows as the user data of a set of the type ipv4_addr.
NEWER_USERDATA = bytes.fromhex("000402000000 0308 000404000000 0100")
FORWARD_CHAIN = "table ip {} {{ chain forward {{ type filter hook forward priority 0; policy {}; }}; }}"


def build_view(peers):
    members = tuple(Peer(f"n{n}", n, f"10.92.0.{n}") for n in range(1, peers + 1))
    return NetworkView("n1", 1, "10.92.0.1", members, (), (), (), (), ())


def add_newer_set(host, table):
    """Skips the test if this machine's nft can read the set."""
    body = struct.pack("B3x", socket.AF_INET) + attribute(1, f"{table}\0".encode())
    numbers = b"".join(attribute(kind, struct.pack("!I", n)) for kind, n in {4: 7, 5: 4, 10: 1}.items())
    newer_set = body + attribute(2, b"banned\0") + numbers + attribute(13, NEWER_USERDATA)
    with (
        namespaces.entered_at(Path(f"/proc/{host.space.holder.pid}/ns/net")),
        socket.socket(socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_NONBLOCK, NETLINK_NETFILTER) as sock,
    ):
        nft_batch.commit(sock, nft_batch._encode_batch([(0, body), (9, newer_set)]))
    listing = subprocess.run([*host.space.enter, "nft", "list", "ruleset"], capture_output=True, check=False)
    if listing.returncode == 0:
        pytest.skip("not applicable: this nft reads the sets of newer releases")


def list_table(host, table):
    return host.space.run("nft", f"list table {table}", check=False)


def list_findings(host, *codes):
    return [one for one in host.call("examine") if one["code"] in codes]


def wrap_nft(host, script):
    """Run ``script`` before each of the daemon's calls of nft."""
    program = host.folder / "bin" / "nft"
    program.parent.mkdir()
    program.write_text(f'#!/bin/sh\n{script}\nPATH={os.environ["PATH"]} exec nft "$@"\n')
    program.chmod(0o755)
    host.daemon_path = f"{program.parent}:{host.daemon_path}"


@pytest.fixture
def host(tmp_path):
    with contextlib.closing(Host(1, tmp_path / "host")) as made:
        made.space.run("ip", "addr", "add", "10.92.0.1/32", "dev", "lo")
        yield made


@pytest.mark.parametrize("when", ["before the start", "while running"])
def test_rules_are_loaded_updated_repaired_and_removed_beside_a_newer_set(host, when):
    host.space.run("nft", FORWARD_CHAIN.format("wall", "drop"))
    host.space.run("nft", FORWARD_CHAIN.format("bans", "accept"))
    if when == "before the start":
        add_newer_set(host, "bans")
    host.start_daemon()
    host.call("apply_only", build_view(1))
    if when == "while running":
        add_newer_set(host, "bans")

    host.call("apply_only", build_view(2))
    assert "10.92.0.2" in list_table(host, "ip swarm")
    assert "10.92.0.2" in list_table(host, "inet swarm_guard")
    assert "set closed" in list_table(host, "ip6 swarm")
    assert list_table(host, "ip wall").count('"swarm0" accept') == 2
    assert list_findings(host, "NETWORK_BROKEN", "FIREWALL_CLOSED", "RULES_CHANGED") == []

    host.space.run("nft", "flush chain ip swarm forward; list table ip swarm")
    until(lambda: "ct status dnat accept" in list_table(host, "ip swarm"), "the repair")

    host.call("leave")
    chains = host.space.run("nft", "list chains")
    assert "swarm" not in chains
    assert "swarm0" not in list_table(host, "ip wall")


def test_port_probe_lists_tables_beside_a_newer_set(host, monkeypatch):
    monkeypatch.syspath_prepend(ROOT / "collections")
    module = importlib.import_module("swarm_agent.shared.port_probe.steps")
    host.space.run("nft", FORWARD_CHAIN.format("wall", "drop"))
    add_newer_set(host, "bans")
    with namespaces.entered_at(Path(f"/proc/{host.space.holder.pid}/ns/net")):
        assert module.list_tables() == ["ip wall", "ip bans"]


def test_unreadable_chain_that_drops_packets_is_reported(host):
    host.space.run("nft", FORWARD_CHAIN.format("wall", "drop"))
    add_newer_set(host, "wall")
    host.start_daemon()
    host.call("apply_only", build_view(1))
    (finding,) = list_findings(host, "NETWORK_BROKEN", "FIREWALL_CLOSED")
    assert (finding["code"], finding["entry"]) == ("FIREWALL_CLOSED", "chain ip wall forward")
    assert "upgrade the host's nftables" in finding["what"]


@pytest.mark.parametrize(
    ("failure", "cause"),
    [
        ("kill -SEGV $$", "upgrade the host's nftables"),
        ("kill -ABRT $$", "ended by signal 6"),
        ("exit 3", "exited with code 3"),
    ],
)
def test_failure_of_nft_is_a_finding_with_its_cause(host, failure, cause):
    broken = host.folder / "broken"
    broken.touch()
    wrap_nft(host, f"ulimit -c 0; [ -e {broken} ] && {failure}")
    host.start_daemon()
    with pytest.raises(Refused, match=cause):
        host.call("apply_only", build_view(1))
    assert any(cause in finding["what"] for finding in list_findings(host, "NETWORK_BROKEN"))

    broken.unlink()
    host.call("apply_only", build_view(1))
    assert list_findings(host, "NETWORK_BROKEN") == []


def test_agent_restarts_while_nft_fails_and_then_turns_the_source_guard_on(host):
    broken = host.folder / "broken"
    wrap_nft(host, f"ulimit -c 0; [ -e {broken} ] && kill -ABRT $$")
    (host.folder / "no-source-guard").touch()
    host.start_daemon()
    host.call("apply_only", build_view(1))
    host.kill_daemon()
    broken.touch()
    (host.folder / "no-source-guard").unlink()
    host.start_daemon()
    with pytest.raises(Refused, match="ended by signal 6"):
        host.call("apply_only", build_view(1))
    assert not host.call("host_net").get("source_guard")

    broken.unlink()
    host.call("apply_only", build_view(1))
    assert host.call("host_net")["source_guard"]
    assert source_rules.TABLE in host.space.run("ip", "netns", "exec", NODE_NETNS, "nft", "list", "tables")
    assert list_findings(host, "NETWORK_BROKEN") == []


def test_idle_host_does_not_run_nft(host):
    calls = host.folder / "calls"
    wrap_nft(host, f"echo >>{calls}")
    host.space.run("iptables-legacy", "-P", "FORWARD", "DROP")  # the agent has to poll these tables
    add_newer_set(host, "bans")  # several transactions for one change must not look like another program's
    host.start_daemon()
    host.call("apply_only", build_view(1))

    def await_poll():
        host.space.run("iptables-legacy", "-F", "FORWARD")
        until(lambda: "swarm0" in host.space.run("iptables-legacy", "-S", "FORWARD"), "the next poll")
        host.call("recheck", False)  # waits for the end of that check

    await_poll()
    before = calls.read_text()
    await_poll()
    assert calls.read_text() == before


def test_hanging_nft_is_ended(host, monkeypatch):
    wrap_nft(host, "exec sleep 60")
    monkeypatch.setenv("PATH", host.daemon_path)
    monkeypatch.setattr(nft, "TIMEOUT_S", 0.2)
    with namespaces.entered_new(), pytest.raises(TimeoutError, match="did not end within"):
        nft.Nft().run("add table ip probe")


def test_lack_of_descriptors_is_an_error():
    program = """
import resource
from swarm_agent.core.network.kernel.nft import Nft
resource.setrlimit(resource.RLIMIT_NOFILE, (3, 3))
try:
    Nft().run("add table ip probe")
except OSError as error:
    print(error.strerror)
"""
    command = ["unshare", "-n", sys.executable, "-c", program]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=60, check=False)
    assert done.stdout == "Too many open files\n", done.stderr
