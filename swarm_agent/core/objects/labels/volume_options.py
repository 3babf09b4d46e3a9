"""The service labels that begin with ``swarm-agent.volume.``, and ``standby-group``, which supplies some."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any, NamedTuple

import msgspec

from swarm_agent.core.objects.errors import InvalidSpec
from swarm_agent.core.objects.leases import LEASE_S
from swarm_agent.core.objects.spec.defaults import SECOND
from swarm_agent.shared.durations import duration_text, parse_duration

PREFIX = "swarm-agent.volume."
TARGET_LABEL = f"{PREFIX}backup.target"
STANDBYS_LABEL = f"{PREFIX}standbys"
FAILOVER_LABEL = f"{PREFIX}failover"
GROUP_LABEL = "swarm-agent.standby-group"
NO_STANDBY = "swarm-agent.no-standby"
TARGET_PREFIX = "swarm-agent.backup-target."  # labels of the swarm: followed by NAME.SETTING
STATE_SECRET = "state-secret"  # noqa: S105 - a target with this setting also takes the swarm's state
DEFAULT = "default"  # the target with this setting covers the services that name none
STATE_REPOSITORY = "_swarm"  # no volume can have this name
TARGET_SETTINGS = (
    "repository",
    "secret",
    "env-secret",
    "schedule",
    "timezone",
    "keep",
    "timeout",
    "verify",
    STATE_SECRET,
    DEFAULT,
)
MAX_STANDBYS = 4
GROUP_INTERVAL = 15 * SECOND
GROUP_MAX_LOSS = 120 * SECOND
CONSISTENCIES = ("auto", "live", "snapshot", "stop", "dump")
LIVE_CONSISTENCIES = ("auto", "live")  # the node reads the volume while its tasks write
DATABASES = ("postgresql", "mariadb", "mysql", "redis", "valkey", "sqlite", "none")
_BACKENDS = ("sftp:", "rest:", "s3:", "b2:", "azure:", "gs:", "swift:", "rclone:")
_RETENTION = re.compile(r"(last|hourly|daily|weekly|monthly|yearly)=([1-9][0-9]{0,5})")


class BackupPolicy(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False):
    repository: str
    secret: str  # name of the secret with the repository's password
    env_secret: str = ""  # name of a secret with NAME=VALUE lines for the storage backend
    schedule: str = ""  # cron; "": only on request
    timezone: str = "UTC"
    consistency: str = ""
    command: tuple[str, ...] = ()  # consistency "dump"
    keep: tuple[tuple[str, int], ...] = ()  # restic's --keep-* options; empty: keep everything
    restore_command: tuple[str, ...] = ()  # turns a dump into the volume's files
    timeout: int = 3600 * SECOND  # of a backup, and so of the stop that it may need
    volumes: tuple[str, ...] = ()  # with or without the stack's prefix; empty: all
    verify: int = 7 * 24 * 3600 * SECOND  # between verifications of the newest backup; 0: only on request
    database: str = ""  # one of DATABASES; "": the node recognizes it
    exclude: tuple[str, ...] = ()  # patterns; those that begin with a slash match from the volume's root
    load: bool | None = None  # whether verifications load dumps by themselves; None: with a target


class VolumePolicy(NamedTuple):
    """Durations are nanoseconds."""

    on_drain: str = "wait"
    standbys: int = 0
    interval: int = 60 * SECOND
    failover: str = "manual"
    max_loss: int = 0
    grace_period: int = 120 * SECOND
    backup: BackupPolicy | None = None
    group: str = ""  # joins the volumes of all services with this name in one stack


def parse_group(value: str) -> str:
    if not re.fullmatch(r"[a-zA-Z0-9][a-zA-Z0-9_.-]{0,62}", value):
        raise ValueError(f"{value!r} is not the name of a group: use up to 63 letters, digits, ., - and _")
    return value


def parse_standbys(value: str) -> int:
    if not value.isdecimal() or len(value) > 20 or not 1 <= int(value) <= MAX_STANDBYS:
        raise ValueError(f"{value!r} is not a number from 1 to {MAX_STANDBYS}")
    return int(value)


def parse_interval(value: str) -> int:
    interval = parse_duration(value)
    if interval < SECOND:
        raise ValueError("must be at least 1s")
    return interval


def parse_verify(value: str) -> int:
    if value.strip() == "off":
        return 0
    try:
        interval = parse_duration(value)
    except ValueError:
        interval = 0
    if interval < 60 * SECOND:
        raise ValueError(f"{value!r} is neither off nor a duration of at least 1m, such as 720h")
    return interval


def parse_repository(value: str) -> str:
    """The errors omit the value, which may contain a password."""
    location = value.strip().removeprefix("local:")
    if not location.startswith(("/", *_BACKENDS)) or location in _BACKENDS or not location.isprintable():
        raise ValueError(f"must be an absolute path, or a location that begins with {', '.join(_BACKENDS)}")
    if re.search(r"://[^/@]*:[^@]*@", location):
        raise ValueError(
            "must not contain a password. Put RESTIC_REST_USERNAME and RESTIC_REST_PASSWORD, or your "
            "backend's variables, into the secret that env-secret names"
        )
    return location


def parse_target_name(value: str) -> str:
    if not re.fullmatch(r"[a-zA-Z0-9][a-zA-Z0-9_-]{0,62}", value):
        raise ValueError(f"{value!r} is not the name of a backup target: use letters, digits, - and _")
    return value


def list_targets(swarm_labels: Mapping[str, str] | None) -> dict[str, dict[str, str]]:
    """Return the settings of each backup target, by its name."""
    targets: dict[str, dict[str, str]] = {}
    for label, value in (swarm_labels or {}).items():
        if label.startswith(TARGET_PREFIX):
            name, _, setting = label.removeprefix(TARGET_PREFIX).partition(".")
            targets.setdefault(name, {})[setting] = value
    return targets


def find_default_target(swarm_labels: Mapping[str, str] | None) -> str:
    """Return the name of the default backup target; "" if there is none."""
    for label in swarm_labels or ():
        if label.endswith(f".{DEFAULT}") and label.startswith(TARGET_PREFIX):
            return label.removeprefix(TARGET_PREFIX).partition(".")[0]
    return ""


def describe_unknown_target(name: str, targets: Mapping[str, object]) -> str:
    known = ", ".join(sorted(targets)) or "none"
    return (
        f"backup target {name} is not in swarm_backup_targets, which has {known}. After you change that "
        "variable, run the playbook swarm.cluster.site"
    )


def parse_retention(value: str) -> tuple[tuple[str, int], ...]:
    rules: list[tuple[str, int]] = []
    for part in value.split(","):
        match = _RETENTION.fullmatch(part.strip())
        if match is None:
            raise ValueError(f"{part!r} is not a retention rule: write it like last=3,daily=7,monthly=12")
        if match[1] in dict(rules):
            raise ValueError(f"{match[1]} is given twice")
        rules.append((match[1], int(match[2])))
    return tuple(rules)


def parse_exclusions(value: str) -> tuple[str, ...]:
    """As in ``.gitignore``, a pattern with a slash before its end matches from the volume's root."""
    patterns = []
    for text in map(str.strip, value.split(",")):
        parts = [part for part in text.split("/") if part not in ("", ".")]
        if not text.isprintable() or ".." in parts or text.startswith("!") or set(text) & set("[]\\"):
            raise ValueError(
                f"{text!r} is not a valid pattern: write a path in the volume, with only *, ? and ** as "
                "wildcards"
            )
        if not "".join(parts).strip("*"):
            raise ValueError(f"{text!r} is empty or excludes everything: write it like /cache, *.tmp")
        patterns.append("/" * ("/" in text.rstrip("/")) + "/".join(parts))
    return tuple(patterns)


def build_policy(given: dict[str, Any], backup: dict[str, Any]) -> VolumePolicy:
    """Combine the parsed labels. Raises InvalidSpec if they are incomplete or contradict each other."""
    if "group" in given:
        given = {"standbys": 1, "interval": GROUP_INTERVAL, "failover": "auto", **given}
        if given["failover"] == "auto":
            given.setdefault("max_loss", GROUP_MAX_LOSS)
    if "standbys" in given:
        given = {"on_drain": "move", **given}
    elif given.keys() & {"interval", "failover"}:
        raise _reject("standbys", "is required for replication and failover")
    policy = VolumePolicy(**given)
    if policy.failover == "auto":
        _check_failover(policy)
    elif given.keys() & {"max_loss", "grace_period"}:
        raise _reject(
            "failover",
            "must be auto if you set max-loss or grace-period, unless the stack has x-swarm-standbys",
        )
    if "target" in backup or backup.keys().isdisjoint(("repository", "secret")):
        return policy  # ``data.backups.control.backups`` adds the settings of its target, or of the default
    return policy._replace(backup=_build_backup(backup, policy))


def _check_failover(policy: VolumePolicy) -> None:
    least = policy.interval + int(LEASE_S) * SECOND
    if policy.max_loss <= least:
        raise _reject(
            "failover.max-loss",
            f"must be more than {duration_text(least)}. That is the replication interval, plus the "
            f"{LEASE_S:.0f} s for which a disconnected node can still write",
        )


def _build_backup(given: dict[str, Any], policy: VolumePolicy) -> BackupPolicy:
    for name in ("repository", "secret"):
        if name not in given:
            raise _reject(f"backup.{name}", "is required for backups")
    if given.get("consistency", "auto") == "auto":
        given = {**given, "consistency": "dump" if "command" in given else "auto"}
    backup = BackupPolicy(**given)
    _check_method(backup)
    if bool(backup.command) != (backup.consistency == "dump"):
        raise _reject("backup.command", "is required with consistency dump, and allowed only with it")
    if backup.restore_command and not backup.command:
        raise _reject("backup.restore-command", "is allowed only with consistency dump")
    if backup.consistency == "snapshot" and not policy.standbys:
        raise _reject("backup.consistency", f"is snapshot, which needs a btrfs volume: set {PREFIX}standbys")
    if "timezone" in given and not backup.schedule:
        raise _reject("backup.schedule", "is required if you set a time zone")
    return backup


def _check_method(backup: BackupPolicy) -> None:
    allowed = LIVE_CONSISTENCIES if backup.database in ("sqlite", "none") else ("auto",)
    if backup.database and backup.consistency not in allowed:
        raise _reject("backup.database", f"has no effect with consistency {backup.consistency}: remove one")
    if backup.exclude and backup.consistency == "dump":
        raise _reject("backup.exclude", "has no effect on a backup that is the output of a command")


def _reject(key: str, text: str) -> InvalidSpec:
    return InvalidSpec(f"label {PREFIX}{key} {text}", f"Labels['{PREFIX}{key}']")
