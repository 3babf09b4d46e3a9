"""A manager's keys on disk: ``<state>/keys.json``.

Holds the data keys of the Raft log, and the keys that encrypt the node's private key. Without autolock they are stored in plain text,
readable by root only. With autolock they are encrypted together (AES-256-GCM) with the cluster's unlock key, and can be neither read nor
changed without it. As it is one file, replaced atomically, all keys are always under the same lock.

Owns the file and every change of it (``change`` and ``relock``, which may be called from any thread). ``raft.rotation`` and
``manager.key_manager`` decide when keys change.
"""

from __future__ import annotations

import os
import threading
from collections.abc import Callable
from pathlib import Path

import msgspec
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from swarm_agent.core.ca.unlock import InvalidUnlockKey
from swarm_agent.core.objects.errors import UNDECODABLE, SwarmError
from swarm_agent.core.system.durable_files import (
    read_written,
    remove_written,
    repair_written,
    write_atomically,
)

NAME = "keys.json"
SECRET_BYTES = 32
NONCE_BYTES = 12
_VERSION = 1

Entropy = Callable[[int], bytes]


class KeyFileDamaged(SwarmError):
    """The file is malformed. Without it, nothing that this manager wrote can be read."""


class StoredKey(msgspec.Struct, frozen=True):
    id: int
    secret: bytes
    lock: int
    """The version of the lock under which this key was made. If there is a newer one, the key was on disk under the older lock."""

    def __repr__(self) -> str:
        return f"StoredKey(id={self.id}, lock={self.lock})"


class KeySet(msgspec.Struct, frozen=True):
    """What the file holds."""

    data: tuple[StoredKey, ...] = ()
    """For the Raft log; the last one is used for writing."""

    identity: tuple[StoredKey, ...] = ()
    """One of these encrypts the node's private key, if that is encrypted."""

    identity_lock: int = 0
    """The version of the lock under which the node's present private key was made."""


class _File(msgspec.Struct, frozen=True, omit_defaults=True):
    version: int
    lock_version: int
    keys: KeySet | None = None
    sealed: bytes | None = None


class KeyFile:
    """A key file that has been read. ``keys`` is always what is on disk."""

    def __init__(
        self, state_dir: Path, keys: KeySet, unlock_key: bytes, lock_version: int, entropy: Entropy
    ) -> None:
        self._path = state_dir / NAME
        self._unlock_key = unlock_key
        self._entropy = entropy
        self._changing = threading.Lock()
        self.lock_version = lock_version
        self.keys = keys

    @classmethod
    def create(
        cls,
        state_dir: Path,
        entropy: Entropy = os.urandom,
        *,
        unlock_key: bytes = b"",
        lock_version: int = 0,
    ) -> KeyFile:
        """A new file with a first data key."""
        first = StoredKey(1, entropy(SECRET_BYTES), lock_version)
        keys = KeySet(data=(first,), identity_lock=lock_version)
        made = cls(state_dir, keys, unlock_key, lock_version, entropy)
        made.change(lambda now: now)
        return made

    @property
    def locked(self) -> bool:
        """Whether an unlock key is needed to read the file."""
        return bool(self._unlock_key)

    def change(self, change: Callable[[KeySet], KeySet]) -> KeySet:
        """Replace the keys with ``change(keys)``; durable on return. Blocks."""
        with self._changing:
            return self._write(change(self.keys), self._unlock_key, self.lock_version)

    def relock(self, unlock_key: bytes, lock_version: int) -> None:
        """Encrypt the same keys with another unlock key, or with none (b""). Blocks."""
        with self._changing:
            self._write(self.keys, unlock_key, lock_version)

    def identity_key(self) -> StoredKey | None:
        """Add a new key to encrypt the node's private key with. The former ones stay. None while there is no lock."""
        with self._changing:
            if not self._unlock_key:
                return None
            held = self.keys.identity
            fresh = StoredKey(
                max((k.id for k in held), default=0) + 1, self._entropy(SECRET_BYTES), self.lock_version
            )
            keys = msgspec.structs.replace(self.keys, identity=(*held, fresh))
            self._write(keys, self._unlock_key, self.lock_version)
            return fresh

    def identity_saved(self, used: StoredKey | None, lock_version: int) -> None:
        """Keep only ``used``, with which the node's private key is now encrypted on disk."""
        kept = () if used is None else (used,)
        self.change(lambda now: msgspec.structs.replace(now, identity=kept, identity_lock=lock_version))

    def nonce(self) -> bytes:
        return self._entropy(NONCE_BYTES)

    def _write(self, keys: KeySet, unlock_key: bytes, lock_version: int) -> KeySet:
        file = _File(_VERSION, lock_version, keys=keys)
        if unlock_key:
            nonce = self._entropy(NONCE_BYTES)
            body = AESGCM(unlock_key).encrypt(nonce, msgspec.msgpack.encode(keys), _bound(lock_version))
            file = _File(_VERSION, lock_version, sealed=nonce + body)
        write_atomically(self._path, msgspec.json.encode(file))
        self.keys, self._unlock_key, self.lock_version = keys, unlock_key, lock_version
        return keys


class LockedKeys:
    """A key file that needs the unlock key."""

    def __init__(self, state_dir: Path, sealed: bytes, lock_version: int, entropy: Entropy) -> None:
        self._state_dir = state_dir
        self._sealed = sealed
        self._lock_version = lock_version
        self._entropy = entropy

    def unlock(self, unlock_key: bytes) -> KeyFile:
        """
        Raises:
            InvalidUnlockKey: the file is locked with another key; nothing was changed.
        """
        nonce, body = self._sealed[:NONCE_BYTES], self._sealed[NONCE_BYTES:]
        try:
            raw = AESGCM(unlock_key).decrypt(nonce, body, _bound(self._lock_version))
        except InvalidTag:
            raise InvalidUnlockKey from None
        keys = msgspec.msgpack.decode(raw, type=KeySet)
        return KeyFile(self._state_dir, keys, unlock_key, self._lock_version, self._entropy)


def load_keys(state_dir: Path, entropy: Entropy = os.urandom) -> KeyFile | LockedKeys | None:
    """The key file, or None if there is none. Raises KeyFileDamaged if it is malformed."""
    path = state_dir / NAME
    try:
        file = _parse(read_written(path, _parse))
    except FileNotFoundError:
        return None
    except UNDECODABLE as err:
        raise _damaged(path, str(err)) from err
    if file.version != _VERSION:
        raise _damaged(path, f"version {file.version} is unknown to this release")
    if file.sealed is not None and len(file.sealed) > NONCE_BYTES:
        return LockedKeys(state_dir, file.sealed, file.lock_version, entropy)
    if file.keys is None or not file.keys.data:
        raise _damaged(path, "it holds no keys")
    return KeyFile(state_dir, file.keys, b"", file.lock_version, entropy)


def _parse(data: bytes) -> _File:
    return msgspec.json.decode(data, type=_File)


def repair_keys(state_dir: Path) -> None:
    repair_written(state_dir / NAME, _parse)


def remove_keys(state_dir: Path) -> None:
    """Remove the key file. What was encrypted with its keys can no longer be read."""
    remove_written(state_dir / NAME)


def _bound(lock_version: int) -> bytes:
    return b"swarm-agent keys %d %d" % (_VERSION, lock_version)


def _damaged(path: Path, why: str) -> KeyFileDamaged:
    return KeyFileDamaged(
        f"{path}: {why}. Restore the whole state directory from a backup, or remove {path.parent} to leave "
        "the swarm"
    )
