"""What a client sends for the preparation of a stack."""

from __future__ import annotations

import posixpath
from collections.abc import Iterable

import msgspec

from swarm_agent.core.objects import features
from swarm_agent.core.objects.json_types import Json
from swarm_agent.stacks.compose.relative.paths import LocalPath


class ComposeRequest(msgspec.Struct, frozen=True, kw_only=True, rename="pascal", forbid_unknown_fields=True):
    """The body of ``POST /swarm-agent/compose``. ``contents``: base64 by absolute path; null if there is no
    such file. ``digests``: whether to ask registries for the digests of tags. ``registries``: logins in the
    form of Docker's ``X-Registry-Config``.

    The paths in ``allow_empty`` and ``send_files`` begin at the folder of the first file. ``only``: the
    services to deploy, if not all.
    """

    files: tuple[str, ...]
    contents: dict[str, bytes | None]
    environment: dict[str, str] = {}
    env_files: tuple[str, ...] = ()
    profiles: tuple[str, ...] = ()
    name: str = ""
    digests: bool = True
    registries: dict[str, Json] = {}
    mounts: dict[str, LocalPath] = {}
    allow_empty: tuple[str, ...] = ()
    send_files: tuple[str, ...] = ()
    only: tuple[str, ...] = ()

    def __post_init__(self) -> None:
        if any(one.kind in ("data", "database") and one.unsent is None for one in self.mounts.values()):
            raise ValueError(f"a data folder lacks the field Unsent: {features.OLD_CLIENT}")

    @property
    def folder(self) -> str:
        return posixpath.dirname(self.files[0])

    def locate(self, paths: Iterable[str]) -> frozenset[str]:
        """Return the absolute form of paths that begin at the folder of the first file."""
        return frozenset(posixpath.normpath(posixpath.join(self.folder, path)) for path in paths)


class ComposeOptions(msgspec.Struct, frozen=True, kw_only=True):
    """What the client can do and may do.

    ``build``: ``missing`` or ``all`` for a client that builds images. ``resolve``: which tags keep their
    digest. ``describes_mounts``: the client can respond to ``NeededMounts``.
    ``env_set`` and ``env_unset``: see ``Sources``.
    """

    is_admin: bool
    build: str = ""
    resolve: str = "always"
    describes_mounts: bool = False
    env_set: tuple[str, ...] = ()
    env_unset: tuple[str, ...] = ()
