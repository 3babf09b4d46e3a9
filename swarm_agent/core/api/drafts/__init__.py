"""Drafts: private copies of the swarm's state at the leader, on which a client's requests run as usual.

A request names its draft in the path. A release without drafts refuses that path, whereas it would ignore a
header and make the change.
"""
