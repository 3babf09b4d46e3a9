"""The agent's configuration file: TOML; every key is optional, an unknown key is an error that names it."""

from __future__ import annotations

import ipaddress
import os
import re
import tomllib
from collections.abc import Callable
from pathlib import Path
from typing import Any, Literal

import msgspec

from swarm_agent.core.objects import features
from swarm_agent.core.objects.errors import InvalidSpec
from swarm_agent.core.objects.stored.records import Generic
from swarm_agent.core.objects.underlay import WIREGUARD_PORT
from swarm_agent.core.system.log_format import LOG_LEVELS
from swarm_agent.shared.text_files import decode_text

_KIND = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.-]*")
_ENTRY = re.compile(r"[0-9]+:[0-9a-f]{16}")
_OBEY_FIREWALL = "SWARM_AGENT_OBEY_FIREWALL"
AUDIT_FOLDER = "audit"  # in the state directory
IMAGE_FOLDER = "images"  # likewise: the blobs of the images that a manager stores
LEADER_LOSS_FILE = "leader-loss.json"  # likewise: what a manager has reported without a leader
PULLED_IMAGES_FILE = "pulled-images.json"  # likewise: the images that the agent may remove
SAVED_ENDPOINTS_FILE = "saved-endpoints.json"  # likewise: the networks of containers outside services
DEFAULT_PATH = Path("/etc/swarm-agent/agent.toml")


class AgentConfig(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The settings of a daemon, with their defaults."""

    state_dir: str = "/var/lib/swarm-agent"
    """Certificates, Raft log, state of the network. Readable by root only. A host that loses it is no longer in the swarm."""

    socket: str = "/run/swarm-agent/docker.sock"
    """Where the Docker API is served."""

    api_addr: str = ""
    """An IP address and a port, usually 2376, at which the API is also served over TLS; "" for the socket alone. Clients with a certificate of the CA in
    ``api_tls_dir`` are root on this host and in the swarm."""

    api_tls_dir: str = "/etc/swarm-agent/api"
    """Has ca.pem, which signs clients' certificates, and server-cert.pem and server-key.pem. Only used with ``api_addr``. If it is
    empty, only identities can connect."""

    ssh_account: str = ""
    """The unprivileged account at which identities log in with their SSH keys; "" for none. Managers keep its keys in ssh/authorized_keys beside
    ``socket``."""

    engine_socket: str = "/var/run/docker.sock"
    """The local engine's socket. If the agent serves the engine's usual path, the path the engine was moved to."""

    task_socket: Literal["swarm", "engine"] = "swarm"
    """What a task gets that mounts /var/run/docker.sock. swarm: ``socket``, unless its service opts out.
    engine: the file that it names. Without this key, ``SWARM_AGENT_TASK_SOCKET`` applies if it is set."""

    guest: bool = False
    """Whether the engine may be a member of a Docker Swarm at the same time. That swarm keeps its containers, networks and ports; without
    ``live-restore``, which it rules out, a restart of the engine ends the containers of both. Each swarm needs ports of its own."""

    expect_live_restore: bool = True
    """Whether an engine without ``live-restore`` raises the finding ``LIVE_RESTORE_OFF``."""

    join_port: int = 2377
    """TCP, managers only: the join server."""

    rpc_port: int = 2378
    """TCP, managers only: node sessions and calls between managers."""

    raft_port: int = 7946
    """TCP, managers only: Raft. Must be the same on all managers of a cluster. The default is the port of Docker Swarm's gossip, which
    firewalls set up for Docker Swarm already allow."""

    wireguard_port: int = WIREGUARD_PORT
    """UDP: where other nodes send the packets of encrypted networks."""

    volume_port: int = 0
    """TCP: where other nodes fetch a volume that moves or replicates; open only during a transfer. 0 turns
    off moves, replication and volume backups on this node."""

    volume_pool: str = ""
    """Where the btrfs file system for replicated volumes is mounted; "" for none."""

    image_cleanup_threshold: int = 85
    """Above this percentage of the engine's disk, unused images that the agent pulled are removed, down to five
    points below it. 0 turns that off."""

    timing: Literal["lan", "wan"] = "lan"
    """Raft's timeouts; must be the same on all managers. lan: a dead leader is replaced within about a second. wan: within a few
    seconds, for managers with tens of milliseconds of latency between them."""

    advertise_addr: str = ""
    """The new IPv4 address at which other nodes reach this host, if it changed since the host joined; takes effect at a restart. The node
    keeps its identity. If most managers move together, see docs/recovery.md. "" for no change."""

    follow_address: bool = True
    """Whether a worker that loses its address adopts the new one on the same network device. If false, and on
    managers, the node reports the condition AddressLost instead."""

    source_guard: bool | None = None
    """Whether containers on the swarm's networks may send only from their own addresses. Tasks of restricted
    stacks run only on such hosts. If unset, it is on wherever the kernel supports it. If true, a kernel
    without support is reported as a fault."""

    obey_firewall: bool = True
    """Whether an active ufw or firewalld decides who reaches published ports. If false, they bypass it, as in Docker.
    Without this key, ``SWARM_AGENT_OBEY_FIREWALL`` applies. Without both, it is false on a host that joined before 0.13.0."""

    forward_ipv6: bool = True
    """Whether published ports may be reached at this host's IPv6 addresses, and tasks reach others by IPv6. The host then forwards IPv6 packets, for
    the swarm alone. If false, it forwards none unless it did already."""

    metrics_addr: str = "127.0.0.1:9323"
    """Where ``/metrics``, ``/healthz`` and ``/readyz`` are served; "" to disable them."""

    log_level: str = "info"
    """debug, info, warning or error. ``swarmctl log-level`` changes it until the next start."""

    log_format: str = "text"
    """journal: one JSON object per line, with node, task and cause. text: for people."""

    feature_level: int | None = None
    """Managers only: the highest feature level to accept, so that a downgrade remains possible until an upgrade has proved itself.
    It is the level of the previous release or of this one; a manager with a lower one does not start. None: the level of this release."""

    skip_entries: tuple[str, ...] = ()
    """Managers only: entries of the Raft log to skip, "INDEX:DIGEST" each, as the log of a manager that stopped at one names it. Must be the same
    on all managers."""

    generic_resources: dict[str, int | tuple[str, ...]] = {}
    """Generic resources of this host, by kind: a count, or the name of each item. A name that is a path is a device of this host; it is
    added to the container of the task it is assigned to."""

    @property
    def generic(self) -> tuple[Generic, ...]:
        """The generic resources in the form of a node description."""
        out: list[Generic] = []
        for kind, given in sorted(self.generic_resources.items()):
            if isinstance(given, int):
                out.append(Generic(kind=kind, count=given))
            else:
                out += [Generic(kind=kind, name=name) for name in given]
        return tuple(out)

    @property
    def skipped(self) -> dict[int, str]:
        """Digests of the log entries to do without, by index."""
        return {
            int(index): digest for index, _, digest in (entry.partition(":") for entry in self.skip_entries)
        }

    @property
    def own_ports(self) -> dict[tuple[str, int], str]:
        """The ports that the swarm itself uses on every host, except that of the tunnels, by (protocol, port), with their purpose. Assumes
        that all hosts have the same configuration."""
        own = {
            ("tcp", self.join_port): "where nodes join",
            ("tcp", self.rpc_port): "sessions of nodes with their managers",
            ("tcp", self.raft_port): "Raft between managers",
            ("udp", self.wireguard_port): "encrypted networks between hosts",
        }
        metrics = self.metrics_addr.rpartition(":")[2]
        if metrics.isdigit() and int(metrics):
            own["tcp", int(metrics)] = "metrics of the agent"
        if self.api_addr:
            own["tcp", int(self.api_addr.rpartition(":")[2])] = "the API over TCP"
        if self.volume_port:
            own["tcp", self.volume_port] = "volume transfers"
        return own

    @property
    def level(self) -> int:
        """The highest feature level this daemon accepts. A pin that is too low stops only a manager."""
        return features.CURRENT if self.feature_level is None else max(self.feature_level, features.PREVIOUS)

    def __post_init__(self) -> None:
        for name in ("join_port", "rpc_port", "raft_port", "wireguard_port"):
            port = getattr(self, name)
            if not 1 <= port <= 65535:
                raise ValueError(f"{name} {port} is not in the range 1 to 65535")
        if len({self.join_port, self.rpc_port, self.raft_port}) < 3:
            raise ValueError("join_port, rpc_port and raft_port must differ")
        _check_volumes(self)
        if not 0 <= self.image_cleanup_threshold <= 99:
            raise ValueError(
                f"image_cleanup_threshold {self.image_cleanup_threshold} is not in the range 0 to 99"
            )
        if self.advertise_addr:
            try:
                ipaddress.IPv4Address(self.advertise_addr)
            except ValueError as err:
                raise ValueError(f"advertise_addr {self.advertise_addr!r} is not an IPv4 address") from err
        if self.api_addr:
            _check_address("api_addr", self.api_addr)
            port = self.api_addr.rpartition(":")[2]
            others = (self.join_port, self.rpc_port, self.raft_port, self.metrics_addr.rpartition(":")[2])
            if port in map(str, others):
                raise ValueError(
                    f"api_addr {self.api_addr!r} uses a port that the agent needs for something else"
                )
        if self.log_level not in LOG_LEVELS:
            raise ValueError(f"log_level {self.log_level!r} is not one of {', '.join(LOG_LEVELS)}")
        if self.log_format not in ("journal", "text"):
            raise ValueError(f"log_format {self.log_format!r} is neither journal nor text")
        if self.feature_level is not None and not 0 < self.feature_level <= features.CURRENT:
            raise ValueError(
                f"feature_level {self.feature_level} is neither {features.PREVIOUS} nor {features.CURRENT}, "
                "the levels that this release knows"
            )
        for entry in self.skip_entries:
            if not _ENTRY.fullmatch(entry):
                raise ValueError(
                    f'skip_entries: {entry!r} is not an index and a digest, such as "1234:0123456789abcdef"'
                )
        for kind, given in self.generic_resources.items():
            _check_generic(f"generic_resources.{kind}", kind, given)
        if self.socket == self.engine_socket:
            raise ValueError("socket and engine_socket must differ: the agent forwards calls to the engine")


def _check_volumes(config: AgentConfig) -> None:
    port = config.volume_port
    if not 0 <= port <= 65535:
        raise ValueError(f"volume_port {port} is not in the range 0 to 65535")
    others = (config.join_port, config.rpc_port, config.raft_port, config.metrics_addr, config.api_addr)
    if port and str(port) in (str(other).rpartition(":")[2] for other in others):
        raise ValueError(f"volume_port {port} is a port that the agent needs for something else")
    if config.volume_pool and not (port and config.volume_pool.startswith("/")):
        raise ValueError("volume_pool must be an absolute path, and needs volume_port")


def _check_address(key: str, text: str) -> None:
    host, _, port = text.rpartition(":")
    try:
        ipaddress.ip_address(host.removeprefix("[").removesuffix("]"))
        if not 1 <= int(port) <= 65535:
            raise ValueError
    except ValueError:
        raise ValueError(f"{key} {text!r} is not an IP address and a port, such as 0.0.0.0:2376") from None


def _check_generic(path: str, kind: str, given: int | tuple[str, ...]) -> None:
    if not _KIND.fullmatch(kind):
        raise ValueError(
            f"{path}: the name of a resource kind must start with a letter or digit, and may contain only "
            "letters, digits, hyphens, dots and underscores"
        )
    if isinstance(given, int):
        if given < 1:
            raise ValueError(f"{path}: {given} is not greater than 0; omit the kind if this host has none")
        return
    if not given:
        raise ValueError(f"{path}: the list is empty; omit the kind if this host has none")
    if len(set(given)) != len(given):
        raise ValueError(f"{path}: a name is listed twice")
    for name in given:
        if not name or "," in name or name != name.strip():
            raise ValueError(
                f"{path}: {name!r} is not a valid name. A name must not be empty, contain a comma, or begin "
                "or end with a space"
            )


def check_devices(config: AgentConfig) -> None:
    """Raises InvalidSpec for a generic resource whose name is a path that this host does not have."""
    for resource in config.generic:
        if resource.name.startswith("/") and not Path(resource.name).exists():
            raise InvalidSpec(
                f"generic_resources.{resource.kind}: this host has no {resource.name}. Load its driver or remove it from the list"
            )


def read_config(path: Path, recode: Callable[[bytes], bytes], *, must_exist: bool) -> str:
    """The file's text; "" if it is missing and need not exist. ``recode`` converts its bytes to UTF-8."""
    try:
        return decode_text(recode(path.read_bytes()))
    except FileNotFoundError as err:
        if must_exist:
            raise InvalidSpec(f"{path}: no such file") from err
        return ""
    except (OSError, UnicodeError) as err:
        raise InvalidSpec(f"{path}: {err}") from err


def states_obey_firewall(text: str) -> bool:
    """Whether a valid file with this text, or the environment, sets ``obey_firewall``."""
    return "obey_firewall" in tomllib.loads(text) or bool(os.environ.get(_OBEY_FIREWALL))


def parse_config(path: Path, text: str, convert: Callable[[dict[str, Any]], dict[str, Any]]) -> AgentConfig:
    """Parse the text of the file at ``path``. ``convert`` gives its keys their present names.

    Raises:
        InvalidSpec: names the file, the key and what is wrong with it.
    """
    try:
        raw = tomllib.loads(text)
    except tomllib.TOMLDecodeError as err:
        raise InvalidSpec(f"{path}: {err}") from err
    # The role sets the variable, because a release before 0.13 would refuse a file with the key.
    if value := os.environ.get(_OBEY_FIREWALL):
        if value not in ("true", "false"):
            raise InvalidSpec(f"{_OBEY_FIREWALL}: {value!r} is neither true nor false")
        raw.setdefault("obey_firewall", value == "true")
    try:
        return msgspec.convert(convert(raw), AgentConfig)
    except (msgspec.ValidationError, ValueError) as err:
        known = ", ".join(f.name for f in msgspec.structs.fields(AgentConfig))
        raise InvalidSpec(f"{path}: {err}. Known keys: {known}") from err
