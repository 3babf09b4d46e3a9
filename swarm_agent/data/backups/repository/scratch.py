"""Creates an empty restic repository whose key opens at once.

``restic init`` spends seconds on tuning scrypt, so that each later command needs half a second for the
password. That protects a password that can be guessed, and is wasted on a random one.
"""

from __future__ import annotations

import base64
import hashlib
import json
import os
from pathlib import Path

from cryptography.hazmat.primitives.kdf.scrypt import Scrypt

from swarm_agent.data.backups.repository.pack_headers import MasterKey, encrypt

_POLYNOMIAL = "3da3358b4dc173"  # any irreducible one of degree 53


def create_repository(directory: Path, random_password: str) -> None:
    for name in ("data", "index", "keys", "locks", "snapshots"):
        (directory / name).mkdir(parents=True)
    for path, content in build_files(random_password).items():
        (directory / path).write_bytes(content)


def build_files(random_password: str) -> dict[str, bytes]:
    """Return the contents of the repository, by path."""
    master, salt = _split_key(os.urandom(64)), os.urandom(64)
    own = _split_key(Scrypt(salt, 64, n=2, r=1, p=1).derive(random_password.encode()))
    mac = {"k": _encode(master.mac_k), "r": _encode(master.mac_r)}
    sealed = encrypt(json.dumps({"encrypt": _encode(master.encrypt), "mac": mac}).encode(), own)
    key = json.dumps(
        {"kdf": "scrypt", "N": 2, "r": 1, "p": 1, "salt": _encode(salt), "data": _encode(sealed)}
    )
    config = json.dumps({"version": 2, "id": os.urandom(32).hex(), "chunker_polynomial": _POLYNOMIAL})
    name = hashlib.sha256(key.encode()).hexdigest()
    return {"config": encrypt(config.encode(), master), f"keys/{name}": key.encode()}


def _split_key(data: bytes) -> MasterKey:
    return MasterKey(data[:32], data[32:48], data[48:])


def _encode(data: bytes) -> str:
    return base64.b64encode(data).decode()
