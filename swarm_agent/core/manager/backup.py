"""Backups: the complete state of a swarm in one encrypted file, made by any manager while writes continue.

    "SWARMBAK" | length 4 | header, msgpack, not encrypted | pieces: length 4 | kind 1 | ciphertext         big endian

Each archive is encrypted with AES-256-GCM under its own key (HKDF-SHA256 of the backup key and the header's salt). A piece's nonce is its
number, and it is bound to the header and to its kind; the last piece has a kind of its own. So a piece that is cut off, left out or moved
is detected. The first piece is the position in the log, the rest is the store's snapshot at that position. The snapshot includes the root
key and the join tokens: the backup key is as secret as they are.

Owns the format. Does not know where backups are kept or who may request one.
"""

from __future__ import annotations

import base64
import binascii
import re
import struct
from collections.abc import Iterable, Iterator
from typing import NamedTuple

import msgspec
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

from swarm_agent.core.objects.backup_key import KEY_BYTES, KEY_PREFIX
from swarm_agent.core.objects.errors import UNDECODABLE, UserError
from swarm_agent.core.objects.stored.records import Node
from swarm_agent.core.raft.core import SnapshotMeta

MAGIC = b"SWARMBAK"
VERSION = 1
_LENGTH = struct.Struct(">I")
_PIECE = struct.Struct(">IB")
_META, _STATE, _LAST = 1, 2, 3
_TEXT = re.compile(r"SWMBAK-1-([A-Za-z0-9+/]{43})")


class ArchiveUnreadable(UserError):
    """Not a backup, an incomplete one, or one made with another key."""

    code = ""


class BackupHeader(msgspec.Struct, frozen=True, kw_only=True):
    """The part that is not encrypted."""

    version: int
    cluster_id: str
    created: int  # nanoseconds since the epoch
    index: int
    feature_level: int
    release: str
    salt: bytes


class Recovery(NamedTuple):
    """The state from which a cluster is restored, and its first node."""

    meta: SnapshotMeta
    pieces: tuple[bytes, ...]
    node: Node
    by_default: bool = False  # see ``objects.backup_choice``


def parse_backup_key(text: str) -> bytes:
    """Raises ArchiveUnreadable, which does not repeat the input: it may be a mistyped key."""
    match = _TEXT.fullmatch(text.strip())
    try:
        if match is not None:
            return base64.b64decode(match[1] + "=", validate=True)
    except binascii.Error:
        pass
    raise ArchiveUnreadable(f"not a backup key: a backup key is {KEY_PREFIX} followed by 43 characters")


def seal(head: BackupHeader, key: bytes, meta: SnapshotMeta, view: Iterable[bytes]) -> Iterator[bytes]:
    """The archive, piece by piece."""
    told = msgspec.msgpack.encode(head)
    cipher = _cipher(key, head)
    yield MAGIC + _LENGTH.pack(len(told)) + told
    number = 0

    def piece(kind: int, data: bytes) -> bytes:
        nonlocal number
        sealed = cipher.encrypt(_nonce(number), data, told + bytes([kind]))
        number += 1
        return _PIECE.pack(len(sealed), kind) + sealed

    yield piece(_META, msgspec.msgpack.encode(meta))
    for data in view:
        yield piece(_STATE, data)
    yield piece(_LAST, b"")


def read_head(data: bytes) -> BackupHeader:
    """Raises ArchiveUnreadable."""
    return _head(data)[0]


def unseal(data: bytes, key: bytes) -> tuple[BackupHeader, SnapshotMeta, tuple[bytes, ...]]:
    """Decrypt and check the whole archive. Raises ArchiveUnreadable."""
    head, told, at = _head(data)
    cipher = _cipher(key, head)
    pieces: list[tuple[int, bytes]] = []
    while not pieces or pieces[-1][0] != _LAST:
        if len(data) - at < _PIECE.size:
            raise ArchiveUnreadable(
                f"the backup is truncated after {len(data)} bytes: copy it again, or make a new one"
            )
        length, kind = _PIECE.unpack_from(data, at)
        sealed = data[at + _PIECE.size : at + _PIECE.size + length]
        if len(sealed) < length:
            raise ArchiveUnreadable(
                f"the backup is truncated after {len(data)} bytes: copy it again, or make a new one"
            )
        try:
            opened = cipher.decrypt(_nonce(len(pieces)), sealed, told + bytes([kind]))
        except InvalidTag:
            raise ArchiveUnreadable(
                f"cannot decrypt the backup at byte {at}: it was made with another key, or was changed"
            ) from None
        pieces.append((kind, opened))
        at += _PIECE.size + length
    if at != len(data):
        raise ArchiveUnreadable(f"the backup was changed: it has {len(data) - at} extra bytes after its end")
    if pieces[0][0] != _META or any(kind != _STATE for kind, _ in pieces[1:-1]):
        raise ArchiveUnreadable("the backup contains a type of record that this release does not know")
    meta = msgspec.msgpack.decode(pieces[0][1], type=SnapshotMeta)
    return head, meta, tuple(opened for _, opened in pieces[1:-1])


def _head(data: bytes) -> tuple[BackupHeader, bytes, int]:
    start = len(MAGIC) + _LENGTH.size
    if not data.startswith(MAGIC) or len(data) < start:
        raise ArchiveUnreadable("this is not a backup of a swarm")
    (length,) = _LENGTH.unpack_from(data, len(MAGIC))
    told = data[start : start + length]
    try:
        head = msgspec.msgpack.decode(told, type=BackupHeader)
    except UNDECODABLE as err:
        raise ArchiveUnreadable(f"cannot read the header of the backup: {err}") from err
    if head.version != VERSION:
        raise ArchiveUnreadable(
            f"the backup has format version {head.version}, and this release reads version {VERSION}: recover it with release {head.release}"
        )
    return head, told, start + length


def _cipher(key: bytes, head: BackupHeader) -> AESGCM:
    return AESGCM(HKDF(SHA256(), KEY_BYTES, salt=head.salt, info=b"swarm backup").derive(key))


def _nonce(number: int) -> bytes:
    return number.to_bytes(12, "big")
