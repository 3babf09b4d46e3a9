"""The files through which the daemon passes netd everything it needs, so that netd works while the daemon is down.

Owns the format and the atomic writing of everything in the state directory (default ``/var/lib/swarm-agent/net``):

====================== ========= ==================================================================
``networks/<id>``      daemon    settings for a network's endpoints: namespace, bridge, MTU, bridge port
``records/<id>``       daemon    the names of one network and their addresses
``tasks/<id>``         daemon    one local task: its address on the node network, the networks it may see
``resolver``           daemon    where to listen for DNS queries
``engine``             daemon    where the engine keeps its containers' settings
``ports``              daemon    published ports to hold, and those left to programs of the host
``holds``              netd      the sockets that hold them
``engine/<id>``        netd      the network that belongs to an engine's network id
``endpoints/<id>``     netd      an endpoint of the engine: network, address, MAC
``resolv/<id>``        daemon    a task's resolv.conf if it needs one of its own; mounted into its container
``hosts/<id>``         daemon    a task's hosts file; mounted likewise
====================== ========= ==================================================================

``records/<id>`` and ``ports`` may have a log of later changes, see ``state_log``.

Invariants: files are replaced atomically (temporary file, rename); their names are ids of ours or the engine's, of letters, digits, ``-`` and ``_``
only; an unreadable file counts as missing and never causes a crash. Unknown keys are ignored, so that an older netd can read a newer daemon's files.
Standard library only, because both processes use it.
"""

from __future__ import annotations

import json
import logging
import os
import re
import time
from dataclasses import asdict, dataclass, field, fields
from pathlib import Path
from typing import Any, ClassVar, Final, Self, TypeVar

from swarm_agent.core.network.state_log import Stamp, StateLogReader, read_stamp
from swarm_agent.core.objects.ipv6 import Subnets6
from swarm_agent.core.system.selinux import label_for_containers

log = logging.getLogger(__name__)

DEFAULT_FOLDER: Final = Path("/var/lib/swarm-agent/net")
NOT_YET: Final = "does not exist on this host yet"
"""What netd tells the engine of a network that the daemon has not set up; the engine keeps it with the container."""
NOT_RESERVED: Final = "is not reserved for this container"
"""Likewise of an address that a container lost while it was stopped."""
FOLDERS: Final = ("networks", "records", "tasks", "engine", "endpoints")
RESOLV: Final = "resolv"
HOSTS: Final = "hosts"
_SETTLED_NS: Final = 100_000_000
_SAFE: Final = re.compile(r"[A-Za-z0-9_-]{1,128}\Z")


@dataclass(frozen=True, slots=True)
class _Record:
    """A record is stored in ``<folder>/<key>.json``."""

    folder: ClassVar[str] = ""

    @classmethod
    def load(cls, document: dict[str, Any]) -> Self:
        known = {f.name for f in fields(cls)}
        return cls(**{key: _frozen(value) for key, value in document.items() if key in known})


@dataclass(frozen=True, slots=True)
class NetworkEntry(_Record):
    """Everything that the driver's ``Join`` call needs, decided by the daemon."""

    folder: ClassVar[str] = "networks"
    network: str
    netns: str
    mtu: int
    bridge: str = "br0"
    default_gateway: str = ""  # if set, the container's default route
    hairpin: bool = True
    isolated: bool = False
    subnets: tuple[tuple[str, str], ...] = ()  # of an overlay: of IPv4, each with that of IPv6 or ""
    locked: bool = False  # the source guard is on


@dataclass(frozen=True, slots=True)
class NamesEntry(_Record):
    """Names of one network, in lower case without a trailing dot. An empty list means a known name that has no address at the moment."""

    folder: ClassVar[str] = "records"
    network: str
    name: str
    names: dict[str, tuple[str, ...]] = field(default_factory=dict)
    pointers: dict[str, str] = field(default_factory=dict)
    subnets6: Subnets6 = ()  # if set, each address has a counterpart there
    log: str = field(default="", compare=False)  # the token of its log

    def apply(self, change: Any) -> None:
        """Apply a line of the log."""
        names, removed_names, pointers, removed_pointers = _frozen(change)
        self.names.update(names)
        self.pointers.update(pointers)
        for name in removed_names:
            self.names.pop(name, None)
        for address in removed_pointers:
            self.pointers.pop(address, None)


@dataclass(frozen=True, slots=True)
class TaskEntry(_Record):
    """A task with its node address, the networks whose names it may see, in order, and its DNS servers for other names (empty: the host's).

    ``internal``: it resolves no other names, because a query can carry data out. ``beside``: it has a default route elsewhere; only its queries come
    to us.
    """

    folder: ClassVar[str] = "tasks"
    task: str
    address: str
    networks: tuple[str, ...] = ()
    servers: tuple[str, ...] = ()
    internal: bool = False
    beside: bool = False
    stack: str = ""  # its names take precedence


@dataclass(frozen=True, slots=True)
class EngineNetworkEntry(_Record):
    folder: ClassVar[str] = "engine"
    engine_id: str
    network: str


@dataclass(frozen=True, slots=True)
class EndpointEntry(_Record):
    folder: ClassVar[str] = "endpoints"
    endpoint: str
    network: str
    address: str
    mac: str
    servers: tuple[str, ...] | None = (
        None  # of a container beside our networks: the name servers it asks, to be reached through the node network
    )
    interface: str = "eth"  # what the name in the container begins with
    sandbox: str = ""  # path of the container's network namespace, once it has joined
    gateway: str = ""  # the endpoint's option ``swarm.gateway``
    attachment: str = ""  # of a container outside services: the key of its TaskEntry
    links: tuple[str, ...] = ()  # its ``--link`` options, as "name:alias"
    aliases: tuple[str, ...] = ()  # in lower case
    containers: str = ""  # the engine's directory of containers, until the hosts file there was checked
    hosts_file: str = ""  # that file, if netd has corrected it
    exempt: bool | None = None  # from the source guard; None if the endpoint's options do not state it


@dataclass(frozen=True, slots=True)
class ResolverEntry(_Record):
    """Where netd answers DNS queries: pairs of (namespace, address). Like the records below, it is a single file."""

    listen: tuple[tuple[str, str], ...] = ()


@dataclass(frozen=True, slots=True)
class EngineEntry(_Record):
    """The engine's data directory, where netd finds a container's ``--dns`` while the engine is down."""

    data_root: str = "/var/lib/docker"


@dataclass(frozen=True, slots=True)
class PortsEntry(_Record):
    """Pairs of (protocol, number). ``yielded``: ports left to programs of the host, for the daemon itself, which needs them after a reboot."""

    hold: tuple[tuple[str, int], ...] = ()
    yielded: tuple[tuple[str, int], ...] = ()
    log: str = field(default="", compare=False)  # the token of its log, which has later changes of ``hold``


@dataclass(frozen=True, slots=True)
class HoldsEntry(_Record):
    """Inodes of the sockets that hold published UDP ports. TCP sockets never listen, so nobody lists them."""

    inodes: tuple[int, ...] = ()
    reads_logs: bool = field(default=False, compare=False)  # netd of an earlier release resets it


_T = TypeVar("_T", bound=_Record)


def _frozen(value: Any) -> Any:
    if isinstance(value, list):
        return tuple(_frozen(item) for item in value)
    if isinstance(value, dict):
        return {key: _frozen(item) for key, item in value.items()}
    return value


class StateFiles:
    """Reads and writes the state directory. Both processes can use it at once."""

    def __init__(self, folder: Path = DEFAULT_FOLDER) -> None:
        self.folder = folder
        self.ports_path = folder / "ports.json"
        self._holds_path = folder / "holds.json"
        self._resolver_path = folder / "resolver.json"
        self._cache: dict[Path, tuple[Stamp, Any]] = {}

    def prepare(self) -> None:
        self.folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        for name in FOLDERS:
            (self.folder / name).mkdir(mode=0o700, exist_ok=True)

    def path(self, folder: str, key: str) -> Path:
        if not _SAFE.match(key):
            raise ValueError(f"{key!r} cannot be the name of a record: only letters, digits, - and _")
        return self.folder.joinpath(folder, f"{key}.json")

    def put(self, key: str, record: _Record) -> bool:
        """Write the record unless the file already has the same content. Returns whether it was written."""
        return self._write(self.path(record.folder, key), record)

    def get(self, kind: type[_T], key: str) -> _T | None:
        return self.follow(kind, key)[0]

    def follow(self, kind: type[_T], key: str) -> tuple[_T | None, StateLogReader | None]:
        """Return the record, and a reader of its later changes if it has a log."""
        path = self.path(kind.folder, key)
        record = self._read(kind, path)
        reader = None
        if isinstance(record, NamesEntry):
            reader = StateLogReader(path, record.log)
            reader.replay(record.apply)
        return record, reader

    def drop(self, kind: type[_Record], key: str) -> None:
        self.path(kind.folder, key).unlink(missing_ok=True)
        if kind is NamesEntry:
            self.path(kind.folder, key).with_suffix(".log").unlink(missing_ok=True)

    def keys(self, kind: type[_Record]) -> list[str]:
        try:
            files = os.listdir(f"{self.folder}/{kind.folder}")  # noqa: PTH208 - only names are needed
        except FileNotFoundError:
            return []
        return sorted(name[:-5] for name in files if name.endswith(".json") and not name.startswith("."))

    def age(self, kind: type[_Record], key: str, now: float) -> float:
        """Seconds since the record was written; 0 if there is none."""
        try:
            return now - self.path(kind.folder, key).stat().st_mtime
        except FileNotFoundError:
            return 0.0

    def put_resolver(self, record: ResolverEntry) -> bool:
        return self._write(self._resolver_path, record)

    def get_resolver(self) -> ResolverEntry:
        return self._read_cached(ResolverEntry, self._resolver_path)

    def put_engine(self, record: EngineEntry) -> bool:
        return self._write(self.folder / "engine.json", record)

    def get_engine(self) -> EngineEntry:
        return self._read_cached(EngineEntry, self.folder / "engine.json")

    def put_ports(self, record: PortsEntry) -> bool:
        return self._write(self.ports_path, record)

    def get_ports(self) -> PortsEntry:
        return self._read(PortsEntry, self.ports_path) or PortsEntry()

    def put_holds(self, record: HoldsEntry) -> bool:
        return self._write(self._holds_path, record)

    def get_holds(self) -> HoldsEntry:
        return self._read_cached(HoldsEntry, self._holds_path)

    def _read_cached(self, kind: type[_T], path: Path) -> _T:
        stamp, known = read_stamp(path), self._cache.get(path)
        record: _T = known[1] if known and known[0] == stamp else self._read(kind, path) or kind()
        # Two writes within one tick of the kernel's clock can have the same stamp.
        if time.time_ns() - stamp[1] > _SETTLED_NS:
            self._cache[path] = stamp, record
        return record

    def put_mounted(self, kind: str, task_id: str, text: str) -> Path:
        """Write a task's ``RESOLV`` or ``HOSTS`` file, readable by all its users, and return its path."""
        path = self._mounted(kind, task_id)
        path.parent.mkdir(mode=0o700, exist_ok=True)
        # Written in place, because a container that has it mounted would not see a new file.
        path.write_text(text)
        path.chmod(0o644)
        label_for_containers(path)
        return path

    def drop_mounted(self, kind: str, task_id: str) -> None:
        self._mounted(kind, task_id).unlink(missing_ok=True)

    def list_mounted(self, kind: str) -> list[str]:
        """Ids of the tasks that have such a file."""
        try:
            return sorted(path.name for path in (self.folder / kind).iterdir())
        except FileNotFoundError:
            return []

    def _mounted(self, kind: str, task_id: str) -> Path:
        if not _SAFE.match(task_id):
            raise ValueError(f"{task_id!r} cannot be the name of a file: only letters, digits, - and _")
        return self.folder / kind / task_id

    def _write(self, path: Path, record: _Record) -> bool:
        document = {f.name: getattr(record, f.name) for f in fields(record)}  # asdict would copy each value
        text = json.dumps(document, default=asdict, sort_keys=True, separators=(",", ":")).encode()
        try:
            if path.read_bytes() == text:
                return False
        except FileNotFoundError:
            pass
        temporary = path.with_name(f".{path.name}.{os.getpid()}")
        temporary.write_bytes(text)
        temporary.rename(path)
        if isinstance(record, NamesEntry | PortsEntry):
            path.with_suffix(".log").unlink(missing_ok=True)
        return True

    def _read(self, kind: type[_T], path: Path) -> _T | None:
        try:
            document = json.loads(path.read_bytes())
        except FileNotFoundError:
            return None
        except (OSError, ValueError) as error:
            log.error(f"cannot read {path}, ignoring it: {error}")
            return None
        try:
            return kind.load(document)
        except (TypeError, AttributeError) as error:
            log.error(f"{path} is not a valid {kind.__name__}, ignoring it: {error}")
            return None
