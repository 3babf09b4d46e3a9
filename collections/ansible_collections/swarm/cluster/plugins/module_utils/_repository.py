# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: whether the role configures Docker's package repository, and with which files.

1. ``distribution`` never does, and removes the role's files.
2. ``docker``, or a version, always does. A host on which that cannot take effect is rejected.
3. ``auto`` keeps the role's repository where it exists, and adds it where no other source has an engine.

Without a version, the pin is the installed major release, or else DEFAULT_RELEASE.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from ansible_collections.swarm.cluster.plugins.module_utils._platforms import DOCKER_CE

if TYPE_CHECKING:
    from ansible_collections.swarm.cluster.plugins.module_utils._platforms import Platform, RepositoryLayout

DEFAULT_RELEASE = "29"
_PINNED = ("docker-ce", "docker-ce-cli", "docker-ce-rootless-extras")
_HEADER = "# Written by the role swarm.cluster.swarm_engine.\n"


class RepositoryError(Exception):
    """The variables do not fit the host; the text has the cause and the next step."""


@dataclass(frozen=True)
class RepositoryRequest:
    repository: str
    version: str
    url: str
    key_sha256: str
    offline: bool


@dataclass(frozen=True)
class EngineHost:
    platform: Platform
    release: dict[str, str]  # /etc/os-release
    has_engine: bool
    docker_ce: str  # the installed package's version, if any
    has_repository: bool  # the role's
    other_sources: list[str]  # other files that define Docker's repository


def plan(request: RepositoryRequest, host: EngineHost) -> dict[str, Any]:
    """The result of the module swarm_repository_info."""
    _validate(request)
    layout = host.platform.repository
    unmanaged: dict[str, Any] = {"managed": False, "pending": False, "files": []}
    has_source = host.platform.engine != DOCKER_CE or host.other_sources or request.offline
    needed = not host.has_engine and not has_source
    if request.repository == "distribution":
        if needed:
            raise RepositoryError(
                "this distribution has no Docker Engine: set swarm_engine_repository to auto"
            )
        paths = dict.fromkeys((layout.source, layout.pin, layout.key) if layout else ())
        return {**unmanaged, "files": [{"path": path, "state": "absent"} for path in paths]}
    explicit = request.repository == "docker" or request.version
    if request.offline or not (explicit or needed or host.has_repository):
        return unmanaged
    if layout is None or not host.platform.docker_directory:
        raise RepositoryError(
            f"Docker has no repository for {host.release.get('PRETTY_NAME', 'this system')}: unset "
            "swarm_engine_repository and swarm_engine_version, and install an engine by hand if there is none"
        )
    installed = _parse_version(host.docker_ce)
    version = request.version or (str(installed[0]) if installed else DEFAULT_RELEASE)
    pinned = _parse_version(version)
    _check_host(host, version, is_downgrade=installed[: len(pinned)] > pinned)
    url = f"{request.url.rstrip('/')}/{host.platform.docker_directory}"
    pattern = f"{version}-*" if len(pinned) == 3 else f"{version}.*"
    render = _render_apt if host.platform.package_manager == "apt" else _render_dnf
    files = render(layout, url, pattern, host.release)
    return {
        "managed": True,
        "version": version,
        "pending": bool(installed) and installed[: len(pinned)] != pinned,
        "key": {"url": f"{url}/gpg", "path": layout.key, "sha256": request.key_sha256 or layout.key_sha256},
        "files": [{"path": path, "content": _HEADER + text} for path, text in files.items()],
    }


def _validate(request: RepositoryRequest) -> None:
    if not re.fullmatch(r"(\d+(\.\d+){0,2})?", request.version):
        raise RepositoryError(f"swarm_engine_version must be like 29, 29.7 or 29.7.2: {request.version!r}")
    if not re.fullmatch(r"(https?|file)://\S+", request.url):
        raise RepositoryError("swarm_engine_repository_url must be an https, http or file URL without spaces")
    if not re.fullmatch(r"([0-9a-fA-F]{64})?", request.key_sha256):
        raise RepositoryError("swarm_engine_repository_key_sha256 must have 64 hexadecimal digits")
    if request.version and request.repository == "distribution":
        raise RepositoryError(
            "swarm_engine_version applies only to Docker's repository, but swarm_engine_repository is "
            "distribution: unset one of them"
        )
    if request.offline and (request.version or request.repository == "docker"):
        raise RepositoryError(
            "swarm_engine_packages_dir cannot be combined with swarm_engine_repository or "
            "swarm_engine_version, because it replaces all repositories"
        )


def _check_host(host: EngineHost, version: str, *, is_downgrade: bool) -> None:
    unset = "unset swarm_engine_repository and swarm_engine_version"
    if host.other_sources:
        # A second definition would bypass dnf's pin, and one with another key stops apt altogether.
        raise RepositoryError(
            f"Docker's repository is already defined in {', '.join(host.other_sources)}: remove that "
            f"definition, or {unset}"
        )
    if host.has_engine and not host.docker_ce:
        raise RepositoryError(
            f"the installed engine is not the package docker-ce, and is never replaced: {unset}, or drain "
            "the host and remove its engine"
        )
    if is_downgrade:
        raise RepositoryError(
            f"docker-ce {host.docker_ce} is newer than swarm_engine_version {version}, and engines are never "
            "downgraded: raise the version"
        )


def _parse_version(version: str) -> tuple[int, ...]:
    found = re.match(r"(?:\d+:)?(\d+(?:\.\d+)*)", version)
    return tuple(map(int, found[1].split("."))) if found else ()


def _render_apt(layout: RepositoryLayout, url: str, pattern: str, release: dict[str, str]) -> dict[str, str]:
    suite = (
        release.get("UBUNTU_CODENAME") or release.get("DEBIAN_CODENAME") or release.get("VERSION_CODENAME")
    )
    if not suite:
        raise RepositoryError("/etc/os-release has no VERSION_CODENAME, which Docker's repository needs")
    packages = f"Package: {' '.join(_PINNED)}\n"
    return {
        # First, so that an interrupted run leaves no source without its pin.
        layout.pin: f"{packages}Pin: version 5:{pattern}\nPin-Priority: 990\n\n"
        f"{packages}Pin: version *\nPin-Priority: -1\n",
        layout.source: f"Types: deb\nURIs: {url}\nSuites: {suite}\nComponents: stable\n"
        f"Signed-By: {layout.key}\n",
    }


def _render_dnf(layout: RepositoryLayout, url: str, pattern: str, release: dict[str, str]) -> dict[str, str]:
    major = release.get("VERSION_ID", "$releasever").partition(".")[0]
    included = ["containerd.io", "docker-*-plugin", *(f"{name}-{pattern}" for name in _PINNED)]
    return {
        layout.source: f"[swarm-agent-docker]\nname=Docker CE\nbaseurl={url}/{major}/$basearch/stable\n"
        f"gpgcheck=1\ngpgkey=file://{layout.key}\nincludepkgs={','.join(included)}\n"
    }
