"""Writes the header of a restic pack without its damaged blobs, for restic before 0.17.

Those releases can neither delete a pack nor salvage it. But ``rebuild-index`` takes a pack's header from the
cache if the pack is there. A header that gives each damaged blob an unused id therefore removes exactly these
blobs from the index, on every backend, and leaves the stored pack as it is. A later prune drops them.

The format is that of "Pack Format" and "Keys, Encryption and MAC" in restic's design document.
"""

from __future__ import annotations

import hmac
import os
import struct
from collections.abc import Sequence
from typing import IO, NamedTuple

from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes
from cryptography.hazmat.primitives.poly1305 import Poly1305

NONCE = MAC = 16
_ENTRY = 37  # bytes in the header, for a blob that is not compressed
_FRAME = NONCE + MAC + 4  # around the entries


class MasterKey(NamedTuple):
    encrypt: bytes
    mac_k: bytes
    mac_r: bytes


class PackedBlob(NamedTuple):
    offset: int
    length: int
    id: str
    is_tree: bool
    uncompressed_length: int = 0  # 0: it is not compressed


def replace_pack(file: IO[bytes], blobs: Sequence[PackedBlob], key: MasterKey) -> None:
    """Replace a downloaded pack by a file of its size that has only the new header. ``blobs``: by offset."""
    size = os.fstat(file.fileno()).st_size
    intact = {b for b in blobs if _is_authentic(os.pread(file.fileno(), b.length, b.offset), b.length, key)}
    end = max((blob.offset + blob.length for blob in intact), default=0)
    listed = [b if b in intact else b._replace(id=os.urandom(32).hex()) for b in blobs]
    if _measure(listed) != size:  # restic expects the blobs and the header to fill the file
        listed = [blob for blob in listed if blob.offset < end]
        if (rest := size - _measure(listed) - _ENTRY) > NONCE + MAC:
            listed.append(PackedBlob(end, rest, os.urandom(32).hex(), blobs[0].is_tree))
    header = encrypt(b"".join(map(_encode, listed)), key)
    trailer = header + struct.pack("<I", len(header))
    os.ftruncate(file.fileno(), 0)
    os.pwrite(file.fileno(), trailer, max(size - len(trailer), 0))


def _measure(blobs: Sequence[PackedBlob]) -> int:
    return sum(blob.length + len(_encode(blob)) for blob in blobs) + _FRAME


def _encode(blob: PackedBlob) -> bytes:
    if blob.uncompressed_length:
        fields = struct.pack("<BII", 2 + blob.is_tree, blob.length, blob.uncompressed_length)
    else:
        fields = struct.pack("<BI", blob.is_tree, blob.length)
    return fields + bytes.fromhex(blob.id)


def _compute_mac(nonce: bytes, ciphertext: bytes, key: MasterKey) -> bytes:
    """Poly1305-AES. One block of counter mode over zeros is the encrypted nonce."""
    mask = Cipher(algorithms.AES(key.mac_k), modes.CTR(nonce)).encryptor().update(bytes(NONCE))
    return Poly1305.generate_tag(key.mac_r + mask, ciphertext)


def _is_authentic(data: bytes, length: int, key: MasterKey) -> bool:
    if len(data) != length or length < NONCE + MAC:
        return False
    return hmac.compare_digest(_compute_mac(data[:NONCE], data[NONCE:-MAC], key), data[-MAC:])


def encrypt(plaintext: bytes, key: MasterKey) -> bytes:
    nonce = os.urandom(NONCE)
    ciphertext = Cipher(algorithms.AES(key.encrypt), modes.CTR(nonce)).encryptor().update(plaintext)
    return nonce + ciphertext + _compute_mac(nonce, ciphertext, key)
