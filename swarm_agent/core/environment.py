"""The core's interfaces to the outside world, except the host's engine and network; a simulation replaces them.

``tests/lib/sim_cluster.py`` lists the replacements. Randomness is passed separately, as a ``random.Random``.
"""

from __future__ import annotations

import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING

from swarm_agent.core.agent.containers.host_containers import HostContainers
from swarm_agent.core.agent.containers.listeners import ReadActivity, read_activity
from swarm_agent.core.agent.disk_room import Room
from swarm_agent.core.agent.engine.engine_client import Engine
from swarm_agent.core.agent.engine.engine_disks import EngineDiskReader
from swarm_agent.core.agent.engine.engine_health import ReadDisks
from swarm_agent.core.agent.tasks.draining import LookAt, connections_of
from swarm_agent.core.agent.tasks.host_ports import IsFree, nobody_listens
from swarm_agent.core.agent.tasks.lease import LeaseFolder, LeaseGuard
from swarm_agent.core.agent.tasks.tmpfs_files import Files, TmpfsFiles
from swarm_agent.core.agent.usage.usage_sampler import KernelUsageReader, UsageReader
from swarm_agent.core.ca import ca
from swarm_agent.core.ca.join_server import Https, JoinTransport
from swarm_agent.core.netd.lease_watchdog import boottime
from swarm_agent.core.network.dns.resolvconf import read_engine_settings
from swarm_agent.core.network.dns.upstream_check import check_host_servers
from swarm_agent.core.network.host.peer_monitor import TrafficReports
from swarm_agent.core.network.host.probe import Echoes, EchoSocket
from swarm_agent.core.network.kernel.address_events import AddressSource, KernelAddresses
from swarm_agent.core.network.kernel.bound_sockets import ReadSockets, read_sockets
from swarm_agent.core.network.kernel.port_forward import ForwardPort, forward_port
from swarm_agent.core.network.kernel.unanswered import watch_unanswered
from swarm_agent.core.rpc.grpc import Grpc, Rpc
from swarm_agent.core.system.addresses import own_address, read_boot_id
from swarm_agent.core.system.state_writer import StateWriter

if TYPE_CHECKING:
    from swarm_agent.core.raft import Disk, LoopHost
    from swarm_agent.core.rpc.raft_links import RaftLinks


@dataclass(frozen=True)
class Environment:
    """The defaults are the real implementations; None stands for those that only a manager imports."""

    now: Callable[[], int] = time.time_ns
    """Wall clock, in nanoseconds since the epoch. Durations are measured with the event loop's clock instead."""

    boottime: Callable[[], float] = boottime
    """The clock for leases, in seconds: it cannot be set, and includes the time the host was suspended."""

    guard: Callable[[str], LeaseGuard] = LeaseFolder
    """Kills containers whose lease ended while the daemon was dead or stuck; takes the engine's socket."""

    rpc: Rpc = field(default_factory=Grpc)
    join_transport: JoinTransport = field(default_factory=Https)
    links: RaftLinks | None = None
    """Raft's connections to other managers."""

    home: Callable[[], LoopHost] | None = None
    """The event loop Raft runs on."""

    disk: Callable[[Path], Disk] | None = None
    """Raft's disk; takes its directory."""

    write_state: StateWriter = field(default_factory=StateWriter)
    """Runs a function that writes membership, certificates or keys."""

    files: Files = field(default_factory=TmpfsFiles)
    """Holds the secrets and configs of this host's tasks."""

    echoes: Callable[[], Echoes] = EchoSocket
    """Probes whether other hosts answer."""

    unanswered: TrafficReports = watch_unanswered
    """Yields the addresses of hosts that leave traffic unanswered."""

    room: Callable[[Path], Room] = Room
    """Checks whether this host can write its state; takes the state directory."""

    engine_disks: Callable[[], ReadDisks] = lambda: EngineDiskReader().read
    """Reads the free space of the engine's disks."""

    engine_settings: Callable[[], dict[str, object]] = read_engine_settings
    """Reads the engine's configuration file."""

    containers: Callable[[Engine], HostContainers] = HostContainers
    """Decides whether a container runs, from the engine's report and the kernel."""

    usage: Callable[[Engine], UsageReader] = KernelUsageReader
    """Reads the resource usage of this host and its containers."""

    port_is_free: IsFree = nobody_listens
    connections: LookAt = connections_of
    """Counts the connections of a container."""

    sockets: ReadSockets = read_sockets
    """Lists where containers listen."""

    activity: ReadActivity = read_activity
    """Reads the processes of a starting database, and where they listen."""

    forward_port: ForwardPort = forward_port
    """Leads the connections of a route to another address of its task."""

    check_resolver: Callable[[], Awaitable[str]] = check_host_servers
    """Returns why the host's DNS servers are unavailable, or ""."""

    addresses: Callable[[], AddressSource] = KernelAddresses
    boot_id: Callable[[], str] = read_boot_id
    """Tells this host from a copy of its disk."""

    certificates: ca.Source = ca.SYSTEM
    address: Callable[[str, str], Awaitable[str]] = own_address
    """Chooses an address of this host; takes the requested address or interface, and the option's name for errors."""
