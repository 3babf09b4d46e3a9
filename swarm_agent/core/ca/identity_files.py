"""The node's own identity on disk: ``<state>/certificates``, readable by root only.

With autolock, a manager's private key is encrypted (AES-256-GCM, bound to its certificate) with a key from the key file. Each new private
key gets a new one, so that an older key file and its unlock key cannot decrypt it. Certificates are not encrypted.
"""

from __future__ import annotations

import base64
import struct
import textwrap
from pathlib import Path
from typing import TYPE_CHECKING

import msgspec
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.serialization import load_pem_private_key

from swarm_agent.core.ca.ca import Subject, certificate_in, subject_of
from swarm_agent.core.system.durable_files import (
    read_written,
    remove_written,
    repair_written,
    write_atomically,
)

if TYPE_CHECKING:
    from swarm_agent.core.ca.key_file import KeyFile, StoredKey

_CERTIFICATE = b"-----BEGIN CERTIFICATE-----"
_SEALED_BEGIN = b"-----BEGIN SEALED PRIVATE KEY-----\n"
_SEALED_END = b"-----END SEALED PRIVATE KEY-----\n"
_HEAD = struct.Struct("<I12s")


class NodeIdentity(msgspec.Struct, frozen=True):
    """Private key, certificate and the root certificate it is verified against; PEM."""

    key: bytes
    cert: bytes
    root: bytes

    @property
    def subject(self) -> Subject:
        return subject_of(self.cert)


def save_identity(state_dir: Path, identity: NodeIdentity, keys: KeyFile | None = None) -> None:
    """Save key and certificate in one file, so that they always match.

    ``keys``: the key file of a manager. A crash between the steps leaves a superfluous identity key in it, but never lacks one.
    """
    write_atomically(state_dir / "certificates" / "swarm-root-ca.crt", identity.root, 0o644)
    path = state_dir / "certificates" / "swarm-node.pem"
    if keys is None:
        write_atomically(path, identity.key + identity.cert)
        return
    lock_version = keys.lock_version
    used = keys.identity_key() if identity.subject.role == "manager" else None
    key = identity.key if used is None else _seal(identity, used, keys.nonce())
    write_atomically(path, key + identity.cert)
    keys.identity_saved(used, lock_version)


def load_identity(state_dir: Path, keys: KeyFile | None = None) -> NodeIdentity | None:
    """What was saved, or ``None``. Raises ValueError if the files are malformed or need a key that is missing."""
    try:
        root, both = _read_files(state_dir)
    except FileNotFoundError:
        return None
    key, found, cert = both.partition(_CERTIFICATE)
    if not found:
        raise ValueError(f"{state_dir}/certificates/swarm-node.pem holds no certificate")
    cert = found + cert
    if key.startswith(_SEALED_BEGIN):
        key = _open(state_dir, key, cert, keys.keys.identity if keys is not None else ())
    identity = NodeIdentity(key=key, cert=cert, root=root)
    subject_of(identity.cert)
    return identity


def load_certificate(state_dir: Path) -> NodeIdentity | None:
    """The saved identity without the private key, which may be locked."""
    try:
        root, both = _read_files(state_dir)
    except FileNotFoundError:
        return None
    _, found, cert = both.partition(_CERTIFICATE)
    return NodeIdentity(key=b"", cert=found + cert, root=root) if found else None


def repair_identity(state_dir: Path) -> None:
    repair_written(state_dir / "certificates" / "swarm-root-ca.crt", certificate_in, 0o644)
    repair_written(state_dir / "certificates" / "swarm-node.pem", _check_node_file)


def _read_files(state_dir: Path) -> tuple[bytes, bytes]:
    root = read_written(state_dir / "certificates" / "swarm-root-ca.crt", certificate_in)
    return root, read_written(state_dir / "certificates" / "swarm-node.pem", _check_node_file)


def _check_node_file(data: bytes) -> None:
    """Raise ValueError unless the file has a private key and a node's certificate."""
    key, found, cert = data.partition(_CERTIFICATE)
    subject_of(found + cert)
    if key.startswith(_SEALED_BEGIN):
        body = key.removeprefix(_SEALED_BEGIN).removesuffix(_SEALED_END)
        base64.b64decode(body.replace(b"\n", b""), validate=True)
    else:
        load_pem_private_key(key, None)


def _seal(identity: NodeIdentity, used: StoredKey, nonce: bytes) -> bytes:
    head = _HEAD.pack(used.id, nonce)
    sealed = head + AESGCM(used.secret).encrypt(nonce, identity.key, identity.cert)
    text = "\n".join(textwrap.wrap(base64.b64encode(sealed).decode(), 64))
    return _SEALED_BEGIN + text.encode() + b"\n" + _SEALED_END


def _open(state_dir: Path, block: bytes, cert: bytes, keys: tuple[StoredKey, ...]) -> bytes:
    wrong = ValueError(
        f"{state_dir}/certificates/swarm-node.pem: the private key is encrypted with a key that "
        f"{state_dir}/keys.json does not contain. Restore the whole state directory from a backup, or "
        f"remove {state_dir} to leave the swarm"
    )
    try:
        sealed = base64.b64decode(block.removeprefix(_SEALED_BEGIN).partition(_SEALED_END)[0])
        key_id, nonce = _HEAD.unpack_from(sealed)
        used = next(k for k in keys if k.id == key_id)
        return AESGCM(used.secret).decrypt(nonce, sealed[_HEAD.size :], cert)
    except (ValueError, struct.error, StopIteration, InvalidTag) as err:
        raise wrong from err


def remove_identity(state_dir: Path) -> None:
    for name in ("swarm-node.pem", "swarm-root-ca.crt"):
        remove_written(state_dir / "certificates" / name)
