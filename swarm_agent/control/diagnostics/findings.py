"""The doctor's findings: what each code means, what follows from it, and the command that mends it. ``docs/doctor.md`` lists them. Pure."""

from __future__ import annotations

from collections import defaultdict
from typing import Final, NamedTuple


class Finding(NamedTuple):
    """``node``: the host name; "" if it concerns several or the whole swarm. ``entry``: what exactly is wrong; ``what``: a sentence. ``service``: the name of the
    one that it concerns, or "". ``degree``: how bad it is, from 1 on, compared with the same finding at another time."""

    code: str
    node: str
    entry: str
    what: str
    means: str
    do: str
    service: str = ""
    degree: int = 1


class Code(NamedTuple):
    """``do`` may contain ``{node}`` and names that :func:`finding` is given."""

    means: str
    do: str
    examined: bool = False  # known only from examinations of the nodes


_MENDED = (
    "nothing: the agent has repaired it. If it happens again, find the program that does it, often a firewall's reload or a script that cleans up:"
    " on {node}: journalctl -u swarm-agent -g repaired"
)
_FETCH = "on {node}: systemctl restart swarm-agent, which fetches everything again while containers keep running; and report it, because it is a bug"

CODES: Final[dict[str, Code]] = {
    # nodes
    "NODE_DOWN": Code(
        "its tasks run on other nodes, if they fit there",
        "on {node}: systemctl status docker swarm-agent; if the host is gone for good: {demote}docker node rm {node}",
    ),
    "NODE_SILENT": Code(
        "nothing is known of its network, and its tasks may soon be replaced",
        "on {node}: systemctl status swarm-agent; journalctl -u swarm-agent",
        examined=True,
    ),
    "NODE_FULL": Code(
        "it takes no new tasks until this is fixed", "on {node}: df -h /var/lib/swarm-agent; dmesg"
    ),
    "ENGINE_AWAY": Code(
        "the node can start and stop no tasks",
        "on {node}: systemctl status docker; it may only be slow, if the host is busy",
        examined=True,
    ),
    "ENGINE_SHARED": Code(
        "a restart of the engine ends the containers of both swarms",
        "once the other swarm is not needed any more: on {node}: docker --host unix:///var/run/docker.sock swarm leave; then set swarm_engine_guest to false and run site.yml",
    ),
    "CLOCK_OFF": Code(
        "the times in its logs mislead; with ten minutes or more, it could not join again",
        "on {node}: timedatectl set-ntp true",
        examined=True,
    ),
    "CERTIFICATE_LATE": Code(
        "without a valid one, the node is shut out of the swarm",
        "on {node}: journalctl -u swarm-agent | grep -i certificate{again}",
    ),
    "CERTIFICATE_REFUSED": Code(
        "it goes on with the one it has until that ends; a new root certificate does not replace the old one before all nodes have new ones",
        "mend what is named here; the node tries again by itself",
        examined=True,
    ),
    "ROTATION_WAITS": Code(
        "both roots count until then; nothing is interrupted",
        "start the host; if it is gone for good: docker node demote {node}, then docker node rm {node}",
    ),
    "MANAGER_BROKEN": Code(
        "the swarm has one manager less; the node's tasks run on", "on {node}: journalctl -u swarm-agent"
    ),
    "NO_SPARE_MANAGER": Code(
        "if one more fails, nothing can be changed until it is back; running tasks are not affected",
        "{repair}add a manager: docker node promote NODE. An odd number is best",
    ),
    "MANAGERS_DIFFER": Code(
        "what it shows may be wrong, and so would be what it decides as the leader",
        "get it a fresh state: docker node demote {node}, and then docker node promote {node}; and report it, because it is a bug",
        examined=True,
    ),
    "RELEASES_DIFFER": Code(
        "the swarm uses only what all of them know", "run the playbook site.yml for all hosts"
    ),
    "STATE_DIFFERS": Code("the node works with an outdated state", _FETCH, examined=True),
    # paths
    "PATH_BLOCKED": Code(
        "tasks there do not reach each other, and some connections to published ports fail",
        "allow the data path port (UDP {port}) between the hosts, in their firewalls and the provider's",
        examined=True,
    ),
    "TUNNEL_CLOSED": Code(
        "tasks on encrypted networks do not reach each other between these two hosts",
        "allow the port of encrypted networks (UDP 7947, or swarm_agent_wireguard_port) between the hosts, in their firewalls and the provider's",
        examined=True,
    ),
    "PATH_NARROW": Code(
        "connections open, and hang as soon as much is sent",
        "find what drops large packets or fragments on the way, or set a smaller MTU on the hosts' links: all networks follow",
        examined=True,
    ),
    # a node's network
    "NETWORK_BROKEN": Code(
        "tasks on this node may not reach others",
        "on {node}: journalctl -u swarm-agent -u swarm-agent-net",
        examined=True,
    ),
    "NAMES_AWAY": Code(
        "tasks on this node find no names, and no container of the swarm starts there",
        "on {node}: systemctl restart swarm-agent-net",
        examined=True,
    ),
    "FIREWALL_CLOSED": Code(
        "clients do not reach published ports through this node, and its tasks do not reach the outside",
        "on {node}: accept what comes in or goes out by swarm0 there, before the rule that drops it",
        examined=True,
    ),
    "LINK_CHANGED": Code("tasks of this network lost packets until then", _MENDED, examined=True),
    "ADDRESS_CHANGED": Code("connections to this address failed until then", _MENDED, examined=True),
    "ROUTE_CHANGED": Code(
        "tasks, published ports or clients behind this route were not reached until then",
        _MENDED,
        examined=True,
    ),
    "FORWARDING_CHANGED": Code(
        "packets to one task or host on another node were lost until then", _MENDED, examined=True
    ),
    "RULES_CHANGED": Code(
        "services were not balanced, published or shielded as declared until then", _MENDED, examined=True
    ),
    "SETTING_CHANGED": Code(
        "the kernel dropped packets of tasks until then",
        "nothing: the agent has repaired it. If it happens again, find what sets it: on {node}: look for {name}, or a pattern that means it, in /etc/sysctl.conf and /etc/sysctl.d",
        examined=True,
    ),
    "NAMES_CHANGED": Code(
        "tasks on this node found other addresses, or none, until then", _MENDED, examined=True
    ),
    # containers
    "CONTAINER_CHANGED": Code(
        "its task ended, and was replaced if its restart policy says so",
        "leave the swarm's containers to the swarm: docker service scale, docker service update --force",
        examined=True,
    ),
    "CONTAINER_STRAY": Code(
        "nothing, once it is gone: the swarm removes what it does not know",
        "run containers of your own without the labels com.docker.swarm.* and swarm-agent.*; if it is still there: on {node}: docker --context engine rm -f {name}",
        examined=True,
    ),
    "CONTAINER_STUCK": Code(
        "it runs on, though its task has to end", "on {node}: systemctl restart docker; dmesg", examined=True
    ),
    "CONTAINER_MISSING": Code("the service has one task less than it seems", _FETCH, examined=True),
    # networks and services
    "NETWORK_FULL": Code(
        "tasks that get none wait",
        "create a larger network (docker network create --subnet) and move services to it",
    ),
    "SUBNET_IN_USE": Code(
        "tasks on this network do not reach that subnet, and do not answer clients from there",
        "create a network with another subnet and move the services to it",
    ),
    "PORT_HELD": Code(
        "clients that connect there reach the other program", "stop that program, or publish another port"
    ),
    "OOM_KILLED": Code(
        "the kernel kills processes of its tasks when they exceed their limit or the host's memory",
        "swarmctl stats {service}; to raise the limit: docker service update --limit-memory SIZE {service}",
    ),
    "CPU_THROTTLED": Code(
        "its tasks wait for CPU time and respond slowly",
        "add replicas, or raise the limit: docker service update --limit-cpu CORES {service}",
    ),
    "UPDATE_PAUSED": Code(
        "its tasks have different specs, and it stays like this",
        "swarmctl why {service}; then update it with a better spec, or docker service rollback {service}",
    ),
    "SERVICE_SHORT": Code("the others wait, fail or are being replaced", "swarmctl why {service}"),
    # volumes
    "VOLUME_MOVED": Code(
        "the task cannot see the data in the other copy, and copies are never merged",
        "to go back: swarmctl volume use {name} {previous}{scope}; "
        "to keep this copy: swarmctl volume accept {name}{scope}",
    ),
    "VOLUME_OPTIONS_DIFFER": Code(
        "Docker applies a volume's driver and options only when it creates the volume",
        "use a new volume name, or back up the data and run docker volume rm {name} on each of those nodes",
    ),
}

_UNKNOWN = Code("this manager's release does not know this code", "upgrade it")


def finding(code: str, node: str, entry: str, what: str, *, degree: int = 1, **more: str) -> Finding:
    """``more``: ``service``, and what the code's advice needs besides it and the node. What a node reports may lack it."""
    known = CODES.get(code, _UNKNOWN)
    advice = known.do.format_map(defaultdict(str, more, node=node))
    return Finding(code, node, entry, what, known.means, advice, more.get("service", ""), degree)
