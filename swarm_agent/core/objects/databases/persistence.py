"""Recognizes a Redis or Valkey whose command turns persistence off. Pure."""

from __future__ import annotations

from swarm_agent.core.objects.databases import catalogue, servers
from swarm_agent.core.objects.spec.specs import ContainerSpec

REDIS_DIRECTORY = "/data"
_NO_SNAPSHOTS = ([""], ['""'], ["''"])


def stores_nothing(container: ContainerSpec) -> bool:
    """Return whether the command alone shows that the server writes no file that it needs again.

    Snapshots are on by default. The log and cluster mode are off, unless a configuration file turns them on,
    and options override that file.
    """
    server = servers.recognize(container, None) if container.command or container.args else None
    if server is None or catalogue.get_origin(server.product) != "redis":
        return False
    stated = _parse_options(server.arguments)
    default = None if stated[""] or "include" in stated else ["no"]
    return (
        stated.get("save") in _NO_SNAPSHOTS
        and stated.get("appendonly", default) == ["no"]
        and stated.get("cluster-enabled", ["no"]) == ["no"]
    )


def _parse_options(arguments: tuple[str, ...]) -> dict[str, list[str]]:
    """Return the last values of each option. "" has the words before the first, which name a file."""
    found: dict[str, list[str]] = {"": []}
    values = found[""]
    for word in arguments:
        if word.startswith("--"):
            name, *values = word.removeprefix("--").lower().split() or [""]
            found[name] = values
        else:
            values.append(word.lower())
    return found
