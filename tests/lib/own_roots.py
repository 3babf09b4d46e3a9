"""Root CAs as users bring them."""

from __future__ import annotations

import datetime
from typing import Any

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519
from cryptography.x509.oid import NameOID

DAY = datetime.timedelta(days=1)


def own_root(
    key: Any = None,
    *,
    days: int = 3650,
    ends: datetime.datetime | None = None,
    starts: datetime.timedelta = -DAY,
    is_ca: bool = True,
    plain: bool = False,
    name: str = "Example Ltd",
    below: int | None = None,
    more: x509.ExtensionType | None = None,
    hashed: Any = None,
) -> tuple[str, str]:
    """What a user has: certificate and key."""
    now = datetime.datetime.now(datetime.UTC)
    key = key or ec.generate_private_key(ec.SECP384R1())
    named = x509.Name([x509.NameAttribute(NameOID.ORGANIZATION_NAME, name)])
    builder = (
        x509.CertificateBuilder()
        .subject_name(named)
        .issuer_name(named)
        .public_key(key.public_key())
        .serial_number(7)
        .not_valid_before(now + starts)
        .not_valid_after(ends or now + days * DAY)
    )
    if not plain:
        builder = builder.add_extension(x509.BasicConstraints(ca=is_ca, path_length=below), critical=True)
    if more is not None:
        builder = builder.add_extension(more, critical=True)
    certificate = builder.sign(
        key, hashed or (None if isinstance(key, ed25519.Ed25519PrivateKey) else hashes.SHA256())
    )
    return certificate.public_bytes(serialization.Encoding.PEM).decode(), pem_of(key)


def pem_of(key: Any, locked: bytes = b"") -> str:
    how = serialization.BestAvailableEncryption(locked) if locked else serialization.NoEncryption()
    text: bytes = key.private_bytes(
        serialization.Encoding.PEM,
        serialization.PrivateFormat.TraditionalOpenSSL if locked else serialization.PrivateFormat.PKCS8,
        how,
    )
    return text.decode()
