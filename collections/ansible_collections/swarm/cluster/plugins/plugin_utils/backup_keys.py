# SPDX-License-Identifier: Apache-2.0
"""Choose and create the file on the controller with the key of a swarm's backups.

1. A stated file is used.
2. Otherwise a ``swarm.key`` that exists in the backups' directory is.
3. Otherwise the key is in the user's data directory, named by the swarm's ID, which a backup has too.
"""

from __future__ import annotations

import base64
import os
import re
import tempfile
from pathlib import Path

from ansible.errors import AnsibleActionFail
from ansible_collections.swarm.cluster.plugins.module_utils._shared.own_files import read_cluster_id


def find_existing(stated: str | None, directory: Path) -> Path | None:
    """Apply rules 1 and 2. A broken link counts, because its key may be on a disk that is not mounted."""
    if stated:
        return Path(stated).expanduser().resolve()
    return (directory / "swarm.key").absolute() if os.path.lexists(directory / "swarm.key") else None


def locate_default(cluster_id: str) -> Path:
    if not re.fullmatch(r"[0-9a-z]+", cluster_id):
        raise AnsibleActionFail("the swarm's ID is unknown: set cluster_backup_key to the key's file")
    home = Path(os.environ.get("XDG_DATA_HOME", ""))
    home = home if home.is_absolute() else Path.home() / ".local/share"
    return home / "swarm-agent/backup-keys" / f"{cluster_id}.key"


def find_for_backup(stated: str | None, backup: Path) -> Path:
    """Return the key for a restore. Raises AnsibleActionFail and OSError."""
    key = find_existing(stated, backup.parent)
    if key is None:
        if not (cluster_id := read_cluster_id(backup)):
            raise AnsibleActionFail(f"{backup} is not a backup of a swarm: set cluster_backup to one")
        key = locate_default(cluster_id)
    if not key.is_file():
        raise AnsibleActionFail(f"the backup's key is not in {key}: set cluster_backup_key to its file")
    return key


def generate_key() -> str:
    return "SWMBAK-1-" + base64.b64encode(os.urandom(32)).decode().rstrip("=")


def is_key(text: str) -> bool:
    return bool(re.fullmatch(r"SWMBAK-1-[A-Za-z0-9+/]{43}", text))


def create_key(path: Path) -> None:
    """Store a new key durably, because a backup is useless without it. Never replaces a file."""
    create_directory(path.parent)
    with open(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "w", encoding="ascii") as file:
        try:
            file.write(generate_key() + "\n")
            file.flush()
            os.fsync(file.fileno())
        except OSError:
            path.unlink()
            raise
    sync_path(path.parent)


def create_directory(path: Path) -> None:
    """Create a directory and its parents for this user only. Raises OSError, also if it is not writable."""
    for folder in reversed((path, *path.parents)):
        if not folder.is_dir():
            folder.mkdir(mode=0o700, exist_ok=True)
    tempfile.TemporaryFile(dir=path).close()


def sync_path(path: Path) -> None:
    descriptor = os.open(path, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
