"""The features' interfaces to the outside world; a simulation replaces them, like ``core.environment``."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING

from swarm_agent.core.network.host.port_report import Connect, connect
from swarm_agent.core.system.mounts import read_mounted
from swarm_agent.data.node.foreign_data.host_files import HostFolders, LocalFolders
from swarm_agent.data.node.path_check import InspectPath, inspect_path
from swarm_agent.data.node.pool_monitor import ReadPool, open_pool
from swarm_agent.data.node.project_files.mount_folders import MountFolders
from swarm_agent.data.node.volume_steps import StepExecutor
from swarm_agent.data.node.volume_support import list_tools
from swarm_agent.diagnostics.node.disk_usage import DiskSurvey, SurveyDisks
from swarm_agent.diagnostics.node.firewall_watch import FirewallReader, ReadFirewall
from swarm_agent.diagnostics.node.port_prober import TakeProbeStep, take_probe_step
from swarm_agent.https.node.route_response import SendRequest, send_request
from swarm_agent.images.disk import BlobDisk
from swarm_agent.images.relay import Listen, listen_on_loopback

if TYPE_CHECKING:
    from swarm_agent.diagnostics.notifications.sender import Transmit
    from swarm_agent.https.certificates.jobs import RunJob
    from swarm_agent.images.upstream.registry_client import ReadFacts


@dataclass(frozen=True)
class FeatureEnvironment:
    """The defaults are the real implementations; None stands for those that only a manager imports."""

    image_disk: Callable[[Path], BlobDisk] = BlobDisk
    """Holds the blobs of a manager's images; takes their directory."""

    listen_on_loopback: Listen = listen_on_loopback
    """Serves an image to the engine."""

    read_registry_facts: ReadFacts | None = None
    """Reads an image's configuration from its registry."""

    transmit: Transmit | None = None
    """Sends a notification."""

    run_certificate_job: RunJob | None = None
    """Checks host names, and talks to the ACME directory."""

    disk_survey: Callable[[Path], SurveyDisks] = lambda state_dir: DiskSurvey(state_dir).run
    """Finds what fills this host's disks."""

    read_firewall: ReadFirewall = field(default_factory=FirewallReader)
    """Reads the rules of the host's ufw or firewalld."""

    take_probe_step: TakeProbeStep = take_probe_step
    """Observes or sends the packets of a port probe."""

    inspect_path: InspectPath = inspect_path
    """Checks a path of this host, and creates the directory on request."""

    read_mounted: Callable[[], dict[str, str]] = read_mounted
    """Reads the types of the host's file systems, by mount point."""

    folders: HostFolders = field(default_factory=LocalFolders)
    """Inspects data folders, and finds those of Compose projects."""

    mount_folders: MountFolders = field(default_factory=MountFolders)
    """Writes a project's files into volumes, and moves their data."""

    volume_tools: Callable[[int, str], tuple[str, ...]] = list_tools
    volume_pool: Callable[[str], ReadPool | None] = open_pool
    volume_executor: Callable[[], StepExecutor] | None = None
    """Replaces the executor of volume steps."""

    proxy_directory: Path = Path("/run/swarm-agent-proxy")
    """Has the files and the socket of the reverse proxy."""

    connect: Connect = connect
    """Finds out whether a task accepts TCP connections; takes its address and port."""

    send_request: SendRequest = send_request
    """Finds out whether a new task responds to a request of its route."""
