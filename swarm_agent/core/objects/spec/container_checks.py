"""What an engine would refuse when it creates or starts a container, as far as its spec tells.

These checks spare a service whose tasks would all fail, on one node after the other. Only the node can check what depends on its host: paths, plugins, the
users of an image, what its kernel allows.
"""

from __future__ import annotations

import ipaddress
import posixpath
import re
from collections.abc import Iterable

from swarm_agent.core.objects.enums import PROPAGATIONS
from swarm_agent.core.objects.errors import InvalidSpec
from swarm_agent.core.objects.labels.host_paths import MAX_LENGTH
from swarm_agent.core.objects.spec.specs import ContainerSpec, Mount, Ulimit

SMALLEST_MEMORY = 6 << 20  # bytes: the lowest limit or reservation that engines accept
_LONGEST_HOSTNAME = 64  # bytes
_PATH = "TaskTemplate.ContainerSpec"
_VOLUME = re.compile(r"[a-zA-Z0-9][a-zA-Z0-9_.-]+")
_CAPABILITY = re.compile(
    "ALL|AUDIT_(CONTROL|READ|WRITE)|BLOCK_SUSPEND|BPF|CHECKPOINT_RESTORE|CHOWN|DAC_(OVERRIDE|READ_SEARCH)|FOWNER|FSETID|IPC_(LOCK|OWNER)|KILL"
    "|LEASE|LINUX_IMMUTABLE|MAC_(ADMIN|OVERRIDE)|MKNOD|NET_(ADMIN|BIND_SERVICE|BROADCAST|RAW)|PERFMON|SETFCAP|SETGID|SETPCAP|SETUID|SYSLOG"
    "|SYS_(ADMIN|BOOT|CHROOT|MODULE|NICE|PACCT|PTRACE|RAWIO|RESOURCE|TIME|TTY_CONFIG)|WAKE_ALARM"
)
_SIGNAL = re.compile(
    "ABRT|ALRM|BUS|CHLD|CLD|CONT|FPE|HUP|ILL|INT|IO|IOT|KILL|PIPE|POLL|PROF|PWR|QUIT|SEGV|STKFLT|STOP|SYS|TERM|TRAP|TSTP|TTIN|TTOU|URG|USR1"
    r"|USR2|VTALRM|WINCH|XCPU|XFSZ|RTMIN(\+([1-9]|1[0-5]))?|RTMAX(-([1-9]|1[0-4]))?"
)
_ULIMIT = re.compile(
    "core|cpu|data|fsize|locks|memlock|msgqueue|nice|nofile|nproc|rss|rtprio|rttime|sigpending|stack"
)
_TMPFS_OPTION = re.compile(
    "defaults|r[ow]|nodev|a?sync|dirsync|(no)?(exec|suid|mand|(dir|rel|strict)?atime)"
    "|[ug]id=[0-9]{1,10}|nr_inodes=[0-9]{1,10}[kmg]?"
)
_SYSCTL = re.compile(
    r"net\..+|fs\.mqueue\..+|kernel\.(domainname|msgmax|msgmnb|msgmni|sem|shmall|shmmax|shmmni|shm_rmid_forced)"
)


def check(spec: ContainerSpec, sample: ContainerSpec) -> None:
    """``sample``: the spec of one task, with its templates expanded and with the shortest possible values.

    Raises:
        InvalidSpec: with the path to the field.
    """
    for i, mount in enumerate(spec.mounts or ()):
        if why := describe_long_path(mount):
            raise InvalidSpec(why, f"{_PATH}.Mounts[{i}]")
        templated = "{{" in f"{mount.source} {mount.target}"
        if why := _wrong_options(mount) if templated else wrong_mount(mount):
            raise InvalidSpec(why, f"{_PATH}.Mounts[{i}]")
    length = len((sample.hostname or "").encode())
    if length > _LONGEST_HOSTNAME:
        least = "at least " if "{{" in (spec.hostname or "") else ""
        raise InvalidSpec(
            f"invalid hostname: it has {least}{length} characters, but at most {_LONGEST_HOSTNAME} are "
            "allowed",
            f"{_PATH}.Hostname",
        )
    if spec.dir and not posixpath.isabs(spec.dir):
        raise InvalidSpec(f"the working directory {spec.dir!r} is not an absolute path", f"{_PATH}.Dir")
    if spec.stop_signal and not _is_signal(spec.stop_signal):
        raise InvalidSpec(f"invalid stop signal: {spec.stop_signal[:40]!r}", f"{_PATH}.StopSignal")
    if not -1000 <= (spec.oom_score_adj or 0) <= 1000:
        raise InvalidSpec(
            f"invalid OOM score {spec.oom_score_adj}: use -1000 to 1000", f"{_PATH}.OomScoreAdj"
        )
    for i, line in enumerate(spec.env or ()):
        if not line.partition("=")[0]:
            raise InvalidSpec(
                f"invalid environment variable at index {i}: it has no name", f"{_PATH}.Env[{i}]"
            )
    for i, line in enumerate(spec.hosts or ()):
        if line.strip():
            _host(line, f"{_PATH}.Hosts[{i}]")
    _capabilities(spec.capability_add, f"{_PATH}.CapabilityAdd")
    _capabilities(spec.capability_drop, f"{_PATH}.CapabilityDrop")
    for i, limit in enumerate(spec.ulimits or ()):
        _ulimit(limit, f"{_PATH}.Ulimits[{i}]")
    for name in spec.sysctls or ():
        if not _SYSCTL.fullmatch(name):
            raise InvalidSpec(
                f"sysctl {name} cannot be set for a container: the kernel has one value for the whole host",
                f"{_PATH}.Sysctls[{name!r}]",
            )


def describe_long_path(mount: Mount) -> str:
    """Why the kernel would refuse one of its paths; "" if it would not. Comparing such paths is slow."""
    paths = (mount.source, mount.target, mount.volume_options and mount.volume_options.subpath)
    length = max(len(path or "") for path in paths)
    return f"a mount's path may have at most {MAX_LENGTH} characters" if length > MAX_LENGTH else ""


def wrong_mount(mount: Mount) -> str:
    """Why no engine can make this mount, whose templates are expanded; "" if one could."""
    kind = mount.type or "bind"
    source, target = mount.source or "", mount.target or ""
    if not target.startswith("/"):
        return f"invalid mount target, must be an absolute path: {target}"
    if not posixpath.normpath(target).strip("/"):
        return f"invalid mount target, must not be the root directory: {target}"
    if kind == "bind" and not source.startswith("/"):
        return f"invalid bind mount source, must be an absolute path: {source}"
    if kind == "volume" and source.startswith("/"):
        return f"invalid volume mount source, must not be an absolute path: {source}"
    driver = mount.volume_options and mount.volume_options.driver_config
    local = not driver or driver.name in (None, "", "local")
    if kind == "volume" and source and local and not _VOLUME.fullmatch(source):
        return f"invalid volume name {source!r}: use two or more letters, digits, '_', '.' and '-', beginning with a letter or digit"
    if kind == "tmpfs" and source:
        return "invalid tmpfs source, source must be empty"
    return _wrong_tmpfs(mount) if kind == "tmpfs" else _wrong_options(mount)


def _wrong_options(mount: Mount) -> str:
    propagation = mount.bind_options and mount.bind_options.propagation
    if propagation and propagation not in PROPAGATIONS:
        return f'invalid MountPropagation: "{propagation}"'
    subpath = mount.volume_options and mount.volume_options.subpath
    if subpath and posixpath.normpath(subpath).partition("/")[0] in ("", ".."):
        return f"invalid subpath, must be a relative path within the volume: {subpath}"
    return ""


def _wrong_tmpfs(mount: Mount) -> str:
    """Engines take further flags of mount(2), such as bind and dev, which would give access to the host."""
    for option in map("=".join, (mount.tmpfs_options and mount.tmpfs_options.options) or ()):
        if not _TMPFS_OPTION.fullmatch(option):
            return (
                f"invalid option {option[:100]!r} of tmpfs {mount.target}: "
                "use rw, ro, exec, noexec, suid, nosuid, nodev, noatime, uid, gid or nr_inodes"
            )
    return ""


def _host(line: str, path: str) -> None:
    address, *names = line.split() or [""]
    if not names:
        raise InvalidSpec(f"invalid host {line!r}: use an IP address, a space and a name", path)
    if address == "host-gateway":
        return
    try:
        ipaddress.ip_address(address)
    except ValueError:
        raise InvalidSpec(f"invalid host {line!r}: {address!r} is not an IP address", path) from None


def _capabilities(names: Iterable[str] | None, path: str) -> None:
    for i, name in enumerate(names or ()):
        if not _CAPABILITY.fullmatch(name.upper().removeprefix("CAP_")):
            raise InvalidSpec(f"unknown capability: {name!r}", f"{path}[{i}]")


def _is_signal(text: str) -> bool:
    if re.fullmatch(r"-?\d{1,20}", text, re.ASCII):
        return int(text) != 0
    return _SIGNAL.fullmatch(text.upper().removeprefix("SIG")) is not None


def _ulimit(limit: Ulimit, path: str) -> None:
    if not _ULIMIT.fullmatch(limit.name or ""):
        raise InvalidSpec(f"unknown ulimit: {limit.name!r}", path)
    soft, hard = limit.soft or 0, limit.hard or 0
    if hard != -1 and (soft == -1 or soft > hard):  # -1: no limit
        raise InvalidSpec(f"ulimit {limit.name}: the soft limit {soft} is above the hard limit {hard}", path)
