"""Gives each task a node, or the reasons why it has none. ``orchestrator`` decides which tasks exist.

Read in this order:

- ``placement`` selects the tasks that a pass tries to place.
- ``scheduler`` groups them, and assigns each to a node.
- ``node_selection`` is the algorithm that chooses the node: filter, rank and pick.
- ``feasibility`` has the built-in filters, and ``pipeline`` the interface for those of features.
- ``pending`` and ``rejections`` explain why a task has no node.

``usage`` tracks what is in use on each node. ``node_cache`` makes the search faster, and changes no result.
"""
