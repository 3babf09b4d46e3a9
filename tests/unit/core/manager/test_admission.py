"""Who may open a Raft link to a manager, by what that manager knows."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from swarm_agent.core.ca.ca import Presented, Subject
from swarm_agent.core.manager.access import AccessControl
from swarm_agent.core.objects.errors import NodeRemoved, PermissionDenied
from swarm_agent.core.objects.spec.specs import NodeSpec
from swarm_agent.core.objects.stored.records import Node
from swarm_agent.core.raft import Member

OLD = Presented(Subject("old", "manager", "c"), b"key", ends=2)
OWN, LEADER, FORMER = (
    Member(raft_id=number, node_id=name, addr=f"{name}:2378")
    for number, name in enumerate(("own", "leader", "old"), 1)
)


def manager(
    role: str, leader: Member | None, *members: Member, removed: tuple[str, ...] = ()
) -> AccessControl:
    """That of one that knows the node ``old`` by this role, or not at all ("")."""
    node = Node(id="old", role=role, spec=NodeSpec(role=role))
    store: Any = SimpleNamespace(
        cluster=SimpleNamespace(removed_nodes=removed), nodes={"old": node} if role else {}
    )
    status: Any = SimpleNamespace(leader=leader, members=members)
    return AccessControl("c", store, lambda: status, lambda: 1, lambda *_: False)


def test_a_demoted_node_that_raft_has_let_go_is_refused() -> None:
    with pytest.raises(PermissionDenied, match="node old is not a manager"):
        manager("worker", LEADER, OWN, LEADER).admit_link(OLD)


def test_one_that_was_removed_is_refused_whatever_else_is_known() -> None:
    with pytest.raises(NodeRemoved):
        manager("", None, OWN, removed=("old",)).admit_link(OLD)


def test_members_managers_and_strangers_are_admitted() -> None:
    manager("worker", LEADER, OWN, LEADER, FORMER).admit_link(OLD)  # Raft has not let it go yet
    manager("manager", LEADER, OWN, LEADER).admit_link(OLD)  # Raft is to take it in
    manager("", LEADER, OWN, LEADER).admit_link(OLD)  # news of it is on the way


def test_whoever_may_be_a_leader_that_brings_the_news_is_admitted() -> None:
    """This manager was away: what it knows of others may be old, and only a leader can tell."""
    manager("worker", None, OWN, LEADER).admit_link(OLD)
    manager("worker", FORMER, OWN, LEADER).admit_link(OLD)
