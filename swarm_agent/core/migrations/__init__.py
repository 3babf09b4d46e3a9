"""Converts what earlier releases left behind. ``docs/reference/feature-levels.md`` describes the upgrade.

Format 2 is the present one, and grows by feature levels. The conversions from format 1 are:
``records`` (log, snapshots, backups), ``files`` (agent.toml, membership.json) and ``certificates``.
``network.host.migration`` converts kernel state and running containers.
"""
