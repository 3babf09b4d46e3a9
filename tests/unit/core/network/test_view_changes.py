"""Differences between views and plans, and the log of a view's part."""

from __future__ import annotations

import itertools
from collections import Counter

import msgspec
import pytest
from msgspec.structs import replace

from swarm_agent.core.network.model.contract import Endpoint, NetworkView, PublishedPort, VirtualIP
from swarm_agent.core.network.model.deltas import diff_dicts, diff_items, patch
from swarm_agent.core.network.model.planner import only_adds
from swarm_agent.core.network.model.view_parts import LOGGED, ReceivedView, SentPart, ViewPart

ENDPOINT = Endpoint("net", "t1", "web.1", "s", "web", "n2", "10.0.1.3")
READY = replace(ENDPOINT, task_id="t2", address="10.0.1.4", ready=True)
VIP = VirtualIP("net", "s", "web", "10.0.1.2")
PORT = PublishedPort("s", "tcp", 80, 8080, "ingress", ("a", "b"))
VIEW = NetworkView("n1", 1, "192.0.2.1", endpoints=(ENDPOINT, READY), vips=(VIP,), ports=(PORT,))


def test_differing_items_of_all_short_tuples():
    tuples = [items for length in range(5) for items in itertools.product("ab", repeat=length)]
    for old, new in itertools.product(tuples, repeat=2):
        added, removed = map(Counter, diff_items(old, new))
        assert (added, removed) == (Counter(new) - Counter(old), Counter(old) - Counter(new))


def test_patched_dicts_differ_correctly_across_any_number_of_versions():
    first = patch({"a": 1, "b": 1}, "ac", {"a": 2, "b": 9, "c": 1})
    second = patch(first, "bc", {"c": 1})
    third = patch(second, "a", {"a": 1})
    assert (first, third) == ({"a": 2, "b": 1, "c": 1}, {"a": 1, "c": 1})
    assert patch(third, "az", {"a": 1}) is third
    assert diff_dicts(first, second) == ({}, ("b",))
    assert diff_dicts(first, third) == ({"a": 1}, ("b",))
    assert diff_dicts(third, first) == ({"a": 2, "b": 1}, ())


@pytest.mark.parametrize(
    ("changed", "expected"),
    [
        ({}, True),
        ({"mtu": 1400}, False),
        ({"mtu": 1500}, False),
        ({"vips": (VIP, replace(VIP, service_id="other"))}, True),
        ({"vips": ()}, False),
        ({"endpoints": (ENDPOINT, READY, replace(READY, task_id="t3"))}, True),
        ({"endpoints": (replace(ENDPOINT, ready=True), READY)}, True),
        ({"endpoints": (ENDPOINT, replace(READY, ready=False))}, False),
        ({"endpoints": (READY,)}, False),
        ({"ports": (replace(PORT, backends=("a", "b", "c")),)}, True),
        ({"ports": (replace(PORT, backends=("b", "a")),)}, False),
        ({"ports": (replace(PORT, backends=("a", "c")),)}, False),
        ({"ports": (replace(PORT, backends=("a",)),)}, False),
        ({"ports": ()}, False),
    ],
)
def test_change_that_only_adds(changed, expected):
    assert only_adds(VIEW, replace(VIEW, **changed)) is expected


def test_part_sends_changes_for_recent_versions_and_the_whole_for_older_ones():
    part, digests = SentPart("swarm"), {}
    for number in range(3 * LOGGED + 10):
        digests[part.version] = part.digest
        assert part.put(f"control/{number % 7}", number)
    assert not part.put("control/absent", None)
    assert not part.put(f"control/{number % 7}", number)
    for version, digest in digests.items():
        is_remembered = version > 2 * LOGGED
        sent = msgspec.msgpack.decode(part.since(version), type=ViewPart)
        assert part.find_version(digest) == (version if is_remembered else 0)
        assert sent.whole is not is_remembered
        assert len(sent.upserts) == min(7, part.version - version)


def test_node_finds_the_parts_that_differ():
    part, view = SentPart("swarm"), ReceivedView()
    part.load("mtu", 1300)
    part.load("kind of a later release", 1)
    assert view.resume() == {}
    assert view.take(1, (part.since(0),), (), whole=False) is None
    assert view.take(1, (part.since(0),), (), whole=True) == NetworkView("", 0, "", mtu=1300)
    assert view.differing({"swarm": part.digest}) == ()
    for other in (part.digest - 1, part.digest + 1):
        assert view.differing({"swarm": other, "ingress": 0}) == ("ingress", "swarm")
    assert view.differing({}) == ("swarm",)


def test_change_is_encoded_once_for_all_nodes_and_only_so_many_are_kept():
    part = SentPart("swarm")
    for number in range(40):
        part.put("mtu", number)
    encoded = [part.since(version) for version in range(32)]
    assert all(part.since(version) is raw for version, raw in enumerate(encoded))
    part.since(32)
    assert part.since(0) is not encoded[0]
