"""Service options beyond Docker's API: service labels that begin with ``swarm-agent.``.

The swarm itself has labels of this kind, too: ``SWARM_LABELS``.

They are labels because these survive when any Docker client reads a service, changes it and sends it back, and because ``docker service
create --label`` and ``deploy.labels`` in a Compose file can set them. Unknown labels with this prefix are refused.
"""

from __future__ import annotations

import difflib
import functools
import ipaddress
import re
import shlex
from collections.abc import Callable, Mapping
from typing import Any, NamedTuple

import msgspec

from swarm_agent.objects.durations import parse_duration
from swarm_agent.objects.errors import UNDECODABLE, InvalidSpec
from swarm_agent.objects.labels import autoscale_options, http_routes, volume_options
from swarm_agent.objects.labels.handover import parse_nodes

PREFIX = "swarm-agent."
EXEC = f"{PREFIX}exec"
"""Whether commands may be run in tasks on other nodes."""
ENCRYPTED = f"{PREFIX}encrypted"
"""Whether all networks are encrypted between hosts."""
KEEP_IMAGES = f"{PREFIX}keep-images"
"""Whether managers keep a copy of each deployed upstream image."""
SWARM_LABELS = (EXEC, ENCRYPTED, KEEP_IMAGES)
"""Labels of the swarm, not of a service; "true" or "false"."""
SOCKET_LABEL = "swarm-agent-socket"
"""What a service's mount of the Docker socket leads to: one of ``SOCKETS``. Outside ``PREFIX``, because
managers that do not know a label with that prefix cannot run its service."""
DISCOVERY = "discovery"
SOCKETS = ("swarm", "engine", DISCOVERY)

SECOND = 1_000_000_000
PROGRESS_DEADLINE = 600 * SECOND
RESTART_MAX_DELAY = 300 * SECOND
PRE_START_TIMEOUT = 600 * SECOND
DRAIN = 5 * SECOND

STRATEGIES = ("spread", "binpack")
OVERLAPS = ("forbid", "replace")
VOLUME_AFFINITIES = ("prefer", "require", "ignore")
BALANCES = ("round-robin", "source")
PUBLISHED_TASKS = ("all", "prefer-local", "local")
REBALANCES = ("advise", "never", "on-join", "continuous")
CONDITIONS = ("started", "healthy", "completed")


class Schedule(NamedTuple):
    """When a job runs."""

    cron: str
    timezone: str = "UTC"
    overlap: str = "forbid"  # when a run is due while the previous one is still running: skip it, or replace the running one

    @property
    def manual(self) -> bool:
        """Whether the job only runs when somebody starts it."""
        return self.cron == "@manual"


class Affinity(NamedTuple):
    """A rule to run on nodes where another service runs (``together``), or where it does not; ``hard`` or only preferred."""

    service: str  # name
    together: bool
    hard: bool


class Dependency(NamedTuple):
    service: str  # name
    condition: str  # started, healthy, completed


class PreStart(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False):
    """A container that must exit with 0 before the task's own container is started."""

    command: tuple[str, ...]
    image: str = ""  # "": the task's own image
    timeout: int = PRE_START_TIMEOUT  # nanoseconds


class MinHealthy(NamedTuple):
    """Minimum healthy tasks during a drain or rebalance: a count, or a percentage of the replicas."""

    number: int
    percent: bool

    def of(self, replicas: int) -> int:
        return min(replicas, -(-replicas * self.number // 100) if self.percent else self.number)


class Options(NamedTuple):
    schedule: Schedule | None = None
    drain: int = DRAIN  # how long open connections may delay the stop of a task, nanoseconds; 0: not at all
    progress_deadline: int = PROGRESS_DEADLINE  # nanoseconds; 0: none
    restart_max_delay: int | None = None  # nanoseconds; None: not set
    strategy: str = "spread"
    affinities: tuple[Affinity, ...] = ()
    volume_affinity: str = "prefer"
    volume: volume_options.VolumePolicy | None = None
    singleton: bool = False
    balance: str = "round-robin"  # or "source": connections from one address go to one task
    publish_tasks: str = "all"  # which tasks a host sends connections to its published ports to
    publish_addresses: tuple[
        str, ...
    ] = ()  # subnets; a host serves published ports at its addresses in them. Empty: at all
    publish_handover: tuple[str, ...] = ()  # see ``handover``
    http: http_routes.HttpRoute | None = None
    autoscaling: autoscale_options.Autoscaling | None = None
    rebalance: str = "advise"
    min_healthy: MinHealthy | None = None
    depends_on: tuple[Dependency, ...] = ()
    pre_start: PreStart | None = None
    secrets: str = "pin"  # default for references without a label of their own: pin or track
    configs: str = "pin"
    versions: tuple[tuple[str, str], ...] = ()  # ("secret/NAME" or "config/NAME", "track" | "pin" | a number)

    def version_of(self, kind: str, name: str) -> str:
        """Which version a reference to a secret or config (``kind``) uses: "track", "pin", or a version number."""
        default = self.secrets if kind == "secret" else self.configs
        return next((v for k, v in self.versions if k == f"{kind}/{name}"), default)


def check_swarm_labels(labels: Mapping[str, str]) -> None:
    """``labels``: the swarm's. Raises InvalidSpec for one with our prefix that has no meaning."""
    for name, settings in volume_options.list_targets(labels).items():
        _check_backup_target(name, settings)
    for label, value in labels.items():
        if label.startswith(volume_options.TARGET_PREFIX):
            continue
        if label.startswith(PREFIX) and (label not in SWARM_LABELS or value not in ("true", "false")):
            raise InvalidSpec(
                f'label {label}={value}: a swarm has only these labels with this prefix: {", ".join(SWARM_LABELS)}. They are "true" or "false"',
                f"Labels['{label}']",
            )


def _check_backup_target(name: str, settings: Mapping[str, str]) -> None:
    known = volume_options.TARGET_SETTINGS
    scheduled = ("schedule",) if volume_options.STATE_SECRET in settings else ()
    for setting in ("repository", "secret", *scheduled, *settings):
        try:
            volume_options.parse_target_name(name)
            if setting not in known:
                raise ValueError(f"no such setting; known ones are {', '.join(known)}")
            if setting not in settings:
                raise ValueError("is required")
            _KEYS[f"volume.backup.{setting.removeprefix('state-')}"][1](settings[setting])
        except ValueError as err:
            path = f"Labels['{volume_options.TARGET_PREFIX}{name}.{setting}']"
            raise InvalidSpec(f"backup target {name}: {setting}: {err}", path) from err


def check_socket_label(labels: Mapping[str, str]) -> None:
    """Raise InvalidSpec if a service's ``SOCKET_LABEL`` has an unknown value."""
    value = labels.get(SOCKET_LABEL, "swarm")
    if value not in SOCKETS:
        raise InvalidSpec(
            f"label {SOCKET_LABEL}: {value!r} is not one of {', '.join(SOCKETS)}", f"Labels['{SOCKET_LABEL}']"
        )


def wants_discovery(labels: Mapping[str, str]) -> bool:
    """Whether a service's labels select the read-only socket."""
    return labels.get(SOCKET_LABEL) == DISCOVERY


def swarm_label(labels: Mapping[str, str] | None, label: str) -> bool:
    """Whether one of ``SWARM_LABELS`` is set."""
    return (labels or {}).get(label) == "true"


def options(labels: Mapping[str, str]) -> Options:
    """Parse the options among a service's labels.

    Raises:
        InvalidSpec: with the label's path.
    """
    own = [(k, v) for k, v in labels.items() if k.startswith(PREFIX)]
    return _parsed(tuple(sorted(own))) if own else _NONE


@functools.lru_cache(maxsize=1024)
def _parsed(labels: tuple[tuple[str, str], ...]) -> Options:
    if not labels:
        return _NONE
    given: dict[str, Any] = {}
    parts: dict[str, dict[str, Any]] = {
        part: {} for part in ("schedule", "pre_start", "volume", "backup", "http", "autoscale")
    }
    versions = []
    for label, value in labels:
        key = label[len(PREFIX) :]
        named = re.fullmatch(r"(secret|config)\.(.+)", key)
        try:
            if named is not None:
                versions.append((f"{named[1]}/{named[2]}", _version(value)))
                continue
            if key not in _KEYS:
                raise ValueError(_unknown(key))
            field, parse = _KEYS[key]
            part, dot, name = field.partition(".")
            if dot:
                parts[part][name] = parse(value)
            else:
                given[field] = parse(value)
        except ValueError as err:
            raise InvalidSpec(f"label {label}: {err}", f"Labels['{label}']") from err
    for part, base in (("schedule", "cron"), ("pre_start", "command")):
        if parts[part] and base not in parts[part]:
            label = f"{PREFIX}{part.replace('_', '-')}"
            raise InvalidSpec(
                f"label {label} is required by the other labels that begin with it", f"Labels['{label}']"
            )
    if parts["http"]:
        given["http"] = _build_route(parts["http"])
    if parts["autoscale"]:
        given["autoscaling"] = autoscale_options.build_autoscaling(parts["autoscale"])
    if parts["schedule"]:
        given["schedule"] = Schedule(**parts["schedule"])
    if parts["pre_start"]:
        given["pre_start"] = PreStart(**parts["pre_start"])
    if parts["volume"] or parts["backup"]:
        given["volume"] = volume_options.build_policy(
            parts["volume"], parts["backup"], singleton="singleton" in given
        )
        if given.setdefault("volume_affinity", "require") != "require":
            label = f"{PREFIX}volume-affinity"
            raise InvalidSpec(
                f"label {label} must be require with {PREFIX}volume.* labels", f"Labels['{label}']"
            )
    return Options(**given, versions=tuple(versions))


def _build_route(fields: dict[str, Any]) -> http_routes.HttpRoute:
    for required in ("hosts", "port"):
        if required not in fields:
            label = http_routes.PREFIX + required
            raise InvalidSpec(
                f"label {label} is required by the other {http_routes.PREFIX}* labels", f"Labels['{label}']"
            )
    return http_routes.HttpRoute(**fields)


_NONE = Options()


# --- values ------------------------------------------------------------------------------------------------------------
def _word(*allowed: str) -> Callable[[str], str]:
    def parse(value: str) -> str:
        if value not in allowed:
            raise ValueError(f"{value!r} is not one of {', '.join(allowed)}")
        return value

    return parse


def _text(value: str) -> str:
    if not value.strip():
        raise ValueError("the value is empty")
    return value.strip()


def _version(value: str) -> str:
    if value in ("track", "pin") or (value.isdecimal() and int(value) > 0):
        return value
    raise ValueError(f"{value!r} is neither track, pin nor a version number")


def _above_zero(value: str) -> int:
    duration = parse_duration(value)
    if not duration:
        raise ValueError("must be greater than 0")
    return duration


def _strict(value: str) -> bool:
    _word("strict")(value)
    return True


_AFFINITY = re.compile(r"service\s*(==|!=)\s*(~?)\s*([A-Za-z0-9][\w-]*)")


def _affinities(value: str) -> tuple[Affinity, ...]:
    """The syntax of classic Docker Swarm: ``service==db``, ``service!=db``; with a tilde (``service==~db``) only a preference."""
    out = []
    for part in _list(value):
        match = _AFFINITY.fullmatch(part)
        if match is None:
            raise ValueError(
                f"{part!r} is not an affinity: write service==NAME, service!=NAME, service==~NAME or service!=~NAME"
            )
        out.append(Affinity(match[3], match[1] == "==", not match[2]))
    return tuple(out)


def _dependencies(value: str) -> tuple[Dependency, ...]:
    out = []
    for part in _list(value):
        name, _, condition = part.partition(":")
        if not name.strip():
            raise ValueError(f"{part!r} names no service")
        _word(*CONDITIONS)(condition or "started")
        out.append(Dependency(name.strip(), condition or "started"))
    return tuple(out)


def _list(value: str) -> list[str]:
    return [part.strip() for part in _text(value).split(",") if part.strip()]


def _command(value: str) -> tuple[str, ...]:
    """A JSON array of words, or a line that is split like a shell does (but no shell runs it)."""
    text = _text(value)
    if text.startswith("["):
        try:
            words = msgspec.json.decode(text, type=tuple[str, ...])
        except UNDECODABLE as err:
            raise ValueError(f"not a JSON array of words: {err}") from err
    else:
        words = tuple(shlex.split(text))
    if not words or not words[0]:
        raise ValueError("the command is empty")
    return words


def _min_healthy(value: str) -> MinHealthy:
    match = re.fullmatch(r"(\d+)(%?)", value.strip())
    if match is None or (match[2] and int(match[1]) > 100):
        raise ValueError(f"{value!r} is neither a number of tasks nor a percentage like 75%")
    return MinHealthy(int(match[1]), bool(match[2]))


def _subnets(value: str) -> tuple[str, ...]:
    """IPv4 addresses and subnets, in order and without overlaps."""
    try:
        subnets = [ipaddress.IPv4Network(part) for part in _list(value)]
    except ValueError as err:
        raise ValueError(f"{err}. Write IPv4 addresses or subnets, such as 127.0.0.1, 10.0.0.0/24") from err
    return tuple(map(str, ipaddress.collapse_addresses(subnets)))


_KEYS: dict[str, tuple[str, Callable[[str], Any]]] = {
    "schedule": ("schedule.cron", _text),
    "schedule.timezone": ("schedule.timezone", _text),
    "schedule.overlap": ("schedule.overlap", _word(*OVERLAPS)),
    "drain": ("drain", parse_duration),
    "update.progress-deadline": ("progress_deadline", parse_duration),
    "restart.max-delay": ("restart_max_delay", parse_duration),
    "placement.strategy": ("strategy", _word(*STRATEGIES)),
    "placement.affinity": ("affinities", _affinities),
    "volume-affinity": ("volume_affinity", _word(*VOLUME_AFFINITIES)),
    "volume.on-drain": ("volume.on_drain", _word("move", "wait")),
    "volume.standbys": ("volume.standbys", volume_options.parse_standbys),
    "volume.replication-interval": ("volume.interval", volume_options.parse_interval),
    "volume.failover": ("volume.failover", _word("manual", "auto")),
    "volume.failover.max-loss": ("volume.max_loss", _above_zero),
    "volume.failover.grace-period": ("volume.grace_period", parse_duration),
    "volume.backup.target": ("backup.target", volume_options.parse_target_name),
    "volume.backup.repository": ("backup.repository", volume_options.parse_repository),
    "volume.backup.secret": ("backup.secret", _text),
    "volume.backup.env-secret": ("backup.env_secret", _text),
    "volume.backup.schedule": ("backup.schedule", _text),
    "volume.backup.timezone": ("backup.timezone", _text),
    "volume.backup.consistency": ("backup.consistency", _word(*volume_options.CONSISTENCIES)),
    "volume.backup.command": ("backup.command", _command),
    "volume.backup.restore-command": ("backup.restore_command", _command),
    "volume.backup.timeout": ("backup.timeout", _above_zero),
    "volume.backup.verify": ("backup.verify", volume_options.parse_verify),
    "volume.backup.volumes": ("backup.volumes", lambda value: tuple(_list(value))),
    "volume.backup.keep": ("backup.keep", volume_options.parse_retention),
    "singleton": ("singleton", _strict),
    "balance": ("balance", _word(*BALANCES)),
    "publish.tasks": ("publish_tasks", _word(*PUBLISHED_TASKS)),
    "publish.addresses": ("publish_addresses", _subnets),
    "publish.handover": ("publish_handover", parse_nodes),
    "http.hosts": ("http.hosts", http_routes.parse_hosts),
    "http.port": ("http.port", http_routes.parse_port),
    "http.path": ("http.path", http_routes.parse_path),
    "http.hold": ("http.hold", http_routes.parse_hold),
    "http.certificate": ("http.certificate", http_routes.parse_certificate),
    "autoscale.min": ("autoscale.minimum", autoscale_options.parse_count),
    "autoscale.max": ("autoscale.maximum", autoscale_options.parse_count),
    "autoscale.cpu": ("autoscale.cpu", autoscale_options.parse_percentage),
    "autoscale.requests": ("autoscale.requests", autoscale_options.parse_rate),
    "autoscale.mode": ("autoscale.mode", _word(*autoscale_options.MODES)),
    "rebalance": ("rebalance", _word(*REBALANCES)),
    "min-healthy": ("min_healthy", _min_healthy),
    "depends-on": ("depends_on", _dependencies),
    "pre-start": ("pre_start.command", _command),
    "pre-start.image": ("pre_start.image", _text),
    "pre-start.timeout": ("pre_start.timeout", _above_zero),
    "secrets": ("secrets", _word("pin", "track")),
    "configs": ("configs", _word("pin", "track")),
}
SERVICE_LABELS = tuple(PREFIX + key for key in _KEYS)


def get_default(label: str) -> object:
    """Return the value that applies without one of ``SERVICE_LABELS``; false or empty if there is none."""
    field = _KEYS[label.removeprefix(PREFIX)][0]
    part, _, name = field.rpartition(".")
    defaults = {
        "": Options(restart_max_delay=RESTART_MAX_DELAY),
        "schedule": Schedule(""),
        "http": http_routes.HttpRoute((), 0),
        "autoscale": autoscale_options.Autoscaling(0),
        "pre_start": PreStart(command=()),
        "volume": volume_options.VolumePolicy(),
        "backup": volume_options.BackupPolicy(repository="", secret=""),
    }
    return getattr(defaults[part], name, None)


def _unknown(key: str) -> str:
    if PREFIX + key in SWARM_LABELS:
        return "it is a label of the swarm, not of services"
    if key == "maintenance":
        return "it is a label of nodes, not of services"
    if "socket" in key:
        return f"no such option; did you mean {SOCKET_LABEL}"
    close = difflib.get_close_matches(key, _KEYS, n=1)
    hint = (
        f"did you mean {PREFIX}{close[0]}"
        if close
        else f"known options are {', '.join(PREFIX + k for k in _KEYS)}"
    )
    return f"no such option; {hint}"
