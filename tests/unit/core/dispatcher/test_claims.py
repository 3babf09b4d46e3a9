"""What is believed of a node that lies about itself."""

from __future__ import annotations

import math

import msgspec
import pytest

from swarm_agent.core.dispatcher import claims
from swarm_agent.core.objects.examination import Examination, PortReport, Trouble
from swarm_agent.core.objects.samples import NodeSample, UsageSample
from swarm_agent.core.objects.spec.specs import NodeSpec
from swarm_agent.core.objects.stored.conditions import NodeCondition
from swarm_agent.core.objects.stored.pool_records import PoolState
from swarm_agent.core.objects.stored.records import Node, NodeDescription, TaskStatus
from swarm_agent.core.rpc.messages import (
    Beat,
    CheckReport,
    Described,
    NetworksWanted,
    Statuses,
    UsageReport,
    VolumeReports,
)

KEY = b"k" * 32
NODE = Node(id="n1", spec=NodeSpec())
OTHER = Node(id="n2", spec=NodeSpec(), description=NodeDescription(tunnel_key=b"o" * 32, tunnel_port=7947))


@pytest.mark.parametrize(
    ("key", "port", "believed"),
    [
        (KEY, 7947, True),
        (KEY, 0, False),
        (KEY, 1 << 16, False),  # would fit in no packet, and stop all that try to make one
        (KEY[:-1], 7947, False),
        (KEY + b"k", 7947, False),
        (OTHER.description.tunnel_key, 7947, False),  # another node's place
    ],
)
def test_a_key_for_encrypted_networks_is_one_that_others_can_use(
    key: bytes, port: int, believed: bool
) -> None:
    said = NodeDescription(hostname="h1", tunnel_key=key, tunnel_port=port)
    found = claims.description(said, NODE, (NODE, OTHER))
    assert (found.tunnel_key, found.tunnel_port) == ((key, port) if believed else (b"", 0))


def test_a_name_cannot_pass_for_another_line() -> None:
    said = NodeDescription(hostname="h1\n2026-12-24  removed service shop  by ann\x1b[2K")
    assert claims.description(said, NODE, ()).hostname == "h1 2026-12-24  removed service shop  by ann[2K"


def test_only_managers_have_a_state_to_compare() -> None:
    told = Examination(clock=1, state="abc", troubles=(Trouble(code="X", entry="a\nb", what="\x07"),))
    believed = claims.examination(told, by_manager=False)
    assert believed == msgspec.structs.replace(
        told, state="", troubles=(Trouble(code="X", entry="a b", what=""),)
    )
    assert claims.examination(told, by_manager=True).state == "abc"


def test_what_a_node_says_of_a_port_is_one_line_each() -> None:
    port = PortReport(holder="a\nb", answers={"10.240.4.5": "no\x07"})
    believed = claims.examination(Examination(port=port), by_manager=False).port
    assert believed == PortReport(holder="a b", answers={"10.240.4.5": "no"})


def test_cause_codes_are_bounded():
    status = claims.status(TaskStatus(message_code="x" * 10_000, err_code="a\nb"))
    assert (status.message_code, status.err_code) == ("x" * 64, "a b")


@pytest.mark.parametrize(("port", "is_kept"), [(1, True), (65535, True), (65537, False)])
def test_node_keeps_its_own_tunnel_key_at_a_valid_port(port, is_kept):
    said = NodeDescription(tunnel_key=OTHER.description.tunnel_key, tunnel_port=port)
    assert claims.description(said, OTHER, [NODE, OTHER]) == (said if is_kept else NodeDescription())


@pytest.mark.parametrize(
    ("field", "said", "kept"),
    [
        ("nano_cpus", -1, 0),
        ("nano_cpus", 1, 1),
        ("nano_cpus", 1 << 62, 1 << 62),
        ("nano_cpus", (1 << 62) + 1, 0),
        ("addresses", ("a",) * 257, ("a",) * 256),
        ("volumes", ("v",) * 257, ("v",) * 257),
        ("engine_labels", dict.fromkeys(range(10_001)), dict.fromkeys(range(10_000))),
        (
            "conditions",
            (NodeCondition(type="a\nb", message="", since=5),) * 17,
            (NodeCondition(type="a b", message=""),) * 16,
        ),
    ],
    ids=range(8),
)
def test_description_is_bounded(field, said, kept):
    assert getattr(claims.description(NodeDescription(**{field: said}), NODE, []), field) == kept


def test_pool_is_bounded():
    said = PoolState(fault="a\nb", older={"v\n": 1 << 70, "w": 3}, absent=(("x\n", 2),))
    kept = claims.description(NodeDescription(pool=said), NODE, []).pool
    assert (kept.fault, kept.older, kept.absent) == ("a b", {"v ": 2**63 - 1, "w": 3}, (("x ", 2),))


@pytest.mark.parametrize("address", ["224.0.0.1", "0.0.0.0", "255.255.255.255", "::1", "host"])
def test_only_a_unicast_address_is_a_tunnels_end(address):
    assert claims.is_address("192.0.2.1")
    assert not claims.is_address(address)


@pytest.mark.parametrize(
    ("seconds", "pause", "restart"),
    [(-1, 0, 0), (0.5, 0.5, 0.5), (1e9, 90, 300), (math.inf, 0, 0), (math.nan, 0, 0)],
)
def test_announced_silence_is_bounded(seconds, pause, restart):
    assert (claims.pause(seconds), claims.limit_restart(seconds)) == (pause, restart)


def test_cost_of_a_message_follows_its_work():
    sample = NodeSample(
        host=UsageSample(),
        tasks=dict.fromkeys("abc"),
        routes=dict.fromkeys(range(13)),
        targets=dict.fromkeys(range(25)),
        streaks=(None,) * 7,
    )
    messages = [
        Beat(),
        Statuses((("t", TaskStatus()),) * 3),
        UsageReport(sample),
        VolumeReports((None,) * 3),
        CheckReport(Examination(troubles=(None,) * 7)),
        Described(NodeDescription()),
        NetworksWanted(),
    ]
    assert list(map(claims.units, messages)) == [1, 3, 8, 4, 507, 500, 2000]


def test_pace_allows_a_burst_and_then_a_steady_rate():
    pace = claims.Pace(now=5)
    assert pace.spend(20_000, now=100) == 0
    assert pace.spend(2500, now=102) == 0.5
    assert pace.spend(100, now=103) == 0
