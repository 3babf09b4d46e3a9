"""Descriptions of nodes that can encrypt, as all nodes of a swarm with the defaults can."""

import hashlib

from msgspec.structs import replace

from swarm_agent.core.objects.labels.encryption import PLUGIN
from swarm_agent.core.objects.stored.records import EnginePlugin, NodeDescription
from swarm_agent.core.objects.underlay import WIREGUARD_PORT


def with_wireguard(description: NodeDescription) -> NodeDescription:
    return replace(
        description,
        plugins=(*description.plugins, EnginePlugin(type=PLUGIN[0], name=PLUGIN[1])),
        tunnel_key=hashlib.sha256(description.hostname.encode()).digest(),
        tunnel_port=WIREGUARD_PORT,
    )
