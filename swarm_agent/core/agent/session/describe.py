"""Builds the node's description from what its engine reports."""

from __future__ import annotations

import asyncio
import logging
import re
from collections.abc import AsyncIterator, Callable
from typing import Any, NamedTuple

from swarm_agent.core.agent.engine.engine_client import Engine, EngineError, json_lines
from swarm_agent.core.agent.tasks.resources import reported
from swarm_agent.core.http.client import EngineUnreachable
from swarm_agent.core.objects.errors import FailedPrecondition
from swarm_agent.core.objects.labels.encryption import PLUGIN
from swarm_agent.core.objects.stored.records import (
    EnginePlugin,
    Generic,
    HeldPort,
    HostNet,
    NodeDescription,
    VolumeDetails,
)
from swarm_agent.core.objects.volumes import STAGING_PREFIX, classify, is_in_pool
from swarm_agent.core.store.policies import GUARD_PLUGIN
from swarm_agent.core.system import slowness
from swarm_agent.version import compute_version

log = logging.getLogger(__name__)

OLDEST_ENGINE = (20, 10)
_ANONYMOUS = re.compile(r"[0-9a-f]{64}")
AGAIN_S = 1.0
VOLUME_PLUGIN_TIMEOUT_S = 2.0
_PLUGIN_TYPES = {
    "docker.volumedriver": "Volume",
    "docker.networkdriver": "Network",
    "docker.logdriver": "Log",
}


def other_swarm(info: dict[str, Any]) -> str:
    """The state of the engine's own swarm mode, such as "active"; "" if it is not used."""
    state: str = (info.get("Swarm") or {}).get("LocalNodeState") or "inactive"
    return "" if state == "inactive" else state


def check_engine(info: dict[str, Any], *, guest: bool) -> None:
    """Raises FailedPrecondition, saying what to do, for an engine that cannot be used. ``guest``: it may be in a Docker Swarm, too."""
    version = info.get("ServerVersion", "")
    numbers = tuple(int(p) for p in version.split("+")[0].split("-")[0].split(".")[:2] if p.isdigit())
    if numbers < OLDEST_ENGINE:
        raise FailedPrecondition(
            f"Docker Engine {version or 'of unknown version'} is too old: swarm-agent needs 20.10 or later. Upgrade it and try again"
        )
    if (state := other_swarm(info)) and not guest:
        raise FailedPrecondition(
            f"the engine's own swarm mode is {state} on this host. Leave it with \"docker -H "
            'unix:///var/run/docker.sock swarm leave", and try again. To let both swarms share the engine '
            "instead, set guest = true in agent.toml and restart swarm-agent"
        )


class Certified(NamedTuple):
    """The root that signed a node's certificate (DER), and the digest of the root that the node trusts."""

    subject: bytes
    public_key: bytes
    trust_root: str


_NO_NET = HostNet()


async def describe(
    engine: Engine,
    certified: Certified,
    configured: tuple[Generic, ...] = (),
    held_ports: tuple[HeldPort, ...] = (),
    host_net: HostNet = _NO_NET,
    data_addr: str = "",
    on_info: Callable[[dict[str, Any]], None] = lambda _: None,
    on_pooled: Callable[[list[str]], None] = lambda _: None,
) -> NodeDescription:
    """The node's description. ``configured``: generic resources from the agent's configuration; ``host_net``: the host's own
    networks; ``on_pooled`` gets the volumes that are bound to the pool. Raises the errors of the engine client."""
    info: dict[str, Any] = await engine.call("GET", "/info")
    on_info(info)
    plugins = [
        EnginePlugin(type=kind, name=name)
        for kind, names in sorted((info.get("Plugins") or {}).items())
        for name in names or ()
        if kind in ("Volume", "Network", "Log")
    ]
    plugins += [plugin for plugin in await _list_managed_plugins(engine) if plugin not in plugins]
    if host_net.tunnel_key:
        plugins.append(EnginePlugin(type=PLUGIN[0], name=PLUGIN[1]))
    if host_net.source_guard:
        plugins.append(GUARD_PLUGIN)
    labels = dict(label.partition("=")[::2] for label in info.get("Labels") or ())
    volumes, volume_details = await _volumes(engine, plugins, on_pooled)
    return NodeDescription(
        hostname=info.get("Name", ""),
        architecture=info.get("Architecture", ""),
        os=info.get("OSType", ""),
        nano_cpus=info.get("NCPU", 0) * 1_000_000_000,
        memory_bytes=info.get("MemTotal", 0),
        engine_version=info.get("ServerVersion", ""),
        engine_labels=labels,
        plugins=tuple(plugins),
        generic=reported(info, configured),
        volumes=volumes,
        volume_details=volume_details,
        cert_issuer_subject=certified.subject,
        cert_issuer_public_key=certified.public_key,
        trust_root=certified.trust_root,
        agent_version=compute_version(),
        held_ports=held_ports,
        subnets=host_net.subnets,
        addresses=host_net.addresses,
        mtu=host_net.get_mtu(data_addr),
        ipv6=host_net.ipv6,
        tunnel_key=host_net.tunnel_key,
        tunnel_port=host_net.tunnel_port,
        tunnel_peers=host_net.tunnel_peers,
        other_swarm=other_swarm(info),
    )


async def _list_managed_plugins(engine: Engine) -> list[EnginePlugin]:
    """The enabled plugins from ``docker plugin install``, which ``/info`` leaves out."""
    try:
        installed = await engine.call("GET", "/plugins")
    except EngineError as err:
        if err.status >= 500:
            raise
        log.debug("cannot list the engine's plugins: %s", err)  # an authorization plugin may forbid it
        return []
    found = {
        (kind, plugin["Name"])
        for plugin in installed or ()
        if plugin["Enabled"]
        for interface in plugin["Config"]["Interface"]["Types"] or ()
        if (kind := _PLUGIN_TYPES.get(interface.partition("/")[0]))
    }
    return [EnginePlugin(type=kind, name=name) for kind, name in sorted(found)]


async def _volumes(
    engine: Engine, plugins: list[EnginePlugin], on_pooled: Callable[[list[str]], None]
) -> tuple[tuple[str, ...], dict[str, VolumeDetails]]:
    """Names of the local driver's volumes, and details of all that are not plain. Omits anonymous ones."""
    found = await engine.call("GET", "/volumes", query={"filters": '{"driver":["local"]}'})
    if any(plugin.type == "Volume" and plugin.name != "local" for plugin in plugins):
        try:  # the engine asks every plugin, and waits long for a broken one
            async with slowness.timeout(VOLUME_PLUGIN_TIMEOUT_S):
                found = await engine.call("GET", "/volumes")
        except (TimeoutError, EngineError) as err:
            log.debug("cannot list the volumes of plugins: %r", err)
    named = {v["Name"]: v for v in found.get("Volumes") or () if not _ANONYMOUS.fullmatch(v["Name"])}
    on_pooled(sorted(name for name, volume in named.items() if is_in_pool(volume)))
    details = {
        name: classify(v["Driver"], {} if is_in_pool(v) else v.get("Options") or {})
        for name, v in sorted(named.items())
        if not name.startswith(STAGING_PREFIX)
    }
    local = tuple(name for name in details if named[name]["Driver"] == "local")
    return local, {name: one for name, one in details.items() if one.digest}


async def volume_events(engine: Engine) -> AsyncIterator[None]:
    """Yields each time the host's volumes or plugins may have changed. Never ends."""
    filters = '{"type":["volume","plugin"],"event":["create","destroy","enable","disable","remove"]}'
    while True:
        try:
            async with engine.stream("GET", "/events", query={"filters": filters}) as pieces:
                yield None
                async for _ in json_lines(pieces):
                    yield None
        except (EngineError, EngineUnreachable) as err:
            log.info("lost the engine's event stream for volumes, reconnecting: %s", err)
        await asyncio.sleep(AGAIN_S)
