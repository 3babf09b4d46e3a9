"""Reads a certificate chain with its private key from PEM. Pure. No error quotes the input."""

from __future__ import annotations

import datetime
import re
from typing import NamedTuple

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.x509.oid import NameOID

from swarm_agent.core.ca import ca
from swarm_agent.core.objects.spec.defaults import SECOND
from swarm_agent.core.objects.stored.certificate_records import IssuedCertificate

MAX_PEM_BYTES = 15_000  # HAProxy takes a certificate in one command
MIN_RSA_BITS = 2048
_KEY_HEADER = re.compile(rb"-----BEGIN [A-Z ]{0,20}PRIVATE KEY-----")


class BadBundle(ValueError):
    """The message completes a sentence about the PEM, such as "secret tls ..."."""


class Bundle(NamedTuple):
    certificate: IssuedCertificate
    names: tuple[str, ...]


def read_bundle(pem: bytes, source: str) -> Bundle:
    """The blocks may have any order and text between them. Raises BadBundle."""
    if b"-----BEGIN CERTIFICATE-----" not in pem:
        raise BadBundle("has no PEM certificate: it needs the certificate, its chain and its private key")
    key = _read_key(pem)
    try:
        certificates = list(dict.fromkeys(ca.certificates_in(pem)))
        public = ca.public_bytes(key.public_key())
        leaf = next((one for one in certificates if ca.public_bytes(ca.public_key_of(one)) == public), None)
        names = ca.extension_of(leaf, x509.SubjectAlternativeName) if leaf is not None else None
        issuer = _name_issuer(leaf) if leaf is not None else ""
    except ValueError:
        raise BadBundle("has a damaged certificate") from None
    if leaf is None:
        raise BadBundle("has a private key that belongs to none of its certificates")
    certificates.remove(leaf)
    certificate = IssuedCertificate(
        source=source,
        chain=b"".join(one.public_bytes(serialization.Encoding.PEM) for one in (leaf, *certificates)),
        key=key.private_bytes(
            serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
        ),
        issuer=issuer,
        not_before=_to_nanoseconds(leaf.not_valid_before_utc),
        not_after=_to_nanoseconds(leaf.not_valid_after_utc),
    )
    if (size := len(certificate.pem)) > MAX_PEM_BYTES:
        raise BadBundle(f"has {size} bytes of certificates and key, but the limit is {MAX_PEM_BYTES}")
    dns_names = names.get_values_for_type(x509.DNSName) if names is not None else ()
    return Bundle(certificate, tuple(name.lower() for name in dns_names))


def check_bundle(bundle: Bundle, host: str, now: int) -> IssuedCertificate:
    """Return the certificate if clients would accept it for the host. Raises BadBundle."""
    certificate, (_, dot, parent) = bundle.certificate, host.partition(".")
    if host not in bundle.names and not (dot and f"*.{parent}" in bundle.names):
        names = make_printable(", ".join(bundle.names), 200) or "no DNS name (subjectAltName)"
        raise BadBundle(f"has a certificate for {names}, not for {host}")
    if certificate.not_after <= now:
        raise BadBundle(f"has a certificate that expired at {format_time(certificate.not_after)}")
    if certificate.not_before > now + ca.BACK_DATED.total_seconds() * SECOND:
        raise BadBundle(f"has a certificate that is not valid before {format_time(certificate.not_before)}")
    return certificate


def _read_key(pem: bytes) -> ca.CertificateKey:
    count = len(_KEY_HEADER.findall(pem))
    if count != 1:
        raise BadBundle(f"has {count or 'no'} private keys, but needs exactly one, after the certificates")
    try:
        key = serialization.load_pem_private_key(pem, None, unsafe_skip_rsa_key_validation=True)
    except TypeError:
        raise BadBundle("has an encrypted private key: decrypt it with openssl pkey") from None
    except (ValueError, UnsupportedAlgorithm):
        raise BadBundle("has a damaged private key") from None
    if isinstance(key, rsa.RSAPrivateKey) and key.key_size >= MIN_RSA_BITS:
        if not ca.is_consistent(key.private_numbers()):
            raise BadBundle("has a damaged private key")
        return key
    if isinstance(key, ec.EllipticCurvePrivateKey) and isinstance(key.curve, ec.SECP256R1 | ec.SECP384R1):
        return key
    raise BadBundle(f"needs an RSA key of at least {MIN_RSA_BITS} bits, or an ECDSA key on P-256 or P-384")


def _name_issuer(certificate: x509.Certificate) -> str:
    parts = (NameOID.ORGANIZATION_NAME, NameOID.COMMON_NAME)
    values = (str(one.value) for oid in parts for one in certificate.issuer.get_attributes_for_oid(oid))
    return make_printable(" ".join(dict.fromkeys(values)), 100)


def _to_nanoseconds(moment: datetime.datetime) -> int:
    """Limited to what a record can hold: some certificates are valid until the year 9999."""
    return min(max(int(moment.timestamp()), 0) * SECOND, 9_000_000_000 * SECOND)


def format_time(nanoseconds: int) -> str:
    return datetime.datetime.fromtimestamp(nanoseconds // SECOND, datetime.UTC).strftime("%Y-%m-%d %H:%M UTC")


def make_printable(text: str, length: int) -> str:
    """Make one short line of a text from outside."""
    line = " ".join("".join(c if c.isprintable() else " " for c in text[: 2 * length]).split())
    return line if len(line) <= length else f"{line[:length]}..."
