"""Decides whether a container may configure its own network, which exempts it from the source guard. Pure."""

from __future__ import annotations

from collections.abc import Iterable

from swarm_agent.core.objects.json_types import Json


def has_net_admin(added: Iterable[str] | None, dropped: Iterable[str] | None, *, privileged: bool) -> bool:
    """Follow the engine: ``ALL`` adds what is not dropped by name, and otherwise an addition beats a drop."""
    adds, drops = ({name.upper().removeprefix("CAP_") for name in names or ()} for names in (added, dropped))
    return privileged or ("NET_ADMIN" not in drops if "ALL" in adds else "NET_ADMIN" in adds)


def grants_net_admin(host_config: Json) -> bool:
    """Like ``has_net_admin``, for a container's ``HostConfig``. The engine refuses wrong types."""

    def read(key: str) -> list[str]:
        names = host_config.get(key)  # the engine also accepts a single string
        return [name for name in (names if isinstance(names, list) else [names]) if isinstance(name, str)]

    return has_net_admin(read("CapAdd"), read("CapDrop"), privileged=host_config.get("Privileged") is True)
