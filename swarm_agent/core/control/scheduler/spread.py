"""Finds a node's branch in the tree of spread preferences, which has one level for each preference.

Nodes without the label form the branch "". ``node_selection`` fills the branches evenly, with the same result
as Swarm (behaviour.md 15.6, 15.7).
"""

from __future__ import annotations

from swarm_agent.core.objects.stored.records import Node

Path = tuple[str, ...]


def path_of(node: Node, descriptors: tuple[str, ...]) -> Path:
    """The branch of a node at each level."""
    return tuple([branch_of(node, descriptor) for descriptor in descriptors])


def branch_of(node: Node, descriptor: str) -> str:
    """Return a node's value for a descriptor. It is "" for a missing label and for an unknown descriptor."""
    about = node.description
    lower = descriptor.lower()
    if lower.startswith("node.labels."):
        return node.spec.labels.get(descriptor[len("node.labels.") :], "")
    if lower.startswith("engine.labels."):
        return about.engine_labels.get(descriptor[len("engine.labels.") :], "")
    if lower == "node.id":
        return node.id
    if lower == "node.hostname":
        return about.hostname
    if lower == "node.platform.os":
        return about.os
    return about.architecture if lower == "node.platform.arch" else ""
