"""libnftables aborts its process if its socket's number is too high for select(2)."""

import contextlib
import subprocess
import sys

import pytest

from swarm_agent.network.model.contract import NetworkView, Overlay, Peer
from tests.cluster.network.lab import ROOT, Host, until
from tests.lib.subnets import a_subnet

LOAD_RULES = """
import os, resource, sys
from swarm_agent.network.kernel import namespaces
from swarm_agent.network.kernel.nft import Loaders

resource.setrlimit(resource.RLIMIT_NOFILE, (int(sys.argv[2]),) * 2)
loaders = Loaders()
files = [os.dup(1) for _ in range(int(sys.argv[1]))]
with namespaces.entered_new():
    loader = loaders.open(None)
    loader.run("add table ip probe")
    print(type(loader).__name__, loader.text("list tables").strip())
"""


@pytest.mark.parametrize(
    ("files", "limit", "loader"), [(0, 256, "_Library"), (900, 2048, "_Library"), (1100, 2048, "_Command")]
)
def test_rules_load_with_many_open_files(files, limit, loader):
    command = [sys.executable, "-c", LOAD_RULES, str(files), str(limit)]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=60, check=False)
    assert done.stdout == f"{loader} table ip probe\n", done.stderr


def test_seventieth_overlay_is_set_up_and_repaired(tmp_path):
    overlays = tuple(
        Overlay(f"net{n}", f"net{n}", 4096 + n, (a_subnet(f"10.0.{n}.0/24"),)) for n in range(70)
    )
    peers = (Peer("n1", 1, "10.92.0.1"),)
    with contextlib.closing(Host(1, tmp_path / "host")) as host:
        host.space.run("ip", "addr", "add", "10.92.0.1/32", "dev", "lo")
        host.start_daemon()
        for wanted in (overlays[:-1], overlays):
            host.call("apply", NetworkView("n1", 1, "10.92.0.1", peers, wanted, (), (), (), ()))
            host.call("examine")  # the checks keep further files open
        nft = ("ip", "netns", "exec", "ov-net69", "nft")
        assert "map vips" in host.space.run(*nft, "list", "ruleset")
        host.space.run(*nft, "flush", "ruleset")
        until(lambda: "map vips" in host.space.run(*nft, "list", "ruleset"), "the rules", 30)
