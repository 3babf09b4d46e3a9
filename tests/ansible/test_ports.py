"""Preflight's decisions about the metrics address and ufw."""

import pytest
from ansible_collections.swarm.cluster.plugins.module_utils import _ports

DEFAULT, FALLBACK = "127.0.0.1:9323", "127.0.0.1:9324"
UFW = """Status: active
Logging: on (low)
Default: deny (incoming), allow (outgoing), deny (routed)
New profiles: skip

To                         Action      From
--                         ------      ----
22/tcp (OpenSSH)           ALLOW IN    Anywhere
"""


@pytest.mark.parametrize(
    ("desired", "engine", "address", "conflict"),
    [
        (DEFAULT, "", DEFAULT, False),
        (DEFAULT, "0.0.0.0:9100", DEFAULT, False),
        (DEFAULT, "172.17.0.1:9323", DEFAULT, False),
        (DEFAULT, "0.0.0.0:9323", FALLBACK, False),
        (DEFAULT, "localhost:9323", FALLBACK, False),
        (DEFAULT, "[::]:9323", FALLBACK, False),
        (DEFAULT, ":9323", FALLBACK, False),
        ("0.0.0.0:9323", DEFAULT, "0.0.0.0:9323", True),
        ("", "", "", False),
    ],
)
def test_only_the_default_metrics_address_yields_to_the_engine(desired, engine, address, conflict):
    plan = _ports.plan_metrics(desired, engine, [])
    assert (plan["address"], plan["conflicts_with_engine"]) == (address, conflict)


def test_listeners_count_only_at_overlapping_addresses():
    agent = {"own": True, "address": DEFAULT}
    others = [{"own": False, "address": address} for address in ("0.0.0.0:9324", "10.0.0.1:9324")]
    alone, beside = (_ports.plan_metrics(DEFAULT, engine, [agent, *others]) for engine in ("", DEFAULT))
    assert (alone["blocks_engine"], alone["users"]) == (False, [])
    assert (beside["blocks_engine"], beside["users"]) == (True, others[:1])


@pytest.mark.parametrize(
    ("host", "address"),
    [("0100007F", DEFAULT), ("0" * 32, ":::9323"), ("0000000000000000FFFF00000100007F", DEFAULT)],
)
def test_kernel_addresses_are_decoded(host, address):
    assert _ports.decode_address(f"{host}:246B") == address


@pytest.mark.parametrize(
    ("status", "closed"),
    [
        ("Status: inactive", []),
        (UFW.replace("deny (incoming)", "allow (incoming)"), []),
        (UFW, ["2377/tcp", "4789/udp"]),
        (UFW + "2377,4789/tcp              ALLOW IN    Anywhere", ["4789/udp"]),
        (UFW + "4000:5000/udp on eth1      ALLOW IN    Anywhere", ["2377/tcp"]),
        (UFW + "10.0.0.1 2377              ALLOW IN    Anywhere", ["4789/udp"]),
        (UFW + "Anywhere                   ALLOW IN    10.0.0.0/24", []),
        (UFW + "2377/tcp                   DENY IN     Anywhere", ["2377/tcp", "4789/udp"]),
    ],
)
def test_ports_without_a_ufw_rule_are_closed(status, closed):
    assert _ports.find_closed_ports(status, ["2377/tcp", "4789/udp"]) == closed
