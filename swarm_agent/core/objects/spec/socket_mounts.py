"""Which mounts of a container lead to a Docker socket. Pure.

A service with the discovery socket is refused if, in this order:

1. a bind mount, or a volume that wraps a host path, has a directory with a full socket;
2. its mount of the socket is inside a shared mount, where the replacement would appear on the host;
3. it mounts no socket, so that the label would have no effect.

The node checks the first two again with its own paths, links and volumes, and with templates expanded.
"""

from __future__ import annotations

import posixpath
from collections.abc import Iterable, Sequence
from pathlib import PurePosixPath

from swarm_agent.core.objects.errors import InvalidSpec
from swarm_agent.core.objects.labels.options import DISCOVERY, SOCKET_LABEL
from swarm_agent.core.objects.spec.specs import Mount

DOCKER_SOCKET = PurePosixPath("/run/docker.sock")
USUAL_SOCKETS = (DOCKER_SOCKET, PurePosixPath("/run/swarm-agent/docker.sock"))


def normalise_path(text: str) -> PurePosixPath:
    path = PurePosixPath(posixpath.normpath("/" + text.lstrip("/")))
    return "/run" / path.relative_to("/var/run") if path.is_relative_to("/var/run") else path


def is_inside_shared(target: str, mounts: Iterable[tuple[str, str | None]]) -> bool:
    """``mounts``: targets with their propagation. A mount inside a shared one appears on the host too."""
    parents = normalise_path(target).parents
    return any(mode in ("shared", "rshared") and normalise_path(other) in parents for other, mode in mounts)


def refuse_exposure(source: str) -> InvalidSpec:
    return _refuse(
        f"the mount of {source} would expose the full Docker socket; mount a subdirectory that does not "
        "contain the socket"
    )


def refuse_shared(target: str) -> InvalidSpec:
    return _refuse(f"the socket at {target} is inside a shared mount; mount it elsewhere")


def check_discovery(mounts: Sequence[Mount]) -> None:
    """Raise InvalidSpec if a service with these mounts cannot have the discovery socket."""
    sockets = []
    for mount in mounts:
        is_bind = (mount.type or "bind") == "bind"
        driver = mount.volume_options and mount.volume_options.driver_config
        source = mount.source if is_bind else ((driver and driver.options) or {}).get("device")
        if not source or not source.startswith("/"):
            continue
        path = normalise_path(source)
        if is_bind and path in USUAL_SOCKETS:
            sockets.append(mount.target or "")
        elif any(socket.is_relative_to(path) for socket in USUAL_SOCKETS):
            raise refuse_exposure(source)
    modes = [(m.target or "", m.bind_options.propagation) for m in mounts if m.bind_options is not None]
    for target in sockets:
        if is_inside_shared(target, modes):
            raise refuse_shared(target)
    if not sockets:
        raise _refuse("the service must mount /var/run/docker.sock")


def _refuse(why: str) -> InvalidSpec:
    return InvalidSpec(f"label {SOCKET_LABEL}={DISCOVERY}: {why}", "TaskTemplate.ContainerSpec.Mounts")
