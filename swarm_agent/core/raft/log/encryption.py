"""Encryption at rest: the records of the log and of snapshots are encrypted with data keys.

    0xc1 | key id 4 | nonce 12 | ciphertext and tag          little endian

AES-256-GCM with a random nonce and a separate key for each file (HKDF-SHA256 of the data key, with the file's name as info). A record is bound
to its position (file and offset) and to its own head. Records that are not encrypted are refused.

Owns the stored form and the use of keys. Does not store keys (the caller of ``use`` has made them durable) or decide when they change
(``raft.rotation``).
"""

from __future__ import annotations

import os
import struct
from collections.abc import Callable

import msgspec
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

from swarm_agent.core.raft.errors import LogCorrupt

SEALED = 0xC1
KEY_BYTES = 32
NONCE_BYTES = 12
_HEAD = struct.Struct("<BI12s")
_TAG_BYTES = 16
_MOST_CIPHERS = 64  # only a few files are in use at a time; ciphers of the others must not pile up


class DataKey(msgspec.Struct, frozen=True):
    id: int
    secret: bytes

    def __repr__(self) -> str:
        return f"DataKey(id={self.id})"


class DataKeys(msgspec.Struct, frozen=True):
    """The keys that files may be encrypted with; the last one is used for writing."""

    keys: tuple[DataKey, ...]

    @property
    def current(self) -> DataKey:
        return self.keys[-1]

    @property
    def settled(self) -> bool:
        """Whether every file is encrypted with the current key."""
        return len(self.keys) == 1

    def and_then(self, key: DataKey) -> DataKeys:
        """Write with ``key`` from now on, read the others too."""
        return DataKeys((*self.keys, key))

    def only_current(self) -> DataKeys:
        return DataKeys(self.keys[-1:])


def new_data_key(after: DataKeys | None, entropy: Callable[[int], bytes]) -> DataKey:
    """Keys in use at the same time have different, growing ids, because each record contains the id of its key."""
    return DataKey(after.current.id + 1 if after is not None else 1, entropy(KEY_BYTES))


class SealedCodec:
    """Implements ``Codec``. ``use`` may be called at any time, from any thread."""

    def __init__(self, keys: DataKeys, entropy: Callable[[int], bytes] = os.urandom) -> None:
        self._entropy = entropy
        self._keys = keys
        self._ciphers: dict[tuple[DataKey, str], AESGCM] = {}

    @property
    def keys(self) -> DataKeys:
        return self._keys

    def use(self, keys: DataKeys) -> None:
        """Use these keys from now on. They must be durable already: what is encrypted with a lost key is lost."""
        self._keys = keys
        self._ciphers = {}

    def seal(self, payload: bytes, where: bytes) -> bytes:
        key = self._keys.current
        head = _HEAD.pack(SEALED, key.id, nonce := self._entropy(NONCE_BYTES))
        return head + self._cipher(key, where).encrypt(nonce, payload, head[:-NONCE_BYTES] + where)

    def open(self, stored: bytes, where: bytes) -> bytes:
        name, _, offset = where.decode().rpartition(":")
        if not _looks_sealed(stored):
            raise LogCorrupt(f"{name}: the record at byte {offset} is not encrypted; {_CHANGED}")
        _, key_id, nonce = _HEAD.unpack_from(stored)
        key = next((k for k in self._keys.keys if k.id == key_id), None)
        if key is None:
            raise LogCorrupt(
                f"{name}: the record at byte {offset} is encrypted with data key {key_id}, which the key "
                "file does not contain. Restore the whole state directory from a backup, or rejoin this node"
            )
        try:
            return self._cipher(key, where).decrypt(
                nonce, stored[_HEAD.size :], stored[: _HEAD.size - NONCE_BYTES] + where
            )
        except InvalidTag:
            raise LogCorrupt(
                f"{name}: the record at byte {offset} cannot be decrypted with data key {key_id}; {_CHANGED}"
            ) from None

    def stale(self, stored: bytes) -> bool:
        return not _looks_sealed(stored) or _HEAD.unpack_from(stored)[1] != self._keys.current.id

    def _cipher(self, key: DataKey, where: bytes) -> AESGCM:
        name = where.decode().rpartition(":")[0]
        ciphers = self._ciphers
        cipher = ciphers.get((key, name))
        if cipher is None:
            if len(ciphers) >= _MOST_CIPHERS:
                ciphers.clear()
            subkey = HKDF(SHA256(), KEY_BYTES, salt=None, info=name.encode()).derive(key.secret)
            cipher = ciphers[(key, name)] = AESGCM(subkey)
        return cipher


_CHANGED = "it was tampered with, or belongs to another key: restore the state directory as a whole from a backup, or rejoin this node"


def _looks_sealed(stored: bytes) -> bool:
    return len(stored) >= _HEAD.size + _TAG_BYTES and stored[0] == SEALED
