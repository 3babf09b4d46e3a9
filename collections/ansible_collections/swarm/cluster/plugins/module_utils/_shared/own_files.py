# SPDX-License-Identifier: Apache-2.0
"""Recognize the files that give access to a swarm.

1. Backups, keys, join tokens and identity archives are recognized by their content, under any name.
   A backup and its key are also recognized by the names that the playbook gave them, e.g. after Vault.
2. A directory of blobs beside a backup holds that backup's images.
3. An inventory is one that the caller knows, or a file with the group of managers and Ansible's variables.
4. ``group_vars`` and ``host_vars`` count beside an inventory or the playbook, or with a ``swarm_`` variable.
"""

from __future__ import annotations

import os
import re
import stat
from collections.abc import Iterable
from pathlib import Path

_HEAD_BYTES = 1024
_MAX_TEXT_BYTES = 1 << 20
# The head of a backup is msgpack in plain text: the name of the field, then a string of 25 characters.
_CLUSTER = re.compile(rb"cluster_id\xb9([0-9a-z]{25})")
_SIGNATURES = (
    (re.compile(rb"SWARMBAK\0\0.*cluster_id|swarm\.backup\0{88}.{412}SWARMBAK", re.DOTALL), "swarm backup"),
    (re.compile(rb"(\xef\xbb\xbf)?\s*SWMBAK-1-[A-Za-z0-9+/]{43}\s*\Z"), "backup key"),
    (re.compile(rb"\s*SWMKEY-1-[A-Za-z0-9+/]{43}\s*\Z"), "unlock key"),
    (re.compile(rb"\s*SWMTKN-[12]-[0-9a-z-]{50,}\s*\Z"), "join token"),
    (re.compile(rb'PK\x03\x04.{26}meta\.json\{.*"swarm-agent identity ', re.DOTALL), "identity archive"),
)
_BACKUP_NAME = re.compile(r"swarm-\d{4}-\d\d-\d\dT\d{6}Z\.backup")
_VARIABLE_FOLDERS = ("group_vars", "host_vars")
_INVENTORY_SUFFIXES = ("", ".", ".ini", ".yml", ".yaml")
_MANAGERS = re.compile(
    rb"^\[(swarm_)?managers(:children)?\]|^ *(swarm_)?managers:[ \r]*\n +(hosts|children):", re.MULTILINE
)
_HOST_VARIABLE = re.compile(rb"\b(ansible|swarm)_\w+ *[=:]")
_SWARM_VARIABLE = re.compile(rb"^(vault_)?swarm_\w+:", re.MULTILINE)


def read_cluster_id(backup: str | Path) -> str:
    """Return the ID of a backup's swarm; "" if the file is no backup. Raises OSError."""
    with Path(backup).open("rb") as file:
        found = _CLUSTER.search(file.read(_HEAD_BYTES))
    return found[1].decode() if found else ""


class OwnFiles:
    """``inventories``: the files and directories that are known to be such. ``playbooks``: a directory."""

    def __init__(self, inventories: Iterable[str] = (), playbooks: str = "") -> None:
        sources = [Path(one).expanduser().absolute() for one in inventories if os.path.lexists(one)]
        self._inventories = {os.path.realpath(one) for one in sources}
        bases = [one if one.is_dir() else one.parent for one in sources]
        bases += [Path(playbooks)] if playbooks else []
        self._variables = {os.path.realpath(base / name) for base in bases for name in _VARIABLE_FOLDERS}
        self._names = {Path(one).name for one in self._inventories | self._variables}

    def classify(self, path: str | Path, mode: int) -> str:
        """Return what a file or directory is, or "" if it is the user's. ``mode`` is that of ``lstat``.

        It runs for every file of a build's context, for which a ``Path`` would cost more than reading it.
        """
        if stat.S_ISDIR(mode):
            if os.path.lexists(f"{path}/sha256") and _has_backup_images(Path(path)):
                return "backup of images"
            if self._is_among(path, self._variables) or self._has_variables(Path(path)):
                return "inventory variables"
            return "inventory" if self._is_among(path, self._inventories) else ""
        if not stat.S_ISREG(mode):
            return ""
        text = _read(path, _MAX_TEXT_BYTES if _has_inventory_suffix(path) else _HEAD_BYTES)
        kind = _recognize(text) or _recognize_name(str(path))
        return kind or ("inventory" if self._is_inventory(path, text) else "")

    def _is_among(self, path: str | Path, real_paths: set[str]) -> bool:
        return os.path.basename(path) in self._names and os.path.realpath(path) in real_paths  # noqa: PTH119

    def _is_inventory(self, path: str | Path, text: bytes) -> bool:
        if self._is_among(path, self._inventories):
            return True
        if b"managers" not in text or not _has_inventory_suffix(path) or not _MANAGERS.search(text):
            return False
        return bool(_HOST_VARIABLE.search(text)) or any(
            os.path.lexists(Path(path).with_name(name)) for name in _VARIABLE_FOLDERS
        )

    def _has_variables(self, folder: Path) -> bool:
        if folder.name not in _VARIABLE_FOLDERS:
            return False
        files = (file for name in _VARIABLE_FOLDERS for file in folder.with_name(name).rglob("*"))
        return any(self._is_inventory(one, _read_if_file(one)) for one in folder.parent.glob("*")) or any(
            _SWARM_VARIABLE.search(_read_if_file(file)) for file in files
        )


def _has_inventory_suffix(path: str | Path) -> bool:
    return os.path.splitext(path)[1] in _INVENTORY_SUFFIXES  # noqa: PTH122


def _recognize(text: bytes) -> str:
    head = text[:_HEAD_BYTES]
    for pattern, kind in _SIGNATURES:
        if pattern.match(head):
            return kind
    return ""


def _recognize_name(path: str) -> str:
    """Other programs have a ``swarm.key`` too, so it counts only beside a backup."""
    if path.endswith("Z.backup") and _BACKUP_NAME.fullmatch(Path(path).name):
        return "swarm backup"
    if path.endswith("swarm.key") and Path(path).name == "swarm.key":
        is_ours = any(_BACKUP_NAME.fullmatch(one.name) for one in Path(path).parent.glob("*.backup"))
        return "backup key" if is_ours else ""
    return ""


def _has_backup_images(folder: Path) -> bool:
    has_only_blobs = all(one.name == "sha256" or one.name.startswith(".") for one in folder.glob("*"))
    heads = (_read_if_file(one, _HEAD_BYTES) for one in folder.parent.glob("*"))
    return has_only_blobs and "swarm backup" in map(_recognize, heads)


def _read_if_file(path: Path, max_bytes: int = _MAX_TEXT_BYTES) -> bytes:
    return _read(path, max_bytes) if os.path.isfile(path) else b""  # noqa: PTH113 - never raises


def _read(path: str | Path, max_bytes: int) -> bytes:
    """Return the start of a regular file; b"" if it is unreadable, which whoever sends it reports."""
    try:
        with open(path, "rb", buffering=_HEAD_BYTES) as file:
            return file.read(max_bytes)
    except OSError:
        return b""
