"""Reads and converts what earlier releases stored. Only ``swarm_agent.wiring`` imports this package.

``replay`` and ``format_1`` read old logs, snapshots and backups. ``conversion`` then rewrites their rows,
with the functions of ``rows`` and of the features' own ``migrations``. ``files`` reads agent.toml and
membership.json, and ``certificates`` recognizes old certificates. ``docs/design/state.md`` has the design.
"""
