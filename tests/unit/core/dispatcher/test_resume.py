"""A new session starts from the network view that the node has, also with another leader."""

import asyncio

import msgspec
import pytest
from msgspec.structs import replace

from swarm_agent.core.dispatcher import claims
from swarm_agent.core.dispatcher.network_feed import NetworkFeeds
from swarm_agent.core.network.model.view_parts import LOGGED, ReceivedView, SentPart, ViewPart
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.spec.specs import ClusterSpec
from swarm_agent.core.objects.stored.records import Cluster, JoinTokens, NodeDescription, RootCA
from swarm_agent.core.rpc.messages import Hello, Networks
from swarm_agent.wiring.dispatcher import DISPATCHER
from tests.lib.levels import NEWEST
from tests.lib.told_network import ToldNode
from tests.lib.whole_view import WholeView
from tests.unit.core.dispatcher.test_deltas import a_cluster, a_task, play, runs


def lead(log):
    feeds = NetworkFeeds(log.store, DISPATCHER.view_additions)
    log.store.watch(lambda _index, changes: feeds.apply(changes))
    return feeds


def connect(log, node_id):
    node = ToldNode(lead(log), node_id)
    node.hear()
    return node


def resume(log, node, feeds):
    """Return the parts of the new session's first message, by name."""
    node.reconnect(feeds)
    assert node.hear() == WholeView(log.store).view(log.store.nodes.get(node.feed.node_id))
    message = node.messages[-1]
    assert (message.sequence, message.whole) == (1, False)
    return {part.name: part for part in (msgspec.msgpack.decode(raw, type=ViewPart) for raw in message.parts)}


def test_unchanged_view_is_not_sent_again():
    log = a_cluster()
    assert resume(log, connect(log, "n2"), lead(log)) == {}


def test_part_that_changed_before_the_election_is_sent_whole():
    log = a_cluster()
    node = connect(log, "n2")
    runs(log, "t1")
    parts = resume(log, node, lead(log))
    assert {name: part.whole for name, part in parts.items()} == {"network/one": True}


def test_change_since_the_election_is_sent_alone():
    log = a_cluster()
    node, feeds = connect(log, "n2"), lead(log)
    ToldNode(feeds, "n1").hear()
    runs(log, "t1")
    (part,) = resume(log, node, feeds).values()
    assert (part.whole, list(part.upserts)) == (False, ["endpoint/t1"])


def test_networks_are_added_and_dropped():
    log = a_cluster()
    node = connect(log, "n2")
    old = log.store.tasks.get("t2")
    log.write(replace(old, status=replace(old.status, state=TaskState.FAILED)), a_task("t4", "n2", "two", 14))
    assert set(resume(log, node, lead(log))) == {"node/n2", "network/two"}
    assert node.messages[-1].dropped == ("network/one",)


def test_forgotten_digest_is_not_found():
    part, digests = SentPart("swarm"), {}
    for number in range(3 * LOGGED):
        part.put("mtu", number)
        digests[part.version] = part.digest
    found = {version: part.find_version(digest) for version, digest in digests.items()}
    assert found == {version: version if version > LOGGED else 0 for version in digests}


@pytest.mark.parametrize(("listed", "taken"), [(2000, 2000), (2001, 0)])
def test_oversized_list_of_parts_is_ignored(listed, taken):
    hello = Hello(NodeDescription(), "", networks={f"network/{number}": 0 for number in range(listed)})
    assert len(claims.limit_hello(hello).networks) == taken


def test_view_is_not_resumed_after_an_undecodable_entry():
    part, view = SentPart("swarm"), ReceivedView()
    part.put("mtu", "no number")
    with pytest.raises(msgspec.ValidationError):
        view.take(1, (part.since(0),), (), whole=True)
    assert view.resume() == {}


def test_session_resumes_its_network_view():
    log, messages = a_cluster(), []
    root, tokens = RootCA(cert=b"", key=b"", digest=""), JoinTokens(worker="", manager="")
    log.write(Cluster(id="c", spec=ClusterSpec(), root_ca=root, join_tokens=tokens, feature_level=NEWEST))

    def record(message):
        if isinstance(message, Networks):
            messages.append(message)
        return message

    async def story(house, wire):
        session = wire.dispatcher.sessions["n2"]
        session.closed = True
        session.touch()
        runs(log, "t1")
        await asyncio.sleep(1)
        assert (wire.sessions, wire.asked) == (2, 0)
        assert house.heard[-2:] == [("network", ("t1",)), ("tasks", ("t2",))]

    play(log, record, story)
    assert [message.whole for message in messages] == [True, False]
