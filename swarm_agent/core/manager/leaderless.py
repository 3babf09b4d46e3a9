"""The message for a swarm without a leader: which managers do not answer, at which address, and what to do.

A pure function of what this manager sees. ``--force-new-cluster`` is suggested only while a majority does not answer, together with what it
costs.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple


class Other(NamedTuple):
    """Another manager, as seen from here."""

    name: str
    host: str
    answers: bool  # a connection to its Raft port is open


def say(name: str, others: Sequence[Other], port: int) -> str:
    """``name``: of this manager; ``others``: the other voting managers; ``port``: the TCP port at which managers speak Raft."""
    if not others:
        return (
            f"manager {name} is the only one, but has not become the leader. Read journalctl -u swarm-agent, "
            "and check that its disk is writable, responsive and not full"
        )
    voters = len(others) + 1
    needed = voters // 2 + 1
    head = (
        f"manager {name} cannot reach a leader: {needed} of {voters} managers must run and reach each other. "
    )
    silent = [other for other in others if not other.answers]
    if not silent:
        return (
            f"{head}{_list(others)} can be reached on TCP port {port}: either an election is in progress, or they cannot reach this manager "
            f"on that port. See docker info there"
        )
    answering = [other for other in others if other.answers]
    text = f"{head}{_list(silent)} {_do(silent)} not answer on TCP port {port}"
    if answering:
        text += f", {_list(answering)} {_do(answering, 'does', 'do')}"
    text += ": check that swarm-agent runs there (systemctl status swarm-agent) and that no firewall blocks the port"
    if len(answering) + 1 < needed:
        text += (
            f". Only if they are gone for good, run docker swarm init --force-new-cluster on {name}, which makes "
            "it the only manager. Changes that it has not received are lost. A manager that comes back "
            "discards its log and becomes a manager again"
        )
    return text


def explain_read_timeout(*, leading: bool) -> str:
    if leading:
        return (
            "this manager is the leader, but the read timed out: "
            "check the managers' CPU load and disk latency, and try again"
        )
    return (
        "this manager has not caught up with the swarm's leader yet: "
        "try again in a moment, or ask another manager"
    )


def _list(others: Sequence[Other]) -> str:
    named = [f"{other.name} at {other.host}" for other in others]
    return " and ".join([", ".join(named[:-1]), named[-1]] if len(named) > 1 else named)


def _do(others: Sequence[Other], one: str = "does", many: str = "do") -> str:
    return one if len(others) == 1 else many
