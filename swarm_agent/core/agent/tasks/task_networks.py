"""The networks of a task as its node sees them: what to ask of the node's network, and what the engine says afterwards. Pure."""

from __future__ import annotations

from typing import Any

from swarm_agent.core.network.model.capabilities import has_net_admin
from swarm_agent.core.network.model.contract import AttachRequest
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.local_networks import BRIDGE, id_in
from swarm_agent.core.objects.spec.specs import STACK_LABEL
from swarm_agent.core.objects.stored.records import NetworkAddress, Revision, Task


def attach_request(task: Task, revision: Revision) -> AttachRequest:
    """``revision``: with its templates expanded."""
    attached = revision.template.networks or ()
    aliases = {network.target: network.aliases or () for network in attached}
    spec = defaults.container(revision.template)
    dns = spec.dns_config
    return AttachRequest(
        task_id=task.id,
        node_address=task.node_address or None,
        overlays=tuple(
            (n.network_id, n.address.partition("/")[0], aliases.get(n.network_id, ()))
            for n in task.networks
            if n.address
        ),
        servers=defaults.name_servers(revision.template) if task.networks else (),
        search=(dns and dns.search) or (),
        dns_options=(dns and dns.options) or (),
        local=tuple((id_, "") for id_ in (*_local(task), *((BRIDGE,) if BRIDGE in aliases else ()))),
        hostname=spec.hostname or "",
        hosts=(spec.hosts or ()) if task.networks else None,
        stack=task.service_labels.get(STACK_LABEL, ""),
        isolated=revision.isolated,
        net_admin=has_net_admin(spec.capability_add, spec.capability_drop, privileged=revision.privileged),
    )


def _local(task: Task) -> list[str]:
    """Ids of the local networks it belongs on."""
    return [network.network_id for network in task.networks if not network.address]


def local_addresses(task: Task, container: dict[str, Any]) -> tuple[NetworkAddress, ...]:
    """What the engine has assigned on local networks, as it shows the container; nothing while that does not run."""
    has = (container.get("NetworkSettings") or {}).get("Networks") or {}
    wanted = _local(task)
    return tuple(
        NetworkAddress(network_id=id_in(name), address=f"{endpoint['IPAddress']}/{endpoint['IPPrefixLen']}")
        for name, endpoint in sorted(has.items())
        if id_in(name) in wanted and endpoint.get("IPAddress")
    )


def left(task: Task, container: dict[str, Any]) -> list[str]:
    """Ids of local networks from which the container was disconnected."""
    has = {id_in(name) for name in (container.get("NetworkSettings") or {}).get("Networks") or {}}
    return [id_ for id_ in _local(task) if id_ not in has]
