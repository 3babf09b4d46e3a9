# SPDX-License-Identifier: Apache-2.0
"""Ask the leader to move the data off nodes and to remove them, and follow its progress."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import NamedTuple

from .polling import tick
from .requests import AgentClient, Json

PATH = "/swarm-agent/departures"
UNKNOWN_TIMEOUT_S = 120.0


class DepartureProgress(NamedTuple):
    """``view``: the response. ``leaving``: the followed nodes that it still has.

    ``cancelled``: the host names of the followed nodes that no longer leave, but are still in the swarm.
    """

    view: Json
    leaving: list[Json]
    cancelled: list[str]


def wait_for_known_states(client: AgentClient, lost: Collection[str], timeout_s: float) -> None:
    """Wait until a new leader has marked the nodes, given by id or host name, as down or ready.

    The API itself waits only ten seconds, and a busy leader takes longer.
    """
    for _elapsed in tick(min(timeout_s, UNKNOWN_TIMEOUT_S)) if lost else ():
        unknown = [node for node in client.get("/nodes") if node["Status"]["State"] == "unknown"]
        if not any(node["ID"] in lost or node["Description"]["Hostname"] in lost for node in unknown):
            return


def plan(client: AgentClient, body: Json) -> Json:
    return dict(client.call("POST", PATH, {"plan": "1"}, body))


def start(client: AgentClient, body: Json) -> Json:
    return dict(client.call("POST", PATH, body=body))


def cancel(client: AgentClient, nodes: Iterable[str]) -> bool:
    """Cancel the departure of the nodes, or without any of all. Return whether one was leaving."""
    return bool(client.call("DELETE", PATH, {"node": list(nodes)})["Changed"])


def list_obstacles(view: Json, lost: Collection[str] | None = None) -> list[Json]:
    """``lost``: the ids of a request that has only lost nodes, which wait for no other node."""
    own = {"", *(node["Hostname"] for node in view["Nodes"] if node["ID"] in (lost or ()))}
    return [one for one in view["Obstacles"] if lost is None or one["Node"] in own]


def fetch_progress(client: AgentClient, ids: Collection[str]) -> DepartureProgress:
    view = client.get(PATH)
    leaving = [node for node in view["Nodes"] if node["ID"] in ids]
    ended = set(ids) - {node["ID"] for node in leaving}
    staying = [node for node in (client.get("/nodes") if ended else ()) if node["ID"] in ended]
    return DepartureProgress(view, leaving, [node["Description"]["Hostname"] for node in staying])
