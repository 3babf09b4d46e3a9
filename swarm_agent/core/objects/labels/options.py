"""Service options beyond Docker's API: service labels that begin with ``swarm-agent.``.

``declarations`` lists them. The swarm itself has labels of this kind, too: ``SWARM_LABELS``.

They are labels because these survive when any Docker client reads a service, changes it and sends it back, and because ``docker service
create --label`` and ``deploy.labels`` in a Compose file can set them. Unknown labels with this prefix are refused.
"""

from __future__ import annotations

import difflib
import functools
import re
from collections.abc import Mapping
from typing import Any, NamedTuple

import msgspec

from swarm_agent.core.objects.errors import InvalidSpec
from swarm_agent.core.objects.labels import autoscale_options, http_routes, readiness, volume_options
from swarm_agent.core.objects.labels.declarations import (
    BOOKKEEPING,
    OPTIONS,
    VERSIONS,
    Affinity,
    Dependency,
    MinHealthy,
)
from swarm_agent.core.objects.labels.host_paths import DeviceMapping
from swarm_agent.core.objects.labels.label_types import (
    LabelHeirs,
    LabelRollback,
    LabelRule,
    LabelSecrecy,
    ServiceLabel,
    one_of,
)
from swarm_agent.core.objects.labels.port_addresses import AddressEntry
from swarm_agent.core.objects.labels.secret_env import SecretVariables
from swarm_agent.core.objects.spec.defaults import SECOND
from swarm_agent.shared.durations import parse_duration

PREFIX = "swarm-agent."
SERVICE_LABELS = tuple(PREFIX + key for key in OPTIONS)
SECRET_LABELS = frozenset(PREFIX + key for key, one in OPTIONS.items() if one.secrecy is LabelSecrecy.SECRET)
DEFAULTS = f"{PREFIX}defaults"
DATA_PLACEMENT = f"{PREFIX}placement.data"
INTERRUPTIBLE = f"{PREFIX}interruptible"
LEAVE_DATA = f"{PREFIX}leave-data"
LOGS = f"{PREFIX}logs"
NAMES = f"{PREFIX}names"
START_TIMEOUT = f"{PREFIX}health.start-timeout"
RESTART = f"{PREFIX}restart"
PRIVILEGED = f"{PREFIX}privileged"
PROJECT_FILES = f"{PREFIX}project-files"
PID = f"{PREFIX}pid"
ROUTE_ERRORS = f"{PREFIX}update.route-errors"
EXEC = f"{PREFIX}exec"
ENCRYPTED = f"{PREFIX}encrypted"
KEEP_IMAGES = f"{PREFIX}keep-images"
RECOMMENDED_DEFAULTS = f"{PREFIX}recommended-defaults"
SWARM_LABELS = {
    EXEC: "`true` allows `swarmctl exec` in every task.",
    ENCRYPTED: "`false` turns off the [encryption](../networking.md#encrypted-networks) between hosts, and `true` turns it on without waiting.",
    KEEP_IMAGES: "`true` has managers [keep a copy](../images.md#survive-a-registry-outage) of each deployed image.",
    RECOMMENDED_DEFAULTS: "`true` gives the files of new stacks [the meaning of Compose](../stacks.md#the-meaning-of-a-compose-file).",
}
"""Labels of the swarm, not of a service, with their descriptions; "true" or "false"."""
SOCKET_LABEL = "swarm-agent-socket"
"""What a service's mount of the Docker socket leads to: one of ``SOCKETS``. Outside ``PREFIX``, because
managers that do not know a label with that prefix cannot run its service."""
DISCOVERY = "discovery"
SOCKETS = ("swarm", "engine", DISCOVERY)
SOCKET = ServiceLabel(
    "",  # not one of ``Options``
    one_of(*SOCKETS),
    LabelRule.LISTED,
    LabelSecrecy.PUBLIC,
    LabelHeirs.RUN | LabelHeirs.STEP,
    "Chooses where a mount of [the Docker socket](../services.md#the-docker-socket) leads.",
    rollback=LabelRollback.WARNS,
)

PROGRESS_DEADLINE = 600 * SECOND
RESTART_MAX_DELAY = 300 * SECOND
PRE_START_TIMEOUT = 600 * SECOND
DRAIN = 5 * SECOND


class Schedule(NamedTuple):
    """When a job runs."""

    cron: str
    timezone: str = "UTC"
    overlap: str = "forbid"  # when a run is due while the previous one is still running: skip it, or replace the running one

    @property
    def manual(self) -> bool:
        """Whether the job only runs when somebody starts it."""
        return self.cron == "@manual"


class PreStart(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False):
    """A container that must exit with 0 before the task's own container is started."""

    command: tuple[str, ...]
    image: str = ""  # "": the task's own image
    timeout: int = PRE_START_TIMEOUT  # nanoseconds


class Options(NamedTuple):
    schedule: Schedule | None = None
    job_timeout: int = 0  # nanoseconds; 0: none
    drain: int = DRAIN  # how long open connections may delay the stop of a task, nanoseconds; 0: not at all
    progress_deadline: int = PROGRESS_DEADLINE  # nanoseconds; 0: none
    restart: str = "policy"
    restart_max_delay: int | None = None  # nanoseconds; None: not set
    start_timeout: int = 0  # nanoseconds; 0: the health check alone decides
    names: str = "swarm"
    strategy: str = "spread"
    affinities: tuple[Affinity, ...] = ()
    peers: str = ""  # "": as "alike", but a plan with standbys names the assumption
    data_placement: str = ""  # "": together with the meaning of Compose, otherwise spread
    volume_affinity: str = ""  # "": see ``slot_volumes.waits_for_data``
    required_paths: tuple[str, ...] = ()
    created_paths: tuple[str, ...] = ()
    backed_up_paths: tuple[str, ...] = ()
    backed_up_read_paths: tuple[str, ...] = ()
    devices: tuple[DeviceMapping, ...] = ()
    project_files: str = ""
    data_mounts: str = ""
    privileged: str = "false"
    pid: str = "private"
    volume: volume_options.VolumePolicy | None = None
    backups_per_volume: Mapping[str, Mapping[str, str]] | None = None
    no_backup: tuple[str, ...] = ()
    no_standby: tuple[str, ...] = ()
    singleton: bool = False
    balance: str = "round-robin"  # or "source": connections from one address go to one task
    publish_tasks: str = "all"  # which tasks a host sends connections to its published ports to
    publish_addresses: tuple[
        str, ...
    ] = ()  # subnets; a host serves published ports at its addresses in them. Empty: at all
    port_addresses: tuple[AddressEntry, ...] = ()  # of single ports, in place of ``publish_addresses``
    publish_allow: tuple[str, ...] = ()  # subnets of the clients that may connect. Empty: all
    publish_handover: tuple[str, ...] = ()  # see ``handover``
    routes: tuple[http_routes.HttpRoute, ...] = ()
    ready_path: str = readiness.AUTO
    route_errors: str = "fail"
    autoscaling: autoscale_options.Autoscaling | None = None
    rebalance: str = "advise"
    min_healthy: MinHealthy | None = None
    depends_on: tuple[Dependency, ...] = ()
    backup_first: bool = False
    interruptible: bool | None = None  # None: the kind of service decides
    pre_start: PreStart | None = None
    defaults: str = "docker"
    logs: str = "rotate"
    ephemeral_volumes: tuple[str, ...] = ()  # paths, or "all"
    leave_data: tuple[str, ...] = ()  # volumes and host paths
    unread_image: str = ""
    secret_env: SecretVariables = ()  # with the secrets as the label names them
    secrets: str = "pin"  # default for references without a label of their own: pin or track
    configs: str = "pin"
    versions: tuple[tuple[str, str], ...] = ()  # ("secret/NAME" or "config/NAME", "track" | "pin" | a number)

    @property
    def http(self) -> http_routes.HttpRoute | None:
        """The main route, which every service with routes has."""
        return self.routes[0] if self.routes else None

    def version_of(self, kind: str, name: str) -> str:
        """Which version a reference to a secret or config (``kind``) uses: "track", "pin", or a version number."""
        default = self.secrets if kind == "secret" else self.configs
        return next((v for k, v in self.versions if k == f"{kind}/{name}"), default)


def check_swarm_labels(labels: Mapping[str, str]) -> None:
    """``labels``: the swarm's. Raises InvalidSpec for one with our prefix that has no meaning."""
    targets = volume_options.list_targets(labels)
    for name, settings in targets.items():
        _check_backup_target(name, settings)
    if (names := sorted(name for name in targets if volume_options.DEFAULT in targets[name]))[1:]:
        raise InvalidSpec(f"only one backup target can be the default: choose {' or '.join(names)}", "Labels")
    for label, value in labels.items():
        if label.startswith(volume_options.TARGET_PREFIX):
            continue
        if label.startswith(PREFIX) and (label not in SWARM_LABELS or value not in ("true", "false")):
            raise InvalidSpec(
                f"invalid label {label}={value}: the swarm's labels with this prefix are "
                f'{", ".join(SWARM_LABELS)}, and their value is "true" or "false"',
                f"Labels['{label}']",
            )


def _check_backup_target(name: str, settings: Mapping[str, str]) -> None:
    known = volume_options.TARGET_SETTINGS
    scheduled = (
        ("schedule",) if settings.keys() & {volume_options.STATE_SECRET, volume_options.DEFAULT} else ()
    )
    unknown = sorted(settings.keys() - set(known))  # first, because one may be a required one's misspelling
    for setting in (*unknown, "repository", "secret", *scheduled, *settings):
        try:
            volume_options.parse_target_name(name)
            if setting not in known:
                close = difflib.get_close_matches(setting, known, 1)
                advice = f"did you mean {close[0]}?" if close else f"the settings are {', '.join(known)}"
                raise ValueError(f"no such setting; {advice}")
            if setting not in settings:
                raise ValueError("is required")
            if setting != volume_options.DEFAULT:
                OPTIONS[f"volume.backup.{setting.removeprefix('state-')}"].value.parse(settings[setting])
            elif settings[setting] != "true":
                raise ValueError("must be true, or be left out")
        except ValueError as err:
            path = f"Labels['{volume_options.TARGET_PREFIX}{name}.{setting}']"
            raise InvalidSpec(f"backup target {name}: {setting}: {err}", path) from err


def check_socket_label(labels: Mapping[str, str]) -> None:
    """Raise InvalidSpec if a service's ``SOCKET_LABEL`` has an unknown value."""
    try:
        SOCKET.value.parse(labels.get(SOCKET_LABEL, "swarm"))
    except ValueError as err:
        raise InvalidSpec(f"label {SOCKET_LABEL}: {err}", f"Labels['{SOCKET_LABEL}']") from err


def wants_discovery(labels: Mapping[str, str]) -> bool:
    """Whether a service's labels select the read-only socket."""
    return labels.get(SOCKET_LABEL) == DISCOVERY


def has_early_checks(labels: Mapping[str, str]) -> bool:
    """Whether nodes run the health check of a starting task sooner than its interval demands."""
    return START_TIMEOUT not in labels or parse_duration(labels[START_TIMEOUT]) > 0


def swarm_label(labels: Mapping[str, str] | None, label: str) -> bool:
    """Whether one of ``SWARM_LABELS`` is set."""
    return (labels or {}).get(label) == "true"


def options(labels: Mapping[str, str]) -> Options:
    """Parse the options among a service's labels.

    Raises:
        InvalidSpec: with the label's path.
    """
    return _select_own(tuple(labels.items())) if labels else _NONE


@functools.lru_cache(maxsize=64)  # one write reads the options of its service dozens of times
def _select_own(labels: tuple[tuple[str, str], ...]) -> Options:
    return _parsed(tuple(sorted(one for one in labels if one[0].startswith(PREFIX))))


@functools.lru_cache(maxsize=1024)
def _parsed(labels: tuple[tuple[str, str], ...]) -> Options:
    if not labels:
        return _NONE
    given: dict[str, Any] = {}
    parts: dict[str, dict[str, Any]] = {
        part: {} for part in ("schedule", "pre_start", "volume", "backup", "autoscale")
    }
    versions = []
    routes: dict[str, dict[str, Any]] = {}
    for label, value in labels:
        route, declared = http_routes.split_label(label)
        key = declared[len(PREFIX) :]
        named = re.fullmatch(r"(secret|config)\.(.+)", key)
        try:
            if named is not None:
                versions.append((f"{named[1]}/{named[2]}", VERSIONS[named[1]].value.parse(value)))
                continue
            if key not in OPTIONS:
                raise ValueError(_unknown(key).replace(".http.", f".http.{route}." if route else ".http."))
            field, parse = OPTIONS[key].field, OPTIONS[key].value.parse
            part, dot, name = field.partition(".")
            if part == "http":
                routes.setdefault(route, {})[name] = parse(value)
            elif dot:
                parts[part][name] = parse(value)
            else:
                given[field] = parse(value)
        except ValueError as err:
            raise InvalidSpec(f"label {label}: {err}", f"Labels['{label}']") from err
    for part, base in (("schedule", "cron"), ("pre_start", "command")):
        if parts[part] and base not in parts[part]:
            label = f"{PREFIX}{part.replace('_', '-')}"
            raise InvalidSpec(
                f"label {label} is missing, but other labels of its group need it", f"Labels['{label}']"
            )
    if routes:
        given["routes"] = http_routes.build_routes(routes)
    readiness.check_path(given.get("ready_path", readiness.NONE), given.get("routes", ()))
    if parts["autoscale"]:
        given["autoscaling"] = autoscale_options.build_autoscaling(parts["autoscale"])
    if parts["schedule"]:
        given["schedule"] = Schedule(**parts["schedule"])
    if parts["pre_start"]:
        given["pre_start"] = PreStart(**parts["pre_start"])
    if parts["volume"] or parts["backup"]:
        given["volume"] = volume_options.build_policy(parts["volume"], parts["backup"])
        if given.setdefault("volume_affinity", "require") != "require":
            label = f"{PREFIX}volume-affinity"
            cause = volume_options.GROUP_LABEL if given["volume"].group else f"{PREFIX}volume.* labels"
            raise InvalidSpec(
                f"label {label} must have the value require when the service has {cause}",
                f"Labels['{label}']",
            )
    return Options(**given, versions=tuple(versions))


_NONE = Options()


def find_new_label(labels: Mapping[str, str]) -> str:
    """Return one of these labels that the previous release lacks; "" if there is none."""
    return next((name for name in labels if (label := find_label(name)) and label.is_new), "")


def find_label(name: str) -> ServiceLabel | None:
    """Return the declaration of one of our service labels."""
    if not name.startswith(PREFIX):
        return SOCKET if name == SOCKET_LABEL else BOOKKEEPING.get(name)
    key = http_routes.split_label(name)[1].removeprefix(PREFIX)
    kind, dot, _ = key.partition(".")
    return VERSIONS[kind] if dot and kind in VERSIONS else OPTIONS.get(key)


def get_default(label: str) -> object:
    """Return the value that applies without one of ``SERVICE_LABELS``; false or empty if there is none."""
    field = OPTIONS[label.removeprefix(PREFIX)].field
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
    for close in difflib.get_close_matches(key, OPTIONS):
        if _is_misspelling(key, close):
            return f"no such option; did you mean {PREFIX}{close}"
    family = [label for label in SERVICE_LABELS if label.startswith(f"{PREFIX}{key.partition('.')[0]}.")]
    return f"no such option; known options are {', '.join(family or SERVICE_LABELS)}"


def _is_misspelling(key: str, known: str) -> bool:
    """Compare without the common family, which makes any two of its short names look alike."""
    family = key.rpartition(".")[0] + "."
    if not known.startswith(family):
        return True
    key, known = key.removeprefix(family), known.removeprefix(family)
    is_similar = difflib.SequenceMatcher(None, key, known).ratio() >= 0.8
    return is_similar or sorted(key) == sorted(known) or known.startswith(key) or key.startswith(known)
