"""What stays muted, and what comes back before its time."""

from __future__ import annotations

from typing import Any

import pytest

from swarm_agent.core.objects.enums import NodeState
from swarm_agent.core.objects.examination import Examination
from swarm_agent.core.objects.spec.defaults import SECOND
from swarm_agent.core.objects.spec.specs import Replicated, ServiceMode
from swarm_agent.core.objects.stored.records import AnyRecord, NodeStatus
from swarm_agent.diagnostics.findings.mutes import Chosen, apart, mutes_for
from swarm_agent.status.findings import Finding, finding
from tests.unit.diagnostics.findings.test_doctor import (
    CHANGING_ROOT,
    CROWD,
    EXAMINED,
    NGINX,
    NODES,
    NOW,
    WEB,
    examination,
    full,
    node,
    replace,
    told,
)

UNTIL = NOW + 60 * SECOND


def shown(found: list[Finding], later: list[Finding], chosen: Chosen, now: int = NOW) -> list[Finding]:
    """What counts ``later``, if the chosen ones of ``found`` were muted."""
    mutes = mutes_for(found, chosen, UNTIL, "")
    assert mutes, found
    return apart(later, replace(CHANGING_ROOT, mutes=mutes), now)[0]


def down(name: str) -> Finding:
    return finding("NODE_DOWN", name, "node", "it is down")


def test_a_muted_finding_comes_back_when_its_time_is_over() -> None:
    found = [down("h1")]
    assert shown(found, found, Chosen("NODE_DOWN"), UNTIL - 1) == []
    assert shown(found, found, Chosen("NODE_DOWN"), UNTIL) == found


def test_only_what_there_was_is_muted() -> None:
    """Another node is news, also if the first one is back."""
    for later in ([down("h1"), down("h2")], [down("h2")]):
        assert shown([down("h1")], later, Chosen("NODE_DOWN")) == [down("h2")]


def test_node_and_service_choose() -> None:
    found = [down("h1"), down("h2"), finding("SERVICE_SHORT", "", "service web", "", service="web")]
    assert shown(found, found, Chosen("NODE_DOWN", node="h2")) == [found[0], found[2]]
    assert shown(found, found, Chosen("SERVICE_SHORT", service="web")) == found[:2]
    assert mutes_for(found, Chosen("SERVICE_SHORT", service="db"), UNTIL, "") == {}


def test_more_of_a_kind_on_a_node_is_worse() -> None:
    """Their entries may be others the next time."""

    def strays(*names: str) -> list[Finding]:
        return [finding("CONTAINER_STRAY", "h1", f"container {name}", "") for name in names]

    assert shown(strays("a", "b"), strays("c", "d"), Chosen("CONTAINER_STRAY")) == []
    more = strays("a", "b", "c")
    assert shown(strays("a", "b"), more, Chosen("CONTAINER_STRAY")) == more


def web(replicas: int) -> AnyRecord:
    return replace(WEB, spec=replace(WEB.spec, mode=ServiceMode(replicated=Replicated(replicas=replicas))))


def off(seconds: int) -> dict[str, Examination]:
    return {**EXAMINED, "n2": examination(2, clock=NOW + seconds * SECOND)}


def lost(number: int) -> AnyRecord:
    return replace(NODES[number - 1], status=NodeStatus(state=NodeState.DOWN))


def held(number: int) -> AnyRecord:
    return node(number, held_ports=(NGINX,))


def ended(at: int) -> AnyRecord:
    return replace(NODES[1], cert_not_after=at)


WORSE: dict[str, tuple[dict[str, Any], dict[str, Any]]] = {
    "SERVICE_SHORT": ({"rows": (web(2),)}, {"rows": (web(3),)}),
    "CLOCK_OFF": ({"examined": off(-500)}, {"examined": off(-601)}),
    "CERTIFICATE_LATE": ({"rows": (CHANGING_ROOT, ended(NOW + 1))}, {"rows": (CHANGING_ROOT, ended(NOW))}),
    "NO_SPARE_MANAGER": ({"rows": (lost(2),)}, {"rows": (lost(2), lost(3))}),
    "RELEASES_DIFFER": (
        {"rows": (node(2, agent_version="1.1"), node(1, agent_version="1.1"))},
        {"rows": (node(3, agent_version="1.2"), node(2, agent_version="1.1"))},
    ),
    "PORT_HELD": ({"rows": (held(1),)}, {"rows": (held(1), held(2))}),
    "NETWORK_FULL": (
        {"rows": CROWD},
        {"rows": (*CROWD, full("10.0.1.6/29"))},
    ),
}


@pytest.mark.parametrize("code", WORSE)
def test_what_got_worse_comes_back(code: str) -> None:
    before, after = (
        [
            one
            for one in told(*state.get("rows", ()), examined=state.get("examined", EXAMINED))
            if one.code == code
        ]
        for state in WORSE[code]
    )
    assert shown(before, before, Chosen(code)) == []
    assert shown(before, after, Chosen(code)) == after != []
    assert shown(after, before, Chosen(code)) == [], "it got better"
