"""Finds the changelog's required actions that concern a swarm of the previous release. Pure.

That swarm's agents lack the new rules, so the playbook ``upgrade`` sends this package to a manager, with
``core`` and ``data``. It may import only those, and the libraries that the previous release has installed.
"""
