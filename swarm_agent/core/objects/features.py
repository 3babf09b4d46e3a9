"""The two feature levels that this release knows, and the gate that refuses everything before them.

The cluster record holds the level that all managers know. The leader raises it once every manager has
reported ``CURRENT``, and it never decreases. Until then nothing is written that the previous release cannot
read: code that the newest release adds asks ``is_upgraded`` first. ``feature_level`` in agent.toml pins a
manager at ``PREVIOUS``, so that a downgrade stays possible.

Only the migrations know lower levels. ``CONTRIBUTING.md`` describes how a release adds a level.
"""

from __future__ import annotations

import re

from swarm_agent.core.objects.errors import ReleaseTooOld
from swarm_agent.core.objects.stored.records import Node

PREVIOUS = 15
CURRENT = 16
_PREVIOUS_RELEASE = (0, 13)  # the first that has the level PREVIOUS
_OLDEST = ".".join(map(str, _PREVIOUS_RELEASE))
UPGRADE = "run the playbook swarm.cluster.upgrade"
OLD_CLIENT = (
    f"this request comes from a swarmctl or a collection before {_OLDEST}: install the release that the "
    f"swarm runs, and {UPGRADE}"
)
OLD_LEADER = f"the swarm is below feature level {PREVIOUS}, which this node's release needs: {UPGRADE}"
ADVICE = (
    "upgrade every manager; if swarm_agent_feature_level is set, remove it and run the playbook "
    "swarm.cluster.site"
)


def is_upgraded(level: int) -> bool:
    """Whether the upgrade of a swarm or a node is complete. Only what the newest release adds may ask."""
    return level >= CURRENT


def compute_level(reported: int, version: str) -> int:
    """Return the level of a node's agent. A node reports its pin, so a low level needs its version too."""
    release = re.match(r"([0-9]{1,9})\.([0-9]{1,9})", version) if reported < PREVIOUS else None
    return PREVIOUS if release and tuple(map(int, release.groups())) >= _PREVIOUS_RELEASE else reported


def is_too_old(node: Node) -> bool:
    """Whether the node's last hello came from a release that is refused. Its containers may still run."""
    version = node.description.agent_version
    return bool(node.feature_level or version) and compute_level(node.feature_level, version) < PREVIOUS


def has_previous_release(node: Node) -> bool:
    """Whether the node runs a release before this one. Its level cannot show that, because of pins."""
    release = re.match(r"([0-9]{1,9})\.([0-9]{1,9})", node.description.agent_version)
    return release is not None and tuple(map(int, release.groups())) <= _PREVIOUS_RELEASE


def describe_too_old(node: Node) -> str:
    about = node.description
    release = f"swarm-agent {about.agent_version.partition('+')[0]}".strip()
    return f"{about.hostname or node.id} runs {release}, and releases before {_OLDEST} are refused: {UPGRADE}"


def describe_refused(who: str, level: int) -> str:
    """Explain the refusal of a request that has a level but no version, so that it may come from a pin."""
    return (
        f"{who} reports feature level {level}, and releases before {_OLDEST} are refused: {UPGRADE}. "
        "If its release is newer, remove feature_level from its agent.toml (swarm_agent_feature_level)"
    )


def check_pin(pin: int | None) -> None:
    """Raise ReleaseTooOld if a manager cannot keep this ``feature_level`` of its agent.toml."""
    if pin is not None and pin < PREVIOUS:
        raise ReleaseTooOld(
            f"feature_level in agent.toml is {pin}, but this release raises a swarm to level {PREVIOUS} at "
            f"least, which ends the way back to releases before {_OLDEST}. Remove the setting "
            f"(swarm_agent_feature_level) or set it to {PREVIOUS}, and {UPGRADE}"
        )


def too_low(own: int, cluster: int, who: str = "this manager") -> str:
    """What to tell the operator of a manager whose level is below the cluster's; "" if it is not."""
    if own < PREVIOUS:
        return describe_refused(who, own)
    if own >= cluster:
        return ""
    known = f"{who} supports feature level {own}, but the swarm is at level {cluster}"
    if cluster <= CURRENT:
        return f"{known}: raise or remove feature_level in its agent.toml and restart it, or {UPGRADE}"
    return (
        f"{known}: install a release that knows level {cluster} (the other managers run one) and restart it"
    )
